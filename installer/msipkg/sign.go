package msipkg

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Signer signs programs and packages by osslsigncode. The zero Signer leaves everything unsigned.
type Signer struct {
	Certificate string // path of a PEM chain or a PKCS#7 file
	Key         string // path of a PEM file
	Timestamp   string // URL of an RFC 3161 service; without it, the signature expires with the certificate
}

// Sign returns the signed file. Windows shows the description to the user.
func (s Signer) Sign(data []byte, description string, when time.Time) ([]byte, error) {
	if s.Certificate == "" {
		return data, nil
	}
	dir, err := os.MkdirTemp("", "msipkg-sign-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	from, to := filepath.Join(dir, "unsigned"), filepath.Join(dir, "signed")
	if err := os.WriteFile(from, data, 0o600); err != nil {
		return nil, err
	}
	args := []string{"sign", "-certs", s.Certificate, "-key", s.Key, "-h", "sha256", "-n", description, "-in", from,
		"-out", to}
	if s.Timestamp != "" {
		args = append(args, "-ts", s.Timestamp)
	} else {
		args = append(args, "-time", strconv.FormatInt(when.Unix(), 10)) // for reproducible output
	}
	cmd := exec.Command("osslsigncode", args...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("%w: osslsigncode is not installed: apt-get install osslsigncode", ErrTool)
	} else if err != nil {
		return nil, fmt.Errorf("%w: osslsigncode: %w: %s", ErrTool, err, strings.TrimSpace(out.String()))
	}
	return os.ReadFile(to)
}
