package wire

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// format describes a message by a valid example, in the order of docs/reference/protocol.md.
type format struct {
	recode  func([]byte) ([]byte, error) // decodes and encodes again
	valid   []any
	invalid changes
}

// growing names the formats to which a later version may add fields. None of them is signed.
var growing = []string{"snapshot", "command", "heartbeat", "short heartbeat", "error of a later version"}

// changes lists replacements by field number.
type changes map[int][]any

func recode[T any](decode func([]byte) (T, error), encode func(*T, []byte) []byte) func([]byte) ([]byte, error) {
	return func(b []byte) ([]byte, error) {
		message, err := decode(b)
		if err != nil {
			return nil, err
		}
		return encode(&message, nil), nil
	}
}

// decodeOnly is recode for datagrams, whose padding is not preserved.
func decodeOnly[T any](decode func([]byte) (T, error)) func([]byte) ([]byte, error) {
	return func(b []byte) ([]byte, error) {
		_, err := decode(b)
		return b, err
	}
}

func formats() map[string]format {
	type u64 = uint64
	key, nonce, signature := [32]byte{1}, [32]byte{2}, [64]byte{3}
	longID := strings.Repeat("x", MaxID+1)
	badIDs := []any{"", longID, "\xff"}
	fields := func(values ...any) []byte { return appendFields(nil, values...) }
	summary := []any{"c", uint8(3), u64(1), "l", "l:1", "n", "n:2", fields("a", "b"), u64(99), "n:3", key}
	eleven := fields("a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k")
	answer := recode(DecodeEnrollAnswer, (*EnrollAnswer).Append)

	return map[string]format{
		"summary": {
			recode(DecodeSummary, func(s *Summary, dst []byte) []byte { return AppendSummary(dst, s) }),
			summary,
			changes{
				0: badIDs, 1: {uint8(0), uint8(4)}, 2: {uint32(1)}, 3: {longID}, 4: {"l"}, 5: {longID}, 6: {"n"},
				7: {fields("a", "a"), fields(""), eleven, "\xff\xff\xff\xff"}, 8: {u64(1)}, 9: {"\x1b:1"}, 10: {"k"},
			},
		},
		"beacon":    {decodeOnly(DecodeBeacon), []any{fields(summary...), ""}, changes{0: {""}}},
		"challenge": {decodeOnly(DecodeChallenge), []any{"c", nonce, ""}, changes{0: badIDs, 1: {""}}},
		"proof":     {decodeOnly(DecodeProof), []any{fields(summary...), nonce, key, signature}, changes{3: {key}}},
		"summary request": {
			recode(DecodeFleetSummaryRequest, (*FleetSummaryRequest).Append), []any{nonce}, changes{0: {""}},
		},
		"summary answer": {
			recode(DecodeFleetSummaryAnswer, (*FleetSummaryAnswer).Append),
			[]any{fields(summary...), key, signature}, changes{0: {""}},
		},
		"join request": {
			recode(DecodeEnrollRequest, (*EnrollRequest).Append),
			[]any{"n", "n:1", uint8(3), key, nonce, "", signature}, changes{0: badIDs, 1: {""}, 2: {uint8(1)}},
		},
		"pending":  {answer, []any{uint8(1), "", nonce, key, signature}, changes{1: {"{}"}}},
		"approved": {answer, []any{uint8(2), "{}", "", key, signature}, changes{2: {nonce}}},
		"revoked":  {answer, []any{uint8(4), "", "", key, signature}, changes{0: {uint8(0), uint8(5)}}},
		"merge order": {
			recode(DecodeMergeOrder, (*MergeOrder).Append),
			[]any{"old", "new", "l", key, "l:1", "s", signature}, changes{1: badIDs, 4: {"", "l"}},
		},
		"snapshot": {
			recode(DecodeSnapshotChunk, (*SnapshotChunk).Append),
			[]any{uint8(1), u64(2), u64(3), uint32(4), uint32(5), "x"},
			changes{0: {uint8(2)}, 4: {uint32(4), uint32(4097)}},
		},
		"command": {
			recode(DecodeCommandPush, (*CommandPush).Append),
			[]any{uint8(2), u64(3), u64(4), u64(5), "x", ""}, changes{0: {uint8(1)}, 5: {"records"}},
		},
		"heartbeat": {
			recode(DecodeHeartbeat, (*Heartbeat).Append),
			[]any{uint8(3), u64(4), "c", u64(5), "l", "l:1", u64(6), u64(7), u64(8), key}, changes{5: {"l"}, 9: {"x"}},
		},
		"short heartbeat": {
			recode(DecodeShortHeartbeat, (*ShortHeartbeat).Append),
			[]any{uint8(4), u64(7)}, changes{0: {uint8(3)}},
		},
		"raft header": {
			recode(DecodeRaftStreamHeader, (*RaftStreamHeader).Append),
			[]any{"c", "a", "b", u64(1)}, changes{0: badIDs, 1: badIDs, 2: badIDs},
		},
		"error of a later version": {
			recode(DecodeError, func(e **Error, dst []byte) []byte { return (*e).Append(dst) }),
			[]any{uint8(200), "text", "hint"}, changes{0: {uint8(0)}, 1: {make([]byte, 4097)}},
		},
	}
}

