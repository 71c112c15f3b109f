package signed

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/format/selector"
	"pace-node/internal/format/terms"
)

// Labels choose what a bundle does on a machine. So an operator signs each change.
// On each machine, the executor verifies the signature.

// LabelsNamespace is for a LabelChange.
const LabelsNamespace Namespace = "pace-labels"

// LabelChange is what "pacectl label" signs. It holds what the operator has typed, and the ids of the machines.
// It never holds the resulting labels, because only a voter could supply those, and that voter may be hacked.
type LabelChange struct {
	Fleet  string `json:"fleet"`
	Serial int64  `json:"serial"` // a timestamp that orders the changes; see NextSerial
	terms.LabelEdit

	// Selector has the words with which the operator selected the machines. A voter turns those words into ids, and a
	// hacked voter could add other ids. So each machine also checks that the words select it.
	Selector []string `json:"selector"`

	Signer string `json:"-"` // the key's fingerprint; set by ReadLabelChange
}

// Sign returns the signed document.
func (c LabelChange) Sign(key ssh.Signer) (string, error) {
	document, err := SignDocument(LabelsNamespace, c, key)
	return string(document), err
}

// ReadLabelChange verifies the signature of a document. The caller must decide whether it trusts the signer.
func ReadLabelChange(document string) (c LabelChange, err error) {
	if len(document) > terms.MaxSignedLabels {
		return LabelChange{}, errors.New("a label change is too large")
	}
	if c.Signer, err = VerifyDocument(LabelsNamespace, []byte(document), &c); err != nil {
		return LabelChange{}, fmt.Errorf("a label change is damaged or forged: %w", err)
	}
	return c, nil
}

// LabeledMachine is what a machine knows about itself.
type LabeledMachine struct {
	Fleet, ID, Name string
	Labels          map[string]string
}

// Authorize returns an error unless one of keys has signed the change for this machine.
// A limited key, which signs only pushes and runs for machines with certain labels, may never change labels.
func (c LabelChange) Authorize(keys []Key, m LabeledMachine) error {
	switch {
	case IndexKey(keys, c.Signer) < 0:
		return fmt.Errorf("a label change is signed with %s, which this machine does not trust", c.Signer)
	case len(LimitOf(keys, c.Signer)) > 0:
		return fmt.Errorf("a label change is signed with %s, which is a limited key", c.Signer)
	case c.Fleet != m.Fleet:
		return errors.New("a label change is signed for another fleet")
	case !slices.Contains(c.Machines, m.ID):
		return errors.New("a label change is signed for other machines")
	case !c.selects(m):
		return fmt.Errorf("a label change is signed for %.100q, which does not select this machine",
			strings.Join(c.Selector, " "))
	}
	return nil
}

// selects reports whether the change's selector can have selected this machine.
// Either one word names the machine, or the machine passes the selector's filters, such as env=prod.
func (c LabelChange) selects(m LabeledMachine) bool {
	words := slices.Clone(c.Selector)
	for i, word := range words {
		switch kind := selector.KindOf(word); {
		case kind == selector.Name && selector.RefersTo(word, m.ID, m.Name):
			return true
		case kind == selector.State:
			// A machine cannot check a state such as "online". So use the word "all", which every machine passes.
			words[i] = selector.AllWord
		}
	}

	// Matches does not know machines' names, which is why the loop above has checked them.
	return selector.Matches(words, selector.Machine{ID: m.ID, Labels: m.Labels})
}
