package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]struct{ url, password string }{
		"none":                            {},
		"proxy:3128":                      {url: "http://proxy:3128"},
		"http://[fd00::1]:3128/":          {url: "http://[fd00::1]:3128"},
		"http://kiosk@proxy:3128":         {url: "http://kiosk@proxy:3128"},
		"kiosk:a:b@c/#$@proxy:3128":       {url: "http://kiosk@proxy:3128", password: "a:b@c/#$"},
		"http://AD%5Cx:a%20%25@proxy:808": {url: "http://AD%5Cx@proxy:808", password: "a %"},
	} {
		got, err := Parse(text)
		if err != nil || fmt.Sprintf("%+v", got) != want.url || got.Password() != want.password {
			t.Errorf("%s: got %v with %q, %v", text, got, got.Password(), err)
		}
	}

	for _, text := range []string{
		"https://u:sesame@proxy:3128", "socks5://proxy:1080", "http://u:sesame@proxy", "http://u:sesame",
		"http://u:sesame%@proxy:3128", `http://u:sesame"@proxy:3128`, "http://:sesame@proxy:3128", "proxy:3128/x.pac",
	} {
		if _, err := Parse(text); err == nil || strings.Contains(err.Error(), "sesame") {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestRedact(t *testing.T) {
	for text, want := range map[string]string{
		"sudo PACE_PROXY=http://u:a@b:c@proxy:3128 dpkg": "sudo PACE_PROXY=http://u:PASSWORD@proxy:3128 dpkg",
		"--proxy=u:x@[::1]:3128":                         "--proxy=u:PASSWORD@[::1]:3128",
		"http://u:/x@proxy:3128":                         "http://u:PASSWORD@proxy:3128",
		"http://u@proxy:3128":                            "http://u@proxy:3128",
		`{"a":1,"pin":"id@key","b":2}`:                   `{"a":1,"pin":"id@key","b":2}`,
		"--cluster-admit=id=alder:6680@key":              "--cluster-admit=id=alder:6680@key",
	} {
		if got := Redact(text); got != want {
			t.Errorf("%s: got %s", text, got)
		}
	}
}

// answering returns a dialer for a proxy that gives one answer, and then stays silent.
func answering(answer string) Dialer {
	return func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			readHead(server)
			io.WriteString(server, answer)
		}()
		return client, nil
	}
}

func TestDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := Proxy{Endpoint: "proxy:3128"}
		dial := func(answer string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return NewClient(p, answering(answer)).Dial(ctx, "alder:443")
		}

		// The connection outlasts the context, and starts right after the answer.
		conn, err := dial("HTTP/1.0 200 Connection established\r\nVia: x\r\n\r\nhello")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if first, _ := io.ReadAll(io.LimitReader(conn, 5)); string(first) != "hello" {
			t.Errorf("read %q", first)
		}

		for answer, status := range map[string]int{
			"HTTP/1.1 407 sesame\n\n":             407,
			"HTTP/1.1 302 Found\r\n\r\nsesame":    302,
			"SSH-2.0-sesame\r\n\r\n":              0,
			"HTTP/1.1 200 OK\r\n":                 0,
			strings.Repeat("sesame", 2*maxAnswer): 0,
		} {
			_, err := dial(answer)
			refusal, ok := errors.AsType[*Error](err)
			if !ok || refusal.Status != status || strings.Contains(err.Error(), "sesame") {
				t.Errorf("%.40q: got %v", answer, err)
			}
		}
	})
}

func TestEveryLegalAnswerOpensTheTunnel(t *testing.T) {
	const interim = "HTTP/1.1 100 Continue\r\n\r\n"
	const success = "HTTP/1.1 200 OK\r\n\r\n"
	dial := func(answer string) (net.Conn, error) {
		return NewClient(Proxy{Endpoint: "proxy:3128"}, answering(answer)).Dial(t.Context(), "alder:443")
	}

	for _, answer := range []string{
		interim + success,
		interim + "HTTP/1.1 102 Processing\n\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + success,
		"HTTP/1.1 199\r\n\r\nHTTP/1.1 299\r\n\r\n",
		"HTTP/1.1 204 No Content\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n",
		"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n",
	} {
		conn, err := dial(answer + "hello")
		if err != nil {
			t.Errorf("%q: %v", answer, err)
			continue
		}
		if first, _ := io.ReadAll(io.LimitReader(conn, 5)); string(first) != "hello" {
			t.Errorf("%q: the tunnel starts with %q", answer, first)
		}
	}

	for answer, status := range map[string]int{
		interim + "HTTP/1.1 407 Login\r\n\r\n":       407,
		"HTTP/1.1 101 Switching\r\n\r\n" + success:   101,
		strings.Repeat(interim, maxAnswer) + success: 0,
	} {
		_, err := dial(answer)
		if refusal, ok := errors.AsType[*Error](err); !ok || refusal.Status != status {
			t.Errorf("%.60q: got %v", answer, err)
		}
	}
}

// A proxy may pass a voter's public address without a login, and demand one for its private address.
func TestOnlyARefusedPasswordBlocksOtherTargets(t *testing.T) {
	for text, blocks := range map[string]bool{"proxy:3128": false, "u@proxy:3128": false, "u:x@proxy:3128": true} {
		p, err := Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		client := NewClient(p, answering("HTTP/1.1 407 Login\r\n\r\n"))
		if _, err := client.Dial(t.Context(), "10.0.0.1:6674"); err == nil {
			t.Fatalf("%s: the refusal was ignored", text)
		}

		client.dial = answering("HTTP/1.1 200 OK\r\n\r\n")
		if _, err := client.Dial(t.Context(), "alder:443"); (err != nil) != blocks {
			t.Errorf("%s: got %v", text, err)
		}
	}
}
