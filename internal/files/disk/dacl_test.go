package disk

import "testing"

func TestUsersInheritNoRightToWrite(t *testing.T) {
	const (
		users, signedIn, eve = "S-1-5-32-545", "S-1-5-11", "S-1-5-21-1-2-3-1500"
		toAll, notItself     = toFiles | toFolders, 0x8
		read                 = fileRead | fileExecute
	)
	file := func(entries string) string { return "O:BAD:P" + entries + "(A;;FA;;;SY)(A;;FA;;;BA)" }
	folder := func(entries string) string { return "O:BAD:P" + entries + "(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)" }
	creator := ace{allow, toAll | notItself, genericAll, "S-1-3-0"}

	for name, c := range map[string]struct {
		parent       dacl
		file, folder string // "" leaves the inheritance to Windows
	}{
		"the system's drive": {
			dacl{{allow, 0, 0x4, signedIn}, {allow, toAll | notItself, 0xe0010000, signedIn}},
			file("(A;;0x1200a9;;;S-1-5-11)"), folder("(A;OICI;0x1200a9;;;S-1-5-11)"),
		},
		"ProgramData": {
			dacl{creator, {allow, toAll, read, users}, {allow, toFolders, 0x116, users}},
			"", folder("(A;OICI;0x1200a9;;;S-1-5-32-545)"),
		},
		"Program Files": {
			dacl{creator, {allow, toAll, genericAll, "S-1-5-80-1"}, {allow, toAll, genericRead, users}}, "", "",
		},
		"the right to change the list": {dacl{{allow, toAll, 0x40000, eve}}, file(""), folder("")},
		"only for files": {
			dacl{{allow, toFiles, genericAll, signedIn}},
			file("(A;;0x1200a9;;;S-1-5-11)"), folder("(A;OIIO;0x1200a9;;;S-1-5-11)"),
		},
		"only for direct subfolders": {
			dacl{{allow, toFolders | oneLevelOnly, genericAll, signedIn}}, "", folder("(A;;0x1200a9;;;S-1-5-11)"),
		},
		"a denial stays": {
			dacl{{deny, toAll, 0x3, eve}, {allow, toAll, 0x3, signedIn}},
			file("(D;;0x3;;;" + eve + ")(A;;0x1;;;S-1-5-11)"),
			folder("(D;OICI;0x3;;;" + eve + ")(A;OICI;0x1;;;S-1-5-11)"),
		},
		"a denial with a condition": {dacl{{10, toAll, 0x1, eve}, {allow, toAll, 0x3, users}}, file(""), folder("")},
	} {
		t.Run(name, func(t *testing.T) {
			for isFolder, want := range map[bool]string{false: c.file, true: c.folder} {
				if got := c.parent.inherited(isFolder).withoutWriters("S-1-5-18", isFolder); got != want {
					t.Errorf("folder %v: got %q, want %q", isFolder, got, want)
				}
			}
		})
	}
}

func TestWhatIsAProfile(t *testing.T) {
	for folder, want := range map[string]bool{
		`C:\Users\eve`: true, `C:\USERS\eve\.ssh`: true,
		`C:\Users`: false, `C:\Users2\eve`: false, `D:\Users\eve`: false, `C:\Users\PUBLIC\Desktop`: false,
	} {
		t.Run(folder, func(t *testing.T) {
			if got := isInProfile(folder, `C:\Users`); got != want {
				t.Errorf("got %v", got)
			}
		})
	}
}

func TestWhichListsLetOthersChangeAFolder(t *testing.T) {
	const (
		admins, users, self, service = "S-1-5-32-544", "S-1-5-32-545", "S-1-5-21-1-1001", "S-1-5-80-1"
		modify, addFolder, inherited = 0x1301bf, 0x4, toFiles | toFolders | 0x8
	)
	for name, c := range map[string]struct {
		owner          string
		entry          ace
		replaces, adds bool
	}{
		"users read":          {admins, ace{rights: fileRead | fileExecute, sid: users}, false, false},
		"own folder":          {self, ace{rights: genericAll, sid: self}, false, false},
		"a denial":            {admins, ace{kind: deny, rights: genericAll, sid: users}, false, false},
		"only for subfolders": {admins, ace{flags: inherited, rights: modify, sid: users}, false, false},
		"as ProgramData":      {admins, ace{rights: addFolder, sid: users}, false, true},
		"users modify":        {admins, ace{rights: modify, sid: users}, true, true},
		"a service modifies":  {admins, ace{rights: modify, sid: service}, true, true},
		"a service owns it":   {service, ace{rights: genericAll, sid: admins}, true, true},
	} {
		list := dacl{c.entry}
		replaces, adds := list.letsOthersChange(c.owner, self, false), list.letsOthersChange(c.owner, self, true)
		if replaces != c.replaces || adds != c.adds {
			t.Errorf("%s: others may replace: %v, or at least add: %v", name, replaces, adds)
		}
	}
}
