package executor

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/process"
)

// The most bytes that are kept of a script's output, and of an error's text.
const (
	maxOutput = 4 << 10
	maxError  = 400
)

// exitRebootRequired is how Windows installers say that they succeeded and need a reboot.
const exitRebootRequired = 3010

// noReboot is a value for runScript's parameter rebootAttempt. It means that the script may not request a reboot.
const noReboot = 0

// findScript returns the path of a script for an operating system, or "".
func findScript(folder, name, goos string) string {
	if goos == "windows" {
		return firstFile(folder, name+".ps1", name+".cmd")
	}
	return firstFile(folder, name)
}

// onlyLooks reports whether a script is check, ready or facts, which must be quick and change nothing.
// name may have an extension, as in check.ps1.
func onlyLooks(name string) bool {
	return strings.HasPrefix(name, signed.CheckScript) || strings.HasPrefix(name, signed.ReadyScript) ||
		strings.HasPrefix(name, signed.FactsScript)
}

func (a *applier) scriptPath(b *unpacked, name string) string {
	return findScript(a.path(b.Attempt, filesDir), name, runtime.GOOS)
}

// scriptDigests returns the digest of each script that b has, by name. runScript later refuses a script that differs.
// The bundle's other files get no digest, because a script may change the files in its own folder.
func (a *applier) scriptDigests(b *unpacked) map[string]string {
	digests := map[string]string{}
	for _, name := range signed.ScriptNames {
		if script := a.scriptPath(b, name); script != "" {
			digests[name] = fileDigest(script)
		}
	}
	return digests
}

