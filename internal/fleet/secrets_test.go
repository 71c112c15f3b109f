package fleet

import (
	"fmt"
	"strings"
	"testing"
)

func setSecret(name string, serial int64, to ...string) Command {
	return cmd(SetSecret{Secret: Secret{Name: name, To: to, Serial: serial, Digest: strings.Repeat("a", maxDigest)}})
}

func TestWhatASecretSelects(t *testing.T) {
	assigned := map[string]string{"role": "db", "site": "lab"}
	for selector, want := range map[string]bool{
		"": false, "n1": true, "n2": false, "role=db": true, "role=web": false, "room=": false,
		"role=web role=db": true, "role=db site=lab": true, "role=db site=edge": false, "role=db room=1": false,
		"role=web n1": true, "n2 role=db": true, "all": true, "all role=web": false, "online": false,
	} {
		secret := Secret{To: strings.Fields(selector)}
		if secret.Selects("n1", assigned) != want {
			t.Errorf("%q: want %v", selector, want)
		}
	}
}

func TestOnlyAffectedMachinesGetAChangeOfSecrets(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	var seen uint64
	affected := func() (ids []string) {
		for m := range s.View().Members() {
			if m.Deployment.SecretsChanged > seen {
				ids = append(ids, m.ID)
			}
		}
		seen = s.View().Revision()
		return ids
	}
	db := map[string]string{"role": "db"}

	must(t, s, setSecret("a", 1, "role=db"))
	equal(t, affected(), nil)
	must(t, s, label(db, id(1)), label(labels(1, 1), id(2)))
	equal(t, affected(), []string{id(1)})
	must(t, s, setSecret("a", 2, "role=db"))
	equal(t, affected(), []string{id(1)})
	must(t, s, setSecret("a", 3, id(2)))
	equal(t, affected(), []string{id(1), id(2)})
	must(t, s, cmd(RemoveSecret{Name: "a"}))
	equal(t, affected(), []string{id(2)})
}

func TestInvalidSecretsAreRefused(t *testing.T) {
	s := newFleet(t)
	must(t, s, setSecret("a", 5, "x=y"), setSecret("gone", 5, "x=y"), cmd(RemoveSecret{Name: "gone"}))

	path := setSecret("b", 1, "x=y").Payload.(SetSecret)
	path.Secret.Digest = strings.Repeat("../", 20) + "keys"
	refused(t, s, cmd(path), cmd(SetSecret{}), cmd(RemoveSecret{Name: "gone"}), cmd(RemoveSecret{Name: "never"}),
		setSecret("a", 5, "x=y"), setSecret("gone", 5, "x=y"), setSecret("gone", 6), setSecret("b", 1),
		setSecret("b", 1, "online"),
		setSecret("b", 1, "no id"), setSecret("b", 1, "=y"), setSecret("b", 1, LabelWords(labels(33, 1))...))
	for _, name := range []string{"", ".", "..", "a/b", `a\b`, "a.", "A", "a:b", "nul", "com1.txt", text(65)} {
		refused(t, s, setSecret(name, 1, "x=y"))
	}
}

func TestRemovedSecretsMakeRoom(t *testing.T) {
	s := newFleet(t)
	for n := range MaxSecrets {
		must(t, s, setSecret(fmt.Sprint("s", n), 1, "x=y"))
	}
	refused(t, s, setSecret("new", 1, "x=y"))

	must(t, s, setSecret("s1", 2, "x=y"),
		cmd(RemoveSecret{Name: "s7"}), cmd(RemoveSecret{Name: "s3"}), setSecret("new", 1, "x=y"))
	restored := restore(t, s.Snapshot()).View()
	_, first := restored.Secret("s7")
	_, second := restored.Secret("s3")
	equal(t, []bool{first, second}, []bool{false, true})
}

// A machine deletes only the secrets that its fleet knows.
func TestRemovedSecretStaysUntilItsMachinesHaveDeletedIt(t *testing.T) {
	s := newFleet(t, RoleLearner)
	pushFor(t, s)
	must(t, s, setSecret("leaked", 1, id(1)))
	try(t, s, 1, AttemptApplied)
	for n := range MaxSecrets - 1 {
		must(t, s, setSecret(fmt.Sprint("s", n), 1, "x=y"))
	}

	must(t, s, cmd(RemoveSecret{Name: "leaked"}))
	refused(t, s, setSecret("new", 1, "x=y"))
	try(t, s, 1, AttemptApplied)
	must(t, s, setSecret("new", 1, "x=y"))
}
