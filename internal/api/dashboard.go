package api

// Dashboard is what pacectl dashboard prints: a one-time link that allows changes on the web page.
type Dashboard struct {
	V         int    `json:"v"`
	URL       string `json:"url"`                  // the fragment holds the token
	LifeMS    int64  `json:"life_ms"`              // until the link expires
	Tunnel    string `json:"tunnel,omitempty"`     // an ssh command that forwards the page to another machine
	TunnelURL string `json:"tunnel_url,omitempty"` // the link to open on that machine, instead of URL
}
