// Package proxy connects through an HTTP proxy, with the method CONNECT.
//
// The errors of this package and Proxy.String never contain the proxy's password, so they are safe to log.
package proxy

import (
	"errors"
	"net"
	"net/url"
	"strings"

	"pace-node/internal/format/wire"
	"pace-node/internal/util/lazy"
)

// Proxy is an HTTP proxy. The zero value means that there is none.
type Proxy struct {
	Endpoint string // host:port

	user     string // still percent-encoded, because String puts it into a URL; "" if the proxy wants no login
	password string // already decoded
}

// Parse reads http://[USER[:PASSWORD]@]HOST:PORT. The scheme is optional. "" and "none" mean no proxy.
func Parse(text string) (Proxy, error) {
	if text == "" || strings.EqualFold(text, "none") {
		return Proxy{}, nil
	}

	address := strings.TrimSuffix(strings.TrimPrefix(text, "http://"), "/")
	if strings.Contains(address, "://") {
		return Proxy{}, errors.New("expected http://, because only HTTP proxies are supported")
	}

	// The last @ ends the login, so a password may contain one.
	at := strings.LastIndexByte(address, '@')
	p := Proxy{Endpoint: address[at+1:]}
	if !wire.ValidEndpoint(p.Endpoint) {
		return Proxy{}, errors.New("expected http://HOST:PORT or http://USER:PASSWORD@HOST:PORT")
	}
	if at < 0 {
		return p, nil
	}

	// Refuse a quotation mark or a space in the login, because Redact would not recognize such a login in a text.
	login := address[:at]
	_, err := url.PathUnescape(login) // Do not return this error, because it quotes a part of the password.
	if err != nil || strings.ContainsAny(login, `" `) {
		return Proxy{}, errors.New(`in the user and the password, write % as %25, " as %22 and a space as %20`)
	}

	user, password, _ := strings.Cut(login, ":")
	if user == "" {
		return Proxy{}, errors.New("expected a user before the password")
	}
	p.user = user
	p.password, _ = url.PathUnescape(password) // The whole login was validated above.
	return p, nil
}

// IsSet reports whether there is a proxy.
func (p Proxy) IsSet() bool { return p.Endpoint != "" }

// String returns the proxy's URL without the password, or "" if there is no proxy.
func (p Proxy) String() string {
	switch {
	case !p.IsSet():
		return ""
	case p.user == "":
		return "http://" + p.Endpoint
	}
	return "http://" + p.user + "@" + p.Endpoint
}

// Account returns USER@HOST, to which a password belongs, or "" if the proxy wants no login.
func (p Proxy) Account() string {
	if p.user == "" {
		return ""
	}
	host, _, _ := net.SplitHostPort(p.Endpoint)
	return p.user + "@" + strings.ToLower(host)
}

// Password returns the password, or "".
func (p Proxy) Password() string { return p.password }

// LacksPassword reports whether the proxy has a user, but no password yet.
func (p Proxy) LacksPassword() bool { return p.user != "" && p.password == "" }

// WithPassword returns the proxy with another password.
func (p Proxy) WithPassword(password string) Proxy {
	p.password = password
	return p
}

// loginPattern matches USER:PASSWORD@HOST:PORT, with or without a scheme. Group 1 is USER. Group 2 runs from the @ to
// the port's first digit. For example, Redact turns "alice:hunter2@proxy:3128" into "alice:PASSWORD@proxy:3128".
// The password may not start with two slashes, or "http://alice@proxy:3128" would count as a login of the user "http".
// It may not contain a quotation mark either, or a match could span several values in a line of JSON.
var loginPattern = lazy.Regexp(`([^\s":/@]+):/?[^\s"/][^\s"]*(@[^\s"]+:\d)`)

// Redact replaces the password of every proxy in text with the word PASSWORD.
func Redact(text string) string { return loginPattern().ReplaceAllString(text, "$1:PASSWORD$2") }
