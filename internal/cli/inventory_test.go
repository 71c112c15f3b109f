package cli

import "testing"

// A hacked machine can announce addresses that a real node would refuse as options, so no script can test these.
func TestListsTakeOnlyPlainAddresses(t *testing.T) {
	for endpoint, want := range map[string]bool{
		"192.0.2.1:6674": true, "[fd00::1]:6674": true, "alder.example.net:6674": true,
		"": false, "{{7*7}}:6674": false, "-oProxyCommand=id:6674": false, "[fe80::1%{{x}}]:6674": false,
		"$(id):6674": false,
	} {
		if _, got := plainAddress(endpoint); got != want {
			t.Errorf("%q: accepted is %t", endpoint, got)
		}
	}
}
