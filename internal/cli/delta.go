package cli

// A command that waits asks for the same document several times a second, and little of it changes each time.
// So the relay on the --via host sends only a delta: the difference from the previous answer. The workstation rebuilds
// the exact bytes, so no command can tell. Nothing here knows a document's fields.
//
// A delta is the CRC-32 of the new answer and a list of edits, compressed with DEFLATE. An edit is three varints and
// some bytes: how far to move in the previous answer, how many bytes to copy from there, and how many new bytes follow.

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"iter"

	"pace-node/internal/wire"
)

const (
	// deltaLookahead is how many fields in a row may change or vanish before the encoder loses its position.
	// It finds the position again at the next unique field, such as a machine's id.
	deltaLookahead = 8
	// maxDeltaSize limits a delta after decompression. It is more than the edits of the largest answer need.
	maxDeltaSize = 8 * wire.MaxStatusAnswer
)

var errInvalidDelta = errors.New("the host sent an invalid answer")

// encodeDelta returns the delta from previous, which may be empty, to answer.
func encodeDelta(previous, answer []byte) []byte {
	edits := binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(answer))
	var move, copied int
	var added []byte
	finishEdit := func() {
		edits = binary.AppendVarint(edits, int64(move))
		edits = binary.AppendVarint(edits, int64(copied))
		edits = binary.AppendVarint(edits, int64(len(added)))
		edits = append(edits, added...)
	}

	source := indexFields(previous)
	position := 0 // in previous, after the last copy
	for field := range jsonFields(answer) {
		at, found := source.find(field, position)
		if !found {
			added = append(added, field...)
			continue
		}

		if continuesCopy := at == position && len(added) == 0; !continuesCopy {
			finishEdit()
			move = at - position
			copied = 0
			added = nil
		}
		copied += len(field)
		position = at + len(field)
	}
	finishEdit()

	// None of these calls can fail: the level is valid, and so is every write to a buffer.
	var delta bytes.Buffer
	compressor, _ := flate.NewWriter(&delta, flate.DefaultCompression)
	_, _ = compressor.Write(edits)
	_ = compressor.Close()
	return delta.Bytes()
}

// jsonFields cuts a document after each comma. A comma within a string only makes the pieces smaller.
func jsonFields(document []byte) iter.Seq[[]byte] { return bytes.SplitAfterSeq(document, []byte(",")) }

// fieldIndex finds the fields of a document.
type fieldIndex struct {
	document []byte
	offsets  map[string]int // by field; -1 if the field occurs more than once
}

func indexFields(document []byte) fieldIndex {
	index := fieldIndex{document: document, offsets: map[string]int{}}
	offset := 0
	for field := range jsonFields(document) {
		if _, repeated := index.offsets[string(field)]; repeated {
			index.offsets[string(field)] = -1
		} else {
			index.offsets[string(field)] = offset
		}
		offset += len(field)
	}
	return index
}

// find returns the offset of field, if it comes shortly after position or is unique in the document.
func (index fieldIndex) find(field []byte, position int) (offset int, found bool) {
	skipped := 0
	for candidate := range jsonFields(index.document[position:]) {
		if bytes.Equal(candidate, field) {
			return position, true
		}
		position += len(candidate)
		if skipped++; skipped > deltaLookahead {
			break
		}
	}

	offset, found = index.offsets[string(field)]
	return offset, found && offset >= 0
}

// applyDelta is the inverse of encodeDelta. The delta comes from another machine, so every number is checked.
func applyDelta(previous, delta []byte) (answer []byte, err error) {
	data, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(delta)), maxDeltaSize))
	if err != nil || len(data) < crc32.Size {
		return nil, errInvalidDelta
	}

	checksum := binary.BigEndian.Uint32(data)
	edits := bytes.NewBuffer(data[crc32.Size:])
	size := int64(len(previous))
	for position := int64(0); edits.Len() > 0; {
		move, moveErr := binary.ReadVarint(edits)
		copied, copyErr := binary.ReadVarint(edits)
		added, addErr := binary.ReadVarint(edits)

		position += move
		copyFits := position >= 0 && position <= size && copied >= 0 && copied <= size-position
		addFits := added >= 0 && added <= int64(edits.Len())
		if errors.Join(moveErr, copyErr, addErr) != nil || !copyFits || !addFits {
			return nil, errInvalidDelta
		}
		if int64(len(answer))+copied+added > wire.MaxStatusAnswer {
			return nil, errInvalidDelta
		}

		answer = append(answer, previous[position:position+copied]...)
		answer = append(answer, edits.Next(int(added))...)
		position += copied
	}

	if crc32.ChecksumIEEE(answer) != checksum {
		return nil, errInvalidDelta
	}
	return answer, nil
}
