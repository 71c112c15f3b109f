package local

// "pacectl restore --to" sends a backup through ssh to the machine that becomes the new voter.
// The input there is one line of JSON, an importHeader. The backup follows it, without encryption.

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/statedir"
)

// Import is what the workstation decides about the new voter.
type Import struct {
	// Seed becomes the machine key. So the workstation knows which key to confirm, and need not believe any answer.
	Seed [32]byte `json:"seed"`
	// At is the time of the restore. It comes from the clock that will date the confirmation, which must be later.
	At time.Time `json:"at"`
	// Signer is the operator's public key, as in authorized_keys. The new voter trusts no other.
	Signer string `json:"signer"`
	// SignerList is the id of the workstation's version of the signer list, or "". The backup's may be older.
	SignerList string `json:"signer_list"`
}

type importHeader struct {
	Import
	DiskSize int64 `json:"disk_size"` // what the restore writes
}

// Key returns the new voter's machine key.
func (i Import) Key() identity.PublicKey { return identity.NewPrivateKey(i.Seed).Public() }

// Encode returns the input for ImportBackup, and its size.
func (i Import) Encode(backup *CheckedBackup) (input io.Reader, size int64, err error) {
	header, err := json.Marshal(importHeader{Import: i, DiskSize: backup.diskSize})
	header = append(header, '\n')
	return io.MultiReader(bytes.NewReader(header), backup.stream()), int64(len(header)) + backup.plain.Size(), err
}

// ImportBackup makes this machine the only voter of the backup's fleet. It changes nothing if input ends early.
func (m *Machine) ImportBackup(ctx context.Context, input io.Reader) error {
	stream := bufio.NewReader(input)
	var header importHeader
	line, err := stream.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &header)
	}
	if err != nil {
		return fmt.Errorf("cannot read the backup from the workstation: %w", err)
	}
	signer, err := signed.ParseKey([]byte(header.Signer))
	if err != nil {
		return err
	}

	_, err = m.install(ctx, installation{
		stream:   stream,
		diskSize: header.DiskSize,
		start:    statedir.FirstStart{Entropy: func(seed []byte) { copy(seed, header.Seed[:]) }, Now: header.At},
		setKeys: func(home trust.Home, fleetID string) error {
			if err := home.TrustOnly(ctx, fleetID, signer); err != nil {
				return err
			}
			return home.ExpectSigners(fleetID, header.SignerList)
		},
	})
	return err
}
