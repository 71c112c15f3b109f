package api

// Dashboard is what `pacectl dashboard` prints: an address that opens the web page for changes, once.
type Dashboard struct {
	V int `json:"v"`
	// URL is the address. Its fragment holds the token, which a browser sends to nobody by itself.
	URL string `json:"url"`
	// LifeMS is for how long it may be opened.
	LifeMS int64 `json:"life_ms"`
	// Tunnel is the command that makes the address reachable from another machine; "" where it is reachable anyway.
	Tunnel string `json:"tunnel,omitempty"`
}
