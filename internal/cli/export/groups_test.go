package export

import (
	"regexp"
	"strings"
	"testing"

	"pace-node/internal/cli/session"
)

func TestNoTwoLabelsShareAGroup(t *testing.T) {
	want := map[string]string{ // * stands for a suffix
		"site=東京": "site_東京", "site=大阪": "site_大阪", "site=ไม่": "site_ไม่", "site=ไม้": "site_ไม้",
		"site=Malmö": "site_Malmö site_Malm_", "data-center=oslo.1": "data_center_oslo_1",
		"zone=a_b": "zone_a_b", "zone=a-b": "zone_a_b*", "zone=a.b": "zone_a_b*",
		"a_b=c": "a_b_c*", "a=b_c": "a_b_c*",
		"role=web": "role_web web", "env=prod": "env_prod", "role=env_prod": "role_env_prod",
	}
	labelsOf := func(word string) map[string]string {
		key, value, _ := strings.Cut(word, "=")
		return map[string]string{key: value}
	}
	var members []session.Member
	for word := range want {
		members = append(members, session.Member{Labels: labelsOf(word)}, session.Member{Labels: labelsOf(word)})
	}

	groups := groupsOf(members)
	owners := map[string]string{}
	for word := range want {
		names := groups.of(labelsOf(word))
		got := regexp.MustCompile(`__[0-9a-f]{8}`).ReplaceAllString(strings.Join(names, " "), "*")
		if got != want[word] {
			t.Errorf("%s: got %s", word, got)
		}
		for _, name := range names {
			if owners[name] != "" {
				t.Errorf("%s and %s are both in %s", word, owners[name], name)
			}
			owners[name] = word
		}
	}
}
