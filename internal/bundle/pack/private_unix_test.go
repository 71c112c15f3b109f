//go:build unix

package pack_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"pace-node/internal/bundle/pack"
	"pace-node/test/bundletest"
	"pace-node/test/textforms"
)

const (
	joined = "Z\u00fcrich"
	apart  = "Zu\u0308rich"
)

// imitateMacGit makes git list names with joined accents, as it does on a Mac.
func imitateMacGit(t *testing.T) {
	git, err := exec.LookPath("git")
	check(t, err)
	bin := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\ncase $* in *ls-files*) ;; *) exec %[1]q \"$@\";; esac\n"+
		"%[1]q \"$@\" | tr '\\0' '\\n' | sed s/%s/%s/g | tr '\\n' '\\0'\n", git, apart, joined)
	check(t, os.WriteFile(bin+"/git", []byte(script), 0o755))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
}

func TestNamesMatchHoweverTheirAccentsAreStored(t *testing.T) {
	folder := bundletest.Folder(t, files{"apply": "", apart + "/.env": "", apart + "/tool": "", apart + "/notes": ""})
	shell(t, folder, "git init -q; echo .env >.git/info/exclude; git add .; git update-index --chmod=+x */tool")
	filter := pack.Filter{Exclude: []string{joined + "/notes"}}
	want := files{"apply": "755", apart: "755", apart + "/tool": "755"}

	packed, err := pack.Folder(folder, filter)
	equal(t, entries(t, packed, err), want)

	imitateMacGit(t)
	packed, err = pack.Folder(folder, filter)
	equal(t, entries(t, packed, err), want)

	packed, err = pack.Folder(folder, pack.Filter{Include: []string{joined + "/.env"}})
	check(t, err)
	equal(t, packed.Forced, []string{apart + "/.env"})
}

func TestTwoSpellingsMayBeTwoFiles(t *testing.T) {
	folder := bundletest.Folder(t, files{"apply": "", apart: "", joined: ""})
	if found, _ := os.ReadDir(folder); len(found) < 3 {
		t.Skip("this file system takes them for one file")
	}
	shell(t, folder, "git init -q; echo "+joined+" >.git/info/exclude")

	packed, err := pack.Folder(folder, pack.Filter{})
	equal(t, entries(t, packed, err), files{"apply": "755", apart: "644"})
}

func TestIgnoredFolderNeedsADecisionForWhatOtherRulesIgnore(t *testing.T) {
	for name, rules := range map[string]string{
		"folder":      `printf 'build/\n.env\nvendor/\n*.pyc\n__pycache__/\n' >.gitignore`,
		"all files":   `printf '.env\r\n\r\nvendor/\r\n*.env\r\n!ok.env\r\nout/build/*\r\n' >.gitignore`,
		"two rules":   `printf '/.env\n**/.env\nvendor\n' >out/.gitignore; printf 'out/\n*\n' >.gitignore`,
		"uncommitted": `printf 'out/build/**\n.env\n' >>.git/info/exclude; echo vendor >>"$XDG_CONFIG_HOME/git/ignore"`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("XDG_CONFIG_HOME", bundletest.Folder(t, files{"git/ignore": ""}))
			top := t.TempDir()
			shell(t, top, "git init -q; mkdir -p out/build/vendor/lib out/build/app/__pycache__; "+rules+`
				cd out/build; touch apply ok.env .env app/.env app/__pycache__/a.pyc vendor/a vendor/lib/b`)
			folder := top + "/out/build"
			equal(t, obstacles(t, folder, "*.pyc"), []string{".env", "app/.env", "vendor"})

			filter := pack.Filter{Exclude: []string{".env", "*.pyc"}, Include: []string{"vendor/lib"}}
			if _, err := pack.ForRun(folder, filter); err == nil || !strings.HasPrefix(err.Error(), "vendor/a:") {
				t.Errorf("got %v, want vendor/a to be refused", err)
			}

			filter.Include = []string{"/vendor"}
			packed, err := pack.Folder(folder, filter)
			equal(t, entries(t, packed, err), files{
				"apply": "755", "ok.env": "644", "app": "755", "app/__pycache__": "755",
				"vendor": "755", "vendor/a": "644", "vendor/lib": "755", "vendor/lib/b": "644",
			})
		})
	}
}

func TestIgnoreRulesInUTF16AreRefused(t *testing.T) {
	for _, rules := range []string{textforms.UTF16("notes\r\n"), "*.log\n" + textforms.UTF16("notes\r\n")[2:]} {
		top := bundletest.Folder(t, files{".gitignore": rules, "site/apply": "", "site/notes": ""})
		equal(t, obstacles(t, top+"/site"), nil) // Without a checkout, only the folder's own rules count.

		shell(t, top, "git init -q; git add site/apply")
		equal(t, obstacles(t, top+"/site"), []string{"../.gitignore"})
		equal(t, obstacles(t, top+"/site", "notes"), nil) // No rule could leave out a tracked file.
	}
}