// fileDigest returns a file's SHA-256 in hex, or "" if the file cannot be read.
func fileDigest(path string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close()

	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return ""
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// mayRun returns the variables for a script of a bundle. It fails if the bundle's signer is no longer trusted, or if
// the bundle is no longer for this machine.
func (a *applier) mayRun(bundle *unpacked) (env []string, err error) {
	if _, err := a.checkTrust(bundle.Signer); err != nil {
		return nil, err
	}
	return a.environment(bundle)
}

// timeoutOf returns how long a bundle may take to change the machine.
func (a *applier) timeoutOf(bundle *unpacked) time.Duration {
	return cmp.Or(bundle.Timeout, a.ApplyTimeout)
}

// runScript runs a script of a bundle, if the bundle has it. It returns the end of the output. The error starts with
// the script's name. rebootAttempt is the attempt for which the script may request a reboot, or noReboot.
func (a *applier) runScript(bundle *unpacked, name string, rebootAttempt int64) (string, error) {
	return a.runScriptSince(time.Now(), bundle, name, rebootAttempt)
}

// runScriptSince is runScript for a script that shares its timeout with the steps before it, which have begun at began.
func (a *applier) runScriptSince(began time.Time, bundle *unpacked, name string, rebootAttempt int64) (string, error) {
	if err := a.ctx.Err(); err != nil {
		return "", err
	}

	// Verify that the script is the one that was unpacked, and that its signer is still trusted.
	script := a.scriptPath(bundle, name)
	wasUnpacked := bundle.has(name)
	mustExist := wasUnpacked || (name == signed.ApplyScript && !bundle.Files) // All other scripts are optional.
	switch {
	case script == "" && mustExist:
		return "", fmt.Errorf("%s is missing from %s", name, a.path(bundle.Attempt, filesDir))
	case script == "":
		return "", nil
	case wasUnpacked && fileDigest(script) != bundle.ScriptDigests[name]:
		// A damaged script must not run. One that was cut short could exit with 0, and so look like a success.
		return "", fmt.Errorf("%s was not run, because %s has changed since it was unpacked", name, script)
	}
	env, err := a.mayRun(bundle)
	if err != nil {
		return "", fmt.Errorf("%s was not run: %w", name, err)
	}

	// In a revert, the script belongs to the last good bundle, but rebootAttempt is the attempt that has failed.
	isRevert := rebootAttempt != noReboot && rebootAttempt != bundle.Attempt
	spent := time.Since(began)      // Copying a large file again does not count towards the timeout.
	if !a.isPending(bundle, name) { // A script that has survived a restart already uses its files.
		if err := a.claimLargeFiles(bundle, isRevert); err != nil {
			return "", fmt.Errorf("%s was not run: %w", name, err)
		}
	}

	timeout := a.timeoutOf(bundle)
	if onlyLooks(name) {
		timeout = cmp.Or(bundle.CheckTimeout, signed.DefaultCheckTimeout)
	}
	if name == signed.FactsScript {
		timeout = factsTimeout
	}

	out := a.record(bundle, name)
	defer out.section.close()
	return a.invoke(invocation{
		name: name, script: script, env: env, out: out, timeout: timeout, spent: spent, rebootAttempt: rebootAttempt,
	})
}

// invocation is one start of a verified script.
type invocation struct {
	name          string // for errors
	script        string // its path
	env           []string
	out           *recorder
	timeout       time.Duration
	spent         time.Duration // of timeout, by the steps before the script
	rebootAttempt int64         // see runScript
}

// invoke runs a script, and returns what runScript returns.
// Two contexts can end the script: a.ctx ends when this process stops, and ctx also ends at the script's timeout.
func (a *applier) invoke(call invocation) (string, error) {
	name, out, timeout, rebootAttempt := call.name, call.out, call.timeout, call.rebootAttempt
	if rebootAttempt != noReboot {
		call.env = append(call.env, "PACE_REBOOT="+a.path(rebootAttempt, rebootFile))
	}

	// A script may keep running while the node restarts. The time that it has already run counts towards its timeout.
	ctx, cancel := context.WithTimeout(a.ctx, timeout-call.spent-a.slot().Spent(call.script))
	defer cancel()

	err := a.Exec(ctx, call.script, call.env, out) // Exec is a.execute, except in tests.
	if a.ctx.Err() != nil && a.slot().Pending() == call.script {
		return "", a.ctx.Err() // The node is stopping, but the script runs on. After the restart, its log continues.
	}
	out.Flush()

	status := 0
	switch exit, exited := errors.AsType[exitError](err); {
	case err == nil: // The script has succeeded.
	case asksForReboot(err) && rebootAttempt != noReboot:
		err = a.requestReboot(rebootAttempt)
	case a.ctx.Err() != nil:
		err = fmt.Errorf("%s was interrupted", name)
	case ctx.Err() != nil:
		err = fmt.Errorf("%s timed out after %s", name, timeout)
	case exited && exit.ExitCode() != killedBySignal:
		status = exit.ExitCode()
		err = fmt.Errorf("%s exited with status %d", name, status)
	default:
		err = fmt.Errorf("%s failed: %w", name, err)
	}

	out.section.finish(err)
	output := tail(process.Redact(string(out.end.data)), maxOutput)
	return output, withLastLine(err, output, status)
}

// errorLine makes a text fit for a Status or a CommandResult.
func errorLine(text string) string { return head(signed.OneLine(text), maxError) }

// head returns at most size bytes from the start of s, as valid UTF-8. Invalid bytes, such as the ü of Latin-1, become
// a replacement character, so that a reader sees the loss. A character that the cut splits is dropped.
func head(s string, size int) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	return strings.ToValidUTF8(s[:min(len(s), size)], "")
}

// tail is like head, for the end of s.
func tail(s string, size int) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	return strings.ToValidUTF8(s[max(0, len(s)-size):], "")
}

// firstFile returns the path of the first name that is a file in folder, or "".
func firstFile(folder string, names ...string) string {
	for _, name := range names {
		path := filepath.Join(folder, name)
		if info, err := os.Stat(path); err == nil && !info.IsDir() {
			return path
		}
	}
	return ""
}
