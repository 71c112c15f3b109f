// Command greeter is the small web service that the demo configures, and a client for it.
//
//	greeter serve ADDRESS TEMPLATE VALUES
//	greeter get ADDRESS
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"text/template"
	"time"
)

const timeout = 30 * time.Second

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 4 && args[0] == "serve":
		handler := page{template: args[2], values: args[3]}
		server := http.Server{Addr: args[1], Handler: handler, ReadTimeout: timeout}
		return server.ListenAndServe()
	case len(args) == 2 && args[0] == "get":
		return get(args[1])
	}
	return errors.New("usage: greeter serve ADDRESS TEMPLATE VALUES, or greeter get ADDRESS")
}

// page is what the service answers. It reads both files for each request.
type page struct {
	template string // the path of a text/template
	values   string // the path of a JSON object, which fills the template
}

func (p page) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	var body bytes.Buffer
	if err := p.render(&body); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = body.WriteTo(w)
}

func (p page) render(w io.Writer) error {
	text, err := os.ReadFile(p.values)
	if err != nil {
		return err
	}
	var values map[string]string
	if err := json.Unmarshal(text, &values); err != nil {
		return err
	}

	parsed, err := template.ParseFiles(p.template)
	if err != nil {
		return err
	}
	return parsed.Option("missingkey=error").Execute(w, values)
}

// get prints the page. It fails unless the service answers with success.
func get(address string) error {
	client := http.Client{Timeout: timeout}
	response, err := client.Get("http://" + address)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("HTTP %d: %s", response.StatusCode, bytes.TrimSpace(body))
	}
	_, err = os.Stdout.Write(body)
	return err
}
