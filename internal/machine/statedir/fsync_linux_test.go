package statedir

import (
	"testing"

	"golang.org/x/sys/unix"

	"pace-node/internal/system/durable"
	"pace-node/test/baddisk"
)

func TestRecordIsSyncedBeforeItReplacesTheOldOne(t *testing.T) {
	d := start(t, newPath(t))
	before := files(t, d.path)
	record := d.Record()
	record.Established = true
	save := func() error { return d.Save(record) }

	wantErr(t, baddisk.Run(t, unix.SYS_FSYNC, save), unix.EIO)
	equal(t, files(t, d.path), before)
	must(t, save())
}

func TestNewNamesAreSynced(t *testing.T) {
	d := start(t, newPath(t))
	must(t, write(d.file("old"), ""))

	for name, change := range map[string]func() error{
		"rename":  func() error { return durable.Rename(d.file("old"), d.file("new")) },
		"folder":  func() error { return durable.MakeFolder(d.file("folder")) },
		"parents": func() error { return makeParents(d.file("a", "b")) },
		"backup":  func() error { return writeCheapBackup(d.file("backup"), writeExample) },
	} {
		t.Run(name, func(t *testing.T) { wantErr(t, baddisk.Run(t, unix.SYS_FSYNC, change), unix.EIO) })
	}
}
