package journal

import (
	"io"

	"pace-node/internal/format/clip"
	"pace-node/internal/util/redact"
)

// Recorder takes what one script prints. It writes the log, and keeps the end for the attempt's status.
type Recorder struct {
	// The Redactor removes private keys, and then masker hides the values of secrets. In the other order, masker could
	// hide a key's first line, and the Redactor would not recognize the rest.
	redact.Redactor
	masker  *redact.Masker
	Section *SectionWriter // What is written here directly is neither masked, nor a part of End.
	end     endWriter
}

// NewRecorder returns a Recorder that hides these secrets.
func NewRecorder(section *SectionWriter, secrets redact.Masks) *Recorder {
	r := &Recorder{Section: section}
	r.masker = redact.NewMasker(io.MultiWriter(section, &r.end), secrets)
	r.To = r.masker
	return r
}

// Flush ends the output.
func (r *Recorder) Flush() {
	r.Redactor.Flush()
	r.masker.Flush()
}

// End returns the last clip.MaxOutput bytes. Call Flush first.
func (r *Recorder) End() string { return string(r.end.data) }

// EndWith appends output to the log, and makes it the only text that End returns.
// That way, the result of the facts script is its standard output alone.
func (r *Recorder) EndWith(output []byte) {
	r.Flush()
	r.end = endWriter{}
	_, _ = r.Write(output)
}

// endWriter keeps the last clip.MaxOutput bytes.
type endWriter struct{ data []byte }

func (w *endWriter) Write(p []byte) (int, error) {
	w.data = append(w.data, p[max(len(p)-clip.MaxOutput, 0):]...)
	w.data = w.data[max(len(w.data)-clip.MaxOutput, 0):]
	return len(p), nil
}