func TestUnlockedFilesOfGitCryptAreRefused(t *testing.T) {
	top := bundletest.Folder(t, files{
		".gitattributes": "*.key filter=git-crypt\nteam/** filter=git-crypt-team\n*.iso filter=lfs\napply filter=\n",
		".gitignore":     "build/\n",
		"apply":          "", "db.key": "plain", "locked.key": "\x00GITCRYPT\x00abc", "a.iso": "plain",
		"team/new":    "plain",
		"build/apply": "", "build/copy.key": "plain",
	})
	shell(t, top, "git init -q; git add db.key; git config filter.git-crypt.required true")
	equal(t, obstacles(t, top), []string{"db.key", "team/new"})
	equal(t, obstacles(t, top+"/build"), []string{"copy.key"})

	if _, err := pack.ForRun(top, pack.Filter{Include: []string{"db.key", "team"}}); err == nil {
		t.Error("a file was packed, although only its folder is included")
	}
	_, err := pack.Folder(top, pack.Filter{Include: []string{"db.key", "team/*"}})
	check(t, err)

	// A copy of the checkout has the same plain text.
	shell(t, top, `rm -rf .git .gitignore build; printf '\0GITCRYPTKEY\0' >exported`)
	equal(t, obstacles(t, top), []string{"db.key", "exported", "team/new"})
}

func TestPrivateSourceNeedsAMode(t *testing.T) {
	const one, all = "{from: conf/a, to: /a}", "{from: conf, to: /etc}"
	for _, c := range []struct {
		chmod, entry string
		isRefused    bool
	}{
		{"chmod 600 conf/a", one, true},
		{"chmod 640 conf/a", "{from: conf/a, to: /a, owner: shop}", true},
		{"chmod 700 conf/run", all, true},
		{"chmod 700 conf/sub", all, true},
		{"chmod 600 motd", "{from: alias, to: /a}", true},
		{"chmod 600 conf/sub/b.tmpl", all, true},
		{"chmod 600 conf/a", `{from: conf/a, to: 'C:\a'}`, true},
		{"chmod -R o= .; chmod 600 conf/a", one, true},
		{"chmod 600 conf/a", all + "\n  - {from: conf/a, to: /etc/a, mode: '0600', only: role=db}", true},

		{"chmod 600 conf/a", all + "\n  - {from: conf/a, to: /etc/a, mode: '0600'}", false},
		{"chmod 600 conf/a", "{from: conf/a, to: /a, mode: '0644'}", false},
		{"chmod 600 motd; chmod 444 conf/a; chmod 700 .", all, false},
		{"chmod -R go= .", all, false}, // umask 077
		{"chmod -R o= .", all, false},  // umask 027
		{`echo '{{ secret "db" }}' >conf/sub/b.tmpl; chmod 600 conf/sub/b.tmpl`, all, false},
	} {
		folder := listFolder(t, c.entry)
		shell(t, folder, "chmod 644 pace.yaml; "+c.chmod)
		_, err := pack.Folder(folder, pack.Filter{})
		if (err != nil) != c.isRefused {
			t.Errorf("%s, %s: got %v", c.chmod, c.entry, err)
		}
		if err == nil {
			continue
		}

		_, onWindows := pack.FolderOnWindows(folder)
		check(t, onWindows)
		_, advice, _ := strings.Cut(err.Error(), "run: ")
		shell(t, "/", advice)
		packList(t, folder)
	}
}

func TestPrivateFileWithoutAnEntryNeedsADecision(t *testing.T) {
	folder := bundletest.Folder(t, files{
		"apply": "#!/bin/sh", "check": "#!/bin/sh", "motd": "a", ".pgpass": "a", "empty": "",
		"vault.yml": "$ANSIBLE_VAULT;1.1;AES256", "app/.env": "a", "keys/a": "a", "keys/sub/b": "a",
	})
	equal(t, obstacles(t, folder), nil) // umask 077

	shell(t, folder, "chmod 755 apply app keys/sub; chmod 644 motd keys/sub/b")
	equal(t, obstacles(t, folder), []string{".pgpass", "app/.env", "keys"})

	filter := pack.Filter{Exclude: []string{"/.pgpass"}, Include: []string{"/keys", "app"}}
	if _, err := pack.ForRun(folder, filter); err == nil || !strings.HasPrefix(err.Error(), "app/.env:") {
		t.Errorf("got %v, want app/.env to be refused, because only its folder is included", err)
	}
	filter.Include = []string{"/keys", "/app/.env"}
	_, err := pack.Folder(folder, filter)
	check(t, err)
}

func TestPrivateFileInTheFolderOfACommandNeedsADecision(t *testing.T) {
	folder := bundletest.Folder(t, files{"report": "#!/bin/sh", ".pgpass": "a"})
	_, err := pack.ForRun(folder, pack.Filter{}) // umask 077
	check(t, err)

	shell(t, folder, "chmod 755 . report")
	if _, err := pack.ForRun(folder, pack.Filter{}); err == nil || !strings.HasPrefix(err.Error(), ".pgpass:") {
		t.Errorf("got %v, want .pgpass to be refused", err)
	}
	_, err = pack.ForRun(folder, pack.Filter{Include: []string{"/.pgpass"}})
	check(t, err)
}
