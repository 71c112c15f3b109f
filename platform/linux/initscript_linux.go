package linux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/kardianos/service"

	"pace-node/internal/machine/host"
	"pace-node/internal/system/durable"
)

const scriptDescription = "Pace fleet node"

// initScript implements host.Manager for System V, OpenRC, Upstart and procd. The methods are documented there.
// "The library" in this file is kardianos/service, which writes and runs the script.
type initScript struct{}

func scriptPath(name string) string {
	if service.Platform() == "linux-upstart" {
		return "/etc/init/" + name + ".conf"
	}
	return "/etc/init.d/" + name
}

// control applies one of the library's actions to the named service.
// program is the path of pace-node. Only Install needs it, so the other actions pass "".
func control(name, program string, action func(service.Service) error) error {
	// The first argument would be the code that runs as the service. Managing the script needs none.
	s, err := service.New(nil, &service.Config{
		Name: name, DisplayName: scriptDescription, Description: scriptDescription, Executable: program,
		Option: service.KeyValue{"LogOutput": true}, // Upstart would discard the log, and with it any panic.
	})
	if err == nil {
		err = action(s)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", scriptPath(name), err)
	}
	return nil
}

// pidChecks corrects two lines of the library's script for System V and BusyBox. Other scripts have neither line.
//
// That script takes any process with the stored pid for the node. But the pid file outlasts a crash, and another
// program may get that pid. So compare the command line too, which stays the same when an upgrade replaces the program.
// It is the end of $cmd, because an administrator may put a program such as nice in front.
// A new process has that command line only after a moment.
var pidChecks = [][2]string{
	{
		`[ -f "$pid_file" ] && cat /proc/$(get_pid)/stat > /dev/null 2>&1`,
		`line=$(cat "/proc/$(get_pid 2>/dev/null)/cmdline" 2>/dev/null | tr '\0' ' ')` + "\n" +
			`    case " $cmd " in *" ${line:-none}") true ;; *) false ;; esac`,
	},
	{
		`echo $! > "$pid_file"` + "\n",
		`echo $! > "$pid_file"; for i in 1 2 3 4 5; do is_running || [ ! -e /proc/$! ] || sleep 1; done` + "\n",
	},
}

// correctScript applies pidChecks to the service's script, if that exists. It keeps the administrator's edits.
func correctScript(name string) (changed bool, err error) {
	path, err := filepath.EvalSymlinks(scriptPath(name))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	info, statErr := os.Stat(path)
	old, readErr := os.ReadFile(path)
	if err := cmp.Or(err, statErr, readErr); err != nil {
		return false, err
	}

	script := string(old)
	for _, check := range pidChecks {
		script = strings.Replace(script, check[0], check[1], 1)
	}
	if script == string(old) {
		return false, nil
	}
	return true, durable.WriteFileAtomic(path, []byte(script), info.Mode().Perm(), nil)
}

func (initScript) Lookup(name string) (exists, ours bool) {
	path := scriptPath(name)
	// A script is ours if it has the description that control writes, or if it mentions the program.
	return host.Exists(path), host.FileContains(path, scriptDescription) || host.FileContains(path, "pace-node")
}

func (initScript) Query(_ context.Context, name string) host.State {
	var status service.Status
	err := control(name, "", func(s service.Service) (err error) {
		status, err = s.Status()
		return err
	})

	return host.State{
		Running: err == nil && status == service.StatusRunning,
		Start:   "sudo service " + name + " start",
		Stop:    "sudo service " + name + " stop",
		Log:     "sudo tail /var/log/" + name + ".err",
	}
}

func (initScript) Prepare(_ context.Context, r host.Registration, report *host.Report) error {
	if host.ShellQuote(r.Program) != r.Program { // it needs quotes
		return host.NewError("an init script cannot run a path with spaces or special characters", moveProgram)
	}
	if err := host.CheckProgram(r.Program); err != nil {
		return host.WithFix(err, err.Error(), moveProgram)
	}

	// The library cannot update a script, so refuse if the existing script runs another program.
	if path := scriptPath(r.Name); host.Exists(path) && !host.FileContains(path, r.Program) {
		return host.NewError(path+" runs another copy of pace-node", "First run: pace-node --uninstall-service")
	}

	changed, err := correctScript(r.Name) // An install asks the script next whether the node runs.
	if changed && err == nil {
		report.Changef("updated %s", scriptPath(r.Name))
	}
	return err
}

func (initScript) Register(_ context.Context, r host.Registration, report *host.Report) error {
	if host.Exists(scriptPath(r.Name)) { // Prepare has checked that the script runs r.Program.
		return nil
	}
	if err := control(r.Name, r.Program, service.Service.Install); err != nil {
		return err
	}
	if _, err := correctScript(r.Name); err != nil {
		return err
	}

	report.Changef("set %s to run %s", scriptPath(r.Name), r.Program)
	report.Notef("without systemd, the service runs as root with no sandbox, and is not restarted after a failure")
	return nil
}

func (s initScript) Restart(ctx context.Context, name string) error {
	if s.Query(ctx, name).Running {
		return control(name, "", service.Service.Restart)
	}
	return control(name, "", service.Service.Start)
}

func (s initScript) Stop(ctx context.Context, name string) error {
	if _, err := correctScript(name); err != nil { // An uncorrected script could end another program.
		return err
	}
	if !s.Query(ctx, name).Running {
		return nil
	}
	return control(name, "", service.Service.Stop)
}

func (initScript) OpenFirewall(ctx context.Context, r host.Registration, report *host.Report) {
	firewall{run: runTool}.update(ctx, r, report)
}

func (s initScript) Unregister(ctx context.Context, name string, report *host.Report) error {
	if !host.Exists(scriptPath(name)) {
		return nil
	}
	firewall{run: runTool}.removeAll(ctx, report)

	if err := control(name, "", service.Service.Uninstall); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	report.Changef("removed %s", scriptPath(name))

	// The library leaves the links of System V's run levels behind.
	links, err := filepath.Glob("/etc/rc[0-6].d/[SK][0-9][0-9]" + name)
	for _, link := range links {
		if target, _ := os.Readlink(link); target == scriptPath(name) {
			err = errors.Join(err, os.Remove(link))
		}
	}
	return err
}
