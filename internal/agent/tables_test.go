package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"pace-node/internal/wire"
)

// transientByHand says of each reason whether another try may help.
var transientByHand = map[Reason]bool{
	"unknown_step": false, "closed": true, "busy": true, "too_large": false, "not_utf8": false, "not_json": false,
	"wrong_type": false, "other_cluster": true, "empty_configuration": false, "setting_name": false, "too_many": false,
	"too_long": false, "certificate": false, "ca": false, "key": false, "key_and_certificate": false, "policy_name": false,
	"file_name": false, "file_mode": false, "name_clash": false, "cancelled": true, "changed_fleet": true, "storage": true,
	"nothing_configured": true, "damaged": true, "other_digest": true, "facts": true, "not_possible_here": false,
	"confirm_older_demand": true, "confirm_other_digest": true,
	"confirm_other_fleet": true,
}

// digests and configurations of the table of wants.
var (
	dA, dB   = strings.Repeat("aa", 32), strings.Repeat("bb", 32)
	wholeA   = configured{manifest: manifest{Cluster: clusterA, Digest: dA, Demand: 3}}
	wholeB   = configured{manifest: manifest{Cluster: clusterA, Digest: dB, Demand: 3}}
	foreignA = configured{manifest: manifest{Cluster: clusterB, Digest: dA, Demand: 3}}
	damagedA = configured{manifest: manifest{Cluster: clusterA, Digest: dA, Demand: 3}, damage: `"x" is missing`}
	nothing  = configured{}
)

// checkWants writes the table of wants out: first boot, reprovision, missing or damaged, always, never; until confirmed.
func checkWants() error {
	for _, c := range []struct {
		name  string
		f     facts
		wants bool
		why   string
	}{
		{"first boot", facts{ModeAuto, clusterA, "", nothing, ""}, true, "first boot in this fleet"},
		{"first boot, configured and not confirmed", facts{ModeAuto, clusterA, "first boot in this fleet", wholeA, ""}, true, "first boot in this fleet"},
		{"reprovision", facts{ModeAuto, clusterA, "reprovision: disk", wholeA, ""}, true, "reprovision: disk"},
		{"reprovision, nothing there", facts{ModeAuto, clusterA, "reprovision", nothing, ""}, true, "reprovision"},
		{"reprovision, damaged", facts{ModeAuto, clusterA, "reprovision", damagedA, ""}, true, "reprovision"},
		{"confirmed", facts{ModeAuto, clusterA, "", wholeA, dA}, false, ""},
		{"confirmed, missing", facts{ModeAuto, clusterA, "", nothing, dA}, true, "provisioned configuration missing"},
		{"confirmed, damaged", facts{ModeAuto, clusterA, "", damagedA, dA}, true, `provisioned configuration damaged: "x" is missing`},
		{"confirmed, of another fleet", facts{ModeAuto, clusterA, "", foreignA, dA}, true, "configuration not confirmed"},
		{"confirmed, another configuration", facts{ModeAuto, clusterA, "", wholeB, dA}, true, "configuration not confirmed"},
		{"always, not confirmed since the boot", facts{ModeAlways, clusterA, "always", wholeA, ""}, true, "always"},
		{"always, confirmed since the boot", facts{ModeAlways, clusterA, "", wholeA, dA}, false, ""},
		{"always, damaged", facts{ModeAlways, clusterA, "", damagedA, dA}, true, `provisioned configuration damaged: "x" is missing`},
		{"never, first boot", facts{ModeNever, clusterA, "first boot in this fleet", nothing, ""}, false, "--provision-mode=never"},
		{"never, reprovision", facts{ModeNever, clusterA, "reprovision", wholeA, ""}, false, "--provision-mode=never"},
		{"never, damaged", facts{ModeNever, clusterA, "", damagedA, dA}, false, "--provision-mode=never"},
		{"never, confirmed", facts{ModeNever, clusterA, "", wholeA, dA}, false, "--provision-mode=never"},
	} {
		if want, why := wants(c.f); want != c.wants || why != c.why {
			return fmt.Errorf("%s: %v %q, want %v %q", c.name, want, why, c.wants, c.why)
		}
	}
	return nil
}

func TestWants(t *testing.T) {
	if err := checkWants(); err != nil {
		t.Error(err)
	}
}

