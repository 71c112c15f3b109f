package consensus

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"slices"

	"go.etcd.io/bbolt"
)

// The layout of a bbolt file. A page is a header, a table of elements, and their keys and values.
const (
	branchPage, leafPage = 1, 2
	boltHeaderSize       = 16 // of a page, an element and a bucket
)

// checkBolt validates the tree of pages. It panics on an offset that is out of range, so the caller must recover.
// bbolt's own check cannot be used: it panics on another goroutine, and a cycle overflows its stack.
func checkBolt(path string, options *bbolt.Options) error {
	db, err := bbolt.Open(path, 0o600, options)
	if err != nil {
		return err
	}
	defer db.Close()
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	return db.View(func(tx *bbolt.Tx) error {
		if tx.Size() > int64(len(data)) {
			return errors.New("it is truncated")
		}
		file := boltFile{data[:tx.Size():tx.Size()], uint64(db.Info().PageSize), map[uint64]bool{}}
		if !file.validTree(uint64(tx.Cursor().Bucket().Root()), nil, nil) {
			return errors.New("its index is invalid")
		}
		return nil
	})
}

type boltFile struct {
	data     []byte
	pageSize uint64
	seen     map[uint64]bool
}

// validTree checks a page and its children. Their keys must start with first and stay below limit, unless nil.
func (f boltFile) validTree(id uint64, first, limit []byte) bool {
	page := f.data[id*f.pageSize:]
	count := 1 + uint64(binary.NativeEndian.Uint32(page[12:]))
	page = page[: count*f.pageSize : count*f.pageSize]
	for i := range count {
		if f.seen[id+i] {
			return false
		}
		f.seen[id+i] = true
	}
	return binary.NativeEndian.Uint64(page) == id && f.validPage(page, first, limit)
}

func (f boltFile) validPage(page, first, limit []byte) bool {
	u16, u32, u64 := binary.NativeEndian.Uint16, binary.NativeEndian.Uint32, binary.NativeEndian.Uint64
	kind, count := u16(page[8:]), int(u16(page[10:]))
	valid := kind == leafPage || kind == branchPage && count > 0

	for i := count; valid && i > 0; i-- { // Each key is the limit for the element before it.
		var key []byte
		if element := page[i*boltHeaderSize:]; kind == branchPage { // offset, key length, child
			key = element[u32(element):][:u32(element[4:])]
			valid = f.validTree(u64(element[8:]), key, limit)
		} else { // bucket flag, offset, key length, value length
			pair := element[u32(element[4:]):]
			key = pair[:u32(element[8:])]
			value := pair[len(key):][:u32(element[12:])]
			valid = u32(element) == 0 || f.validBucket(slices.Clip(value))
		}
		valid = valid && len(key) > 0 && (limit == nil || bytes.Compare(key, limit) < 0)
		limit = key
	}
	return valid && (first == nil || bytes.Equal(first, limit))
}

// validBucket checks a bucket, which either names its root page or contains its only leaf.
func (f boltFile) validBucket(value []byte) bool {
	if root := binary.NativeEndian.Uint64(value); root != 0 {
		return len(value) == boltHeaderSize && f.validTree(root, nil, nil)
	}
	return f.validPage(value[boltHeaderSize:], nil, nil)
}
