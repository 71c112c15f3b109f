package netsim

import (
	"io"

	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
)

// ReadRequest reads a request on behalf of a fake node.
func ReadRequest(stream io.Reader) (wire.MethodInfo, []byte, *wire.Error) {
	var header [wire.RequestHeaderSize]byte
	io.ReadFull(stream, header[:]) // A missing header is reported as malformed.
	method, length, code := wire.ParseRequestHeader(header)
	if code != 0 {
		return method, nil, wire.NewError(code, "", "")
	}
	payload, err := transport.ReadBody(stream, int(length))
	if err != nil {
		return method, nil, wire.NewError(wire.CodeMalformed, err.Error(), "")
	}
	return method, payload, nil
}

// WriteReply sends an answer or a push on behalf of a fake node.
func WriteReply(stream io.Writer, status wire.Status, payload []byte) error {
	_, err := stream.Write(wire.AppendReply(nil, status, payload))
	return err
}

// WriteError sends an error on behalf of a fake node.
func WriteError(stream io.Writer, e *wire.Error) error {
	return WriteReply(stream, wire.StatusError, e.Append(nil))
}