// checkBegin writes out what a boot begins with.
func checkBegin() error {
	rec := func(demand uint64, asked, confirmed string) state {
		return state{Format: 1, Cluster: clusterA, Demand: demand, Asked: asked, Confirmed: confirmed}
	}
	other := rec(3, "", dA)
	other.Cluster = clusterB
	bad := errors.New("bad")
	for _, c := range []struct {
		name   string
		record state
		err    error
		cur    configured
		mode   Mode
		want   state
		saved  bool
	}{
		{"first start", state{}, fs.ErrNotExist, nothing, ModeAuto, rec(1, "first boot in this fleet", ""), true},
		{"no record, a whole configuration", state{}, fs.ErrNotExist, wholeA, ModeAuto, rec(3, "first boot in this fleet", ""), true},
		{"no record, another fleet's", state{}, fs.ErrNotExist, foreignA, ModeAuto, rec(3, "first boot in this fleet", ""), true},
		{"unread, nothing", state{}, bad, nothing, ModeAuto, rec(1, "configuration status unreadable", ""), true},
		{"unread, whole", state{}, bad, wholeA, ModeAuto, rec(4, "configuration status unreadable", ""), true},
		{"another fleet", other, nil, wholeA, ModeAuto, rec(4, "first boot in this fleet", ""), true},
		{"another fleet, damaged", other, nil, damagedA, ModeAuto, rec(4, "first boot in this fleet", ""), true},
		{"confirmed, missing", rec(3, "", dA), nil, nothing, ModeAuto, rec(4, "provisioned configuration missing", ""),
			true},
		{"confirmed, damaged", rec(3, "", dA), nil, damagedA, ModeAuto,
			rec(4, `provisioned configuration damaged: "x" is missing`, ""), true},
		{"confirmed, damaged and not recorded", rec(2, "", dA), nil, damagedA, ModeAuto,
			rec(4, `provisioned configuration damaged: "x" is missing`, ""), true},
		{"confirmed, whole", rec(3, "", dA), nil, wholeA, ModeAuto, rec(3, "", dA), false},
		{"asked, missing", rec(3, "reprovision", ""), nil, nothing, ModeAuto, rec(3, "reprovision", ""), false},
		{"asked, damaged", rec(3, "reprovision", ""), nil, damagedA, ModeAuto, rec(3, "reprovision", ""), false},
		{"asked, whole", rec(4, "reprovision", ""), nil, wholeA, ModeAuto, rec(4, "reprovision", ""), false},
		{"configured and not recorded", rec(2, "", dA), nil, wholeA, ModeAuto,
			rec(3, "configuration not confirmed", ""), true},
		{"always, confirmed", rec(3, "", dA), nil, wholeA, ModeAlways, rec(4, "always", ""), true},
		{"always, first start", state{}, fs.ErrNotExist, nothing, ModeAlways, rec(2, "always", ""), true},
		{"always, asked", rec(3, "always", ""), nil, wholeA, ModeAlways, rec(4, "always", ""), true},
		{"always before, auto now", rec(3, "always", ""), nil, wholeA, ModeAuto, rec(3, "configuration not confirmed", ""), true},
		{"never, confirmed", rec(3, "", dA), nil, wholeA, ModeNever, rec(3, "", dA), false},
		{"never, another fleet", other, nil, wholeA, ModeNever, rec(4, "first boot in this fleet", ""), true},
	} {
		if got, saved := begin(c.record, c.err, c.cur, clusterA, c.mode); got != c.want || saved != c.saved {
			return fmt.Errorf("%s: %+v (saved %v), want %+v", c.name, got, saved, c.want)
		}
	}
	return nil
}

func TestBegin(t *testing.T) {
	if err := checkBegin(); err != nil {
		t.Error(err)
	}
}

func checkConfirms() error {
	for _, c := range []struct {
		name   string
		cur    configured
		demand uint64
		digest string
		reason Reason
	}{
		{"counts", wholeA, 3, dA, ""},
		{"nothing there", nothing, 3, dA, "confirm_other_digest"},
		{"no digest", nothing, 3, "", "confirm_other_digest"},
		{"no digest, whole", wholeA, 3, "", "confirm_other_digest"},
		{"another digest", wholeA, 3, dB, "confirm_other_digest"},
		{"another digest and all the rest", configured{manifest: manifest{Cluster: clusterB, Digest: dA, Demand: 2}, damage: "x"}, 3, dB, "confirm_other_digest"},
		{"damaged", damagedA, 3, dA, "damaged"},
		{"damaged and all the rest", configured{manifest: manifest{Cluster: clusterB, Digest: dA, Demand: 2}, damage: "x"}, 3, dA, "damaged"},
		{"another fleet's", foreignA, 3, dA, "confirm_other_fleet"},
		{"another fleet's, and older", foreignA, 4, dA, "confirm_other_fleet"},
		{"made for an earlier demand", wholeA, 4, dA, "confirm_older_demand"},
	} {
		reason, ok := confirms(facts{cluster: clusterA, current: c.cur}, c.demand, c.digest)
		if reason != c.reason || ok != (c.reason == "") {
			return fmt.Errorf("%s: %q, want %q", c.name, reason, c.reason)
		}
	}
	return nil
}

