// Command greeter is the small web service that the demo configures, and a client for it.
//
//	greeter serve ADDRESS TEMPLATE NAME
//	greeter get ADDRESS
package main

import (
	"bytes"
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
		server := http.Server{Addr: args[1], Handler: page{file: args[2], Name: args[3]}, ReadTimeout: timeout}
		return server.ListenAndServe()
	case len(args) == 2 && args[0] == "get":
		return get(args[1])
	}
	return errors.New("usage: greeter serve ADDRESS TEMPLATE NAME, or greeter get ADDRESS")
}

// page is what the service answers. It reads its template for each request.
type page struct {
	file string
	Name string
}

func (p page) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	var body bytes.Buffer
	parsed, err := template.ParseFiles(p.file)
	if err == nil {
		err = parsed.Execute(&body, p)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = body.WriteTo(w)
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
