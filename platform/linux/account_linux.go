package linux

import (
	"context"
	"os"
	"os/user"
	"strconv"
	"strings"

	"pace-node/internal/machine/host"
)

// groups are the groups of the service's account.
var groups = []string{accountName, "pace-admin", "pace-deploy"}

func (system) Account() (uid, gid int, ok bool) {
	account, err := user.Lookup(accountName)
	if err != nil {
		return 0, 0, false
	}
	uid, uidErr := strconv.Atoi(account.Uid)
	gid, gidErr := strconv.Atoi(account.Gid)
	return uid, gid, uidErr == nil && gidErr == nil
}

func (s systemd) createAccount(ctx context.Context, report *host.Report) error {
	if _, _, exists := s.account(); exists {
		return nil
	}

	failed := func(err error) error {
		return host.WithFix(err, "cannot create the account "+accountName+": "+err.Error(),
			"Create a system account and a group with that name. Add the account to pace-admin and pace-deploy.")
	}

	for _, group := range groups {
		if _, err := s.run(ctx, "groupadd", "--system", "--force", group); err != nil {
			return failed(err)
		}
	}

	_, err := s.run(ctx, "useradd", "--system", "--gid", accountName, "--groups", "pace-admin,pace-deploy",
		"--no-create-home", "--home-dir", stateDir, "--shell", "/usr/sbin/nologin",
		"--comment", "Pace fleet node", accountName)
	if err != nil {
		return failed(err)
	}
	report.Changef("created the account %s", accountName)
	return nil
}

// removeAccount removes the service's account and groups, even if a package is installed. The groups' members must not
// manage this machine's next fleet. It leaves what comes from a directory service such as LDAP.
func (s systemd) removeAccount(ctx context.Context, report *host.Report) error {
	isLocal := func(file, name string) bool {
		text, _ := os.ReadFile(s.root + file)
		return strings.Contains("\n"+string(text), "\n"+name+":")
	}

	if isLocal("/etc/passwd", accountName) {
		if _, err := s.run(ctx, "userdel", accountName); err != nil {
			return err
		}
		report.Changef("removed the account %s", accountName)
	}
	for _, group := range groups {
		if !isLocal("/etc/group", group) {
			continue
		}
		if _, err := s.run(ctx, "groupdel", group); err != nil {
			return err
		}
		report.Changef("removed the group %s", group)
	}
	return nil
}
