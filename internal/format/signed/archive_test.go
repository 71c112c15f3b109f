package signed

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
)

func heapSize() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// A limited key can push a small archive whose headers unpack to hundreds of megabytes, and have the leader list it.
func TestListKeepsNoHeaderInMemory(t *testing.T) {
	const entries, headerSize = 16, 512 << 10

	var archive bytes.Buffer
	zipped := gzip.NewWriter(&archive)
	files := tar.NewWriter(zipped)
	var err error
	for i := range entries {
		records := map[string]string{"comment": strings.Repeat("x", headerSize)}
		name := fmt.Sprint("é", i) // A name that is not ASCII is stored beside the comment.
		err = errors.Join(err, files.WriteHeader(&tar.Header{Name: name, PAXRecords: records}))
	}
	if err := errors.Join(err, files.Close(), zipped.Close()); err != nil {
		t.Fatal(err)
	}

	before := heapSize()
	list, err := List(&archive)
	if kept := heapSize() - before; kept > entries*headerSize/2 {
		t.Errorf("the list keeps %d bytes", kept)
	}
	if err != nil || list[entries-1].Name != fmt.Sprint("é", entries-1) {
		t.Fatalf("got %v, %v", list, err)
	}
}