func TestConfirms(t *testing.T) {
	if err := checkConfirms(); err != nil {
		t.Error(err)
	}
}

// checkNames writes out what each system takes as a path.
func checkNames() error {
	for _, c := range []struct {
		path             string
		everywhere, only string // row that refuses it on all systems; on Windows only
	}{
		{"", "empty", ""}, {"a", "", ""}, {"a/b.c", "", ""}, {"a b", "", ""}, {"größe", "", ""},
		{"a\tb", "text", ""}, {"a\x7f", "text", ""}, {"\u202egpj.x", "text", ""}, {"\xff", "text", ""}, {"/\n", "text", ""},
		{strings.Repeat("ab/", 171) + "x", "long", ""}, {strings.Repeat("d/", 16) + "x", "deep", ""}, {strings.Repeat("d/", 15) + "x", "", ""},
		{"/a", "absolute", ""}, {"//host/share", "absolute", ""}, {`\\host\share`, "backslash", ""}, {`a\..\b`, "backslash", ""},
		{"..", "dots", ""}, {".", "dots", ""}, {"a/..", "dots", ""}, {"../a", "dots", ""}, {"a/./b", "dots", ""}, {"a/..//b", "dots", ""},
		{"a//b", "hollow", ""}, {"a/", "hollow", ""},
		{strings.Repeat("x", 255), "", ""}, {strings.Repeat("x", 256), "part", ""}, {"a/" + strings.Repeat("é", 128), "part", ""},
		{"C:x", "", "character"}, {"a:stream", "", "character"}, {"a?", "", "character"}, {"a*", "", "character"}, {"a|b", "", "character"},
		{"<a", "", "character"}, {">a", "", "character"}, {`"a`, "", "character"},
		{"a.", "", "ending"}, {"a /b", "", "ending"}, {"...", "", "ending"},
		{"con", "", "device"}, {"a/NUL", "", "device"}, {"nul.txt", "", "device"}, {"Aux.tar.gz", "", "device"}, {"prn", "", "device"},
		{"COM1", "", "device"}, {"lpt9.log", "", "device"}, {"com¹", "", "device"}, {"CONIN$", "", "device"}, {"conout$", "", "device"}, {"nul .x", "", "device"},
		{"COM10", "", ""}, {"COM", "", ""}, {"console", "", ""}, {"x.nul", "", ""}, {"lptx", "", ""},
	} {
		for _, system := range []string{"linux", "darwin", "windows"} {
			want := c.everywhere
			if want == "" && system == "windows" {
				want = c.only
			}
			got := ""
			why := badName(c.path, system)
			for _, r := range nameRows {
				if r.Say == why {
					got = r.Name
				}
			}
			if got != want || (why == "") != (want == "") {
				return fmt.Errorf("%q on %s: %q (%s), want %q", c.path, system, got, why, want)
			}
		}
	}
	return nil
}

func TestNames(t *testing.T) {
	if err := checkNames(); err != nil {
		t.Error(err)
	}
}

func TestClashesBySystem(t *testing.T) {
	for _, c := range []struct {
		names  []string
		system string
		clash  bool
	}{
		{[]string{"a", "A"}, "linux", false}, {[]string{"a", "A"}, "windows", true}, {[]string{"a", "A"}, "darwin", true},
		{[]string{"Dir/x", "dir"}, "linux", false}, {[]string{"Dir/x", "dir"}, "windows", true}, {[]string{"Dir/x", "dir"}, "darwin", true},
		{[]string{"dir/x", "dir/y"}, "windows", false}, {[]string{"dir", "dir/y"}, "linux", true},
	} {
		b := body("x")
		b.Files = map[string]wire.WorkFile{}
		for _, n := range c.names {
			b.Files[n] = wire.WorkFile{}
		}
		r := judge(&b, setting{clusterA, c.system})
		if (r != nil && r.reason == ReasonNameClash) != c.clash || (r == nil) == c.clash {
			t.Errorf("%q on %s: %+v", c.names, c.system, r)
		}
	}
	b := body("x")
	b.ActionPolicies = map[string]string{"A.policy": "", "a.policy": ""}
	if r := judge(&b, setting{clusterA, "darwin"}); r == nil || r.reason != ReasonNameClash {
		t.Errorf("%+v", r)
	}
}