func TestFormats(t *testing.T) {
	for name, f := range formats() {
		valid := appendFields(nil, f.valid...)
		if got, err := f.recode(valid); !bytes.Equal(got, valid) {
			t.Errorf("%s: %q became %q, %v", name, valid, got, err)
		}
		if _, err := f.recode(AppendText(valid, "added")); (err == nil) != slices.Contains(growing, name) {
			t.Errorf("%s: with an added field, the error is %v", name, err)
		}
		invalid := [][]byte{append(valid, 0)}
		for size := range valid {
			invalid = append(invalid, valid[:size])
		}
		for i, values := range f.invalid {
			fields := slices.Clone(f.valid)
			for _, fields[i] = range values {
				invalid = append(invalid, appendFields(nil, fields...))
			}
		}
		for _, b := range invalid {
			if _, err := f.recode(b); err == nil {
				t.Errorf("%s: accepted %q", name, b)
			}
		}
	}
}

// A signed message has only one encoding, so a signature of its fields covers all its bytes.
func FuzzMessages(f *testing.F) {
	all := formats()
	for _, format := range all {
		f.Add(appendFields(nil, format.valid...))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		ParseDatagram(b)
		CheckLists(b, nil, 9)
		for name, format := range all {
			got, err := format.recode(b)
			ignoredFields := slices.Contains(growing, name) && bytes.HasPrefix(b, got)
			if err == nil && !bytes.Equal(got, b) && !ignoredFields {
				t.Errorf("%s: became %q", name, got)
			}
		}
	})
}

func TestDatagramHeader(t *testing.T) {
	for datagram, want := range map[string]Verdict{
		"\xfd\x03\x01\x00\x00\x00\x01x":          VerdictOK,
		"\xfc\x03\x01\x00\x00\x00\x01x":          VerdictMalformed,
		"\xfd\x03\x04\x00\x00\x00\x01x":          VerdictMalformed,
		"\xfd\x03\x01\x00\x00\x00\x02x":          VerdictMalformed,
		"\xfd\x03":                               VerdictMalformed,
		"\xfd\x02":                               VerdictVersion,
		string(EncodeBeacon(make([]byte, 1081))): VerdictOK,
		string(EncodeBeacon(make([]byte, 1082))): VerdictMalformed,
	} {
		if _, _, got := ParseDatagram([]byte(datagram)); got != want {
			t.Errorf("%.8q: got %d, want %d", datagram, got, want)
		}
	}
}

func TestRequestHeader(t *testing.T) {
	for header, want := range map[string]ErrorCode{
		"\xfc\x01\x10\x00\x00\x04\x00": 0,
		"\xfc\x01\x10\x00\x00\x04\x01": CodeTooLarge,
		"\xfc\x01\x77\xff\xff\xff\xff": CodeUnknownMethod,
		"\xfc\x02\x77\xff\xff\xff\xff": CodeUnsupportedVersion,
		"\xfd\x02\x77\xff\xff\xff\xff": CodeMalformed,
	} {
		if _, _, got := ParseRequestHeader([RequestHeaderSize]byte([]byte(header))); got != want {
			t.Errorf("%q: got %v, want %v", header, got, want)
		}
	}
}

func TestChallengeIsNeverLargerThanItsBeacon(t *testing.T) {
	for size := range MaxDatagram + 2 {
		b, ok := EncodeChallenge("c", [32]byte{}, size)
		_, payload, _ := ParseDatagram(b)
		_, err := DecodeChallenge(payload)
		if ok != (size >= 52 && size <= MaxDatagram) || ok && (len(b) != size || err != nil) {
			t.Errorf("size %d: %d bytes, %v", size, len(b), err)
		}
	}
}

func TestFitSummaryDropsMembers(t *testing.T) {
	s := Summary{FleetID: "c", State: StateEstablished, Total: 20}
	for i := range 20 {
		s.Members = append(s.Members, fmt.Sprintf("%064d", i))
	}
	for hostSize, want := range map[int]int{1: 10, 500: 7, 1017: 0, 1018: 0} {
		s.OwnEndpoint = strings.Repeat("h", hostSize) + ":1"
		raw, ok := FitSummary(&s)
		if got, _ := DecodeSummary(raw); len(got.Members) != want || ok != (hostSize <= 1017) {
			t.Errorf("host of %d bytes: %d members, %v", hostSize, len(got.Members), ok)
		}
	}
}

func TestErrorsAreShortenedAndEscaped(t *testing.T) {
	e, err := DecodeError(NewError(CodeBusy, "\x1b"+strings.Repeat("ü", 9999), "\xff\n").Append(nil))
	if err != nil || !ValidText(e.Error()) {
		t.Error(e, err)
	}
}

func TestLargestDissolveOrderFitsAnError(t *testing.T) {
	id := strings.Repeat("x", MaxID)
	order := MergeOrder{id, id, id, [32]byte{1}, strings.Repeat("h", MaxEndpoint-2) + ":1", id, [64]byte{2}}
	e, _ := DecodeError(NewMergedError(&order).Append(nil))
	if got, err := e.Order(); got != order {
		t.Error(got, err)
	}
}
