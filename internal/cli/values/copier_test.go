package values

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
)

var errFailed = errors.New("failed")

func TestCommandRunsOnceForEachChangeOfTheCopy(t *testing.T) {
	m := setup(t)
	m.all = false
	m.passes(1)
	m.has(files{settings: m.stored[settings]})
	m.passes(0)

	m.stored = answer("first") // a renewal
	m.passes(0)
	m.stored = answer("second")
	m.passes(1)

	m.all = true
	m.passes(1)
	m.stored = answer("second")
	m.passes(1)
	m.has(m.stored)

	m.then = "another"
	m.passes(1)
}

func TestCommandRunsForAChangeThatWasCopiedWithoutIt(t *testing.T) {
	m := setup(t)
	m.passes(1)
	m.stored = answer("second")
	m.then = ""
	m.passes(0)
	m.then = "restart"
	m.passes(1)
}

func TestFailedCommandIsRepeatedByTheNextProcess(t *testing.T) {
	m := setup(t)
	first := m.stored
	m.passes(1)
	m.stored = answer("second")
	m.fails = errFailed
	equal(t, errors.Is(m.once(), errFailed), true)
	equal(t, errors.Is(m.once(), errFailed), true)

	m.stored = first // The service may have seen the second answer.
	m.fails = nil
	m.passes(1)
	m.passes(0)
}

func TestDeletedOrEditedCopyIsRepaired(t *testing.T) {
	m := setup(t)
	m.passes(1)
	for _, damage := range []func(){
		func() { m.put(settings, "edited") },
		func() { m.put(settings, strings.Repeat("x", maxFile+1)) },
		func() { os.Remove(m.path(key)) },
		func() { os.RemoveAll(m.dir) },
	} {
		damage()
		m.passes(1)
		m.has(m.stored)
	}
}

func TestOtherFilesAreNeitherOverwrittenNorDeleted(t *testing.T) {
	m := setup(t)
	m.put(settings, m.stored[settings])
	m.isRefused()

	equal(t, os.Remove(m.path(settings)), nil)
	m.put("ssl/own.pem", "own")
	m.put("files/own", "own")
	m.stored = answer("first", "files/a/b", "files/replaced")
	m.passes(1)

	m.stored = answer("second", "files/own")
	m.isRefused()

	m.put("files/replaced", "own")
	m.all = false
	m.passes(1)
	m.has(files{settings: m.stored[settings], "ssl/own.pem": "own", "files/own": "own", "files/replaced": "own"})
}

func TestFileMayBecomeAFolderOrChangeItsCase(t *testing.T) {
	m := setup(t)
	for _, name := range []string{"files/a", "files/a/b/c", "files/a", "files/A"} {
		m.stored = answer("same", name)
		m.passes(1)
		m.has(m.stored)
	}
}

func TestDamagedRecordDeletesNothing(t *testing.T) {
	m := setup(t)
	m.put("../outside", "x")
	digest := contentOf([]byte("x")).SHA256
	for _, text := range []string{"", "{}", `{"format":2,"files":{}}`, `{"files":{"../outside":["` + digest + `"]}}`} {
		m.put(recordFile, text)
		m.isRefused()
	}
	must(os.Stat(m.path("../outside")))
}

func TestHackedNodeChangesNothing(t *testing.T) {
	m := setup(t)
	m.hacked = true
	m.passes(1)

	for _, name := range []string{
		"../a", "/a", "files/../../a", `files\..\a`, "files//a", "files/", "files/\x1b", "files/d/x/y", "", ".",
		recordFile, lockFile, "shop.conf", "ssl/own.pem", "files/" + strings.Repeat("a/", 20) + "a",
	} {
		m.stored = answer("second", "files/d/x", name)
		m.isRefused()
	}
	for _, spoil := range []func(files){
		func(f files) { delete(f, settings) },
		func(f files) { f[settings] = "\x1b[2J" },
		func(f files) { f[settings] = "null" },
		func(f files) { f[key] = answer("other")[key] },
		func(f files) { delete(f, key) },
		func(f files) {
			for i := range 2000 {
				f[fmt.Sprint("files/", i)] = ""
			}
		},
	} {
		m.stored = answer("second")
		spoil(m.stored)
		m.isRefused()
	}

	m.stored = answer("second")
	m.all = false // The key was not asked for.
	m.isRefused()
}

// watch starts a watcher. stop ends it, and returns the errors that it has reported.
func (m *machine) watch() (stop func() []error) {
	ctx, cancel := context.WithCancel(m.t.Context())
	copier := must(m.start())
	ended := make(chan []error, 1)
	go func() {
		var reported []error
		err := copier.Source.Watch(ctx, func() (time.Duration, error) {
			result, err := copier.Pass(ctx)
			return result.RetryIn, err
		}, func(err error) { reported = append(reported, err) })
		if err != nil {
			m.t.Error(err)
		}
		copier.Folder.Close()
		ended <- reported
	}()
	synctest.Wait()
	return func() []error {
		cancel()
		return <-ended
	}
}

func TestWatcherWaitsForItsNodeAndFollowsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := setup(t)
		m.down = errFailed
		m.stored = nil
		stop := m.watch()
		synctest.Sleep(time.Minute)
		m.change(func() { m.down = nil })
		synctest.Sleep(time.Minute)
		m.has(files{})
		equal(t, m.requests < 150, true)

		for i, value := range []string{"first", "second"} {
			m.change(func() { m.stored = answer(value) })
			synctest.Sleep(passGap)
			equal(t, m.runs, i+1)
		}

		m.change(func() { m.down = errFailed })
		synctest.Sleep(time.Minute)
		m.change(func() { m.down, m.stored = nil, answer("third") })
		synctest.Sleep(reconnect.Max + passGap)
		equal(t, m.runs, 3)

		m.change(func() { m.requests = 0 })
		synctest.Sleep(time.Minute)
		equal(t, m.requests < 20, true)
		equal(t, m.runs, 3)

		equal(t, os.RemoveAll(m.path("ssl")), nil)
		synctest.Sleep(10 * time.Second)
		m.has(m.stored)
		equal(t, len(stop()), 3) // each outage once, and the missing answer once
	})
}

func TestWatcherRepeatsAFailedCommandWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := setup(t)
		m.fails = errFailed
		defer m.watch()()
		synctest.Sleep(10 * time.Second)
		equal(t, m.runs, 3)
		synctest.Sleep(3 * time.Minute)
		equal(t, m.runs, 8)

		m.change(func() { m.stored = answer("second") }) // It may be the fix, so it does not wait.
		synctest.Sleep(passGap)
		equal(t, m.runs, 9)

		m.change(func() { m.fails = nil })
		synctest.Sleep(time.Minute)
		equal(t, m.runs, 10)
	})
}

func TestSecondWatcherWaitsForTheFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := setup(t)
		stopFirst := m.watch()
		m.change(func() { m.all = false })
		m.isRefused()

		defer m.watch()()
		synctest.Sleep(time.Minute)
		m.has(m.stored)
		equal(t, m.runs, 1)
		equal(t, m.requests < 60, true)

		stopFirst()
		synctest.Sleep(reconnect.Max)
		m.has(files{settings: m.stored[settings]})
	})
}

func TestWatcherEndsIfItMayNotAskTheNode(t *testing.T) {
	m := setup(t)
	denied := &api.UnsentError{Err: &api.Failure{Code: api.CodePermission}}
	source := &Source{Node: m.node}
	equal(t, source.Watch(t.Context(), func() (time.Duration, error) { return 0, denied }, nil), error(denied))
}
