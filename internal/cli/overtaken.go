package cli

// The upload of large files can take hours, and delays no other push. So other pushes may overtake it.
//
// Say a video for env=kiosk is on its way, and a colleague pushes a hotfix.
//   - If the hotfix is for a kiosk, the video's push would undo it, and the operator has never confirmed that. So the
//     push ends, and changes nothing. Pushing again shows the usual questions, and finds the video on the voters.
//   - If the hotfix is for other machines, the push goes on. The leader accepts only a serial above the hotfix's, so
//     the workstation signs the same files, selector and limits again with a new serial.
//
// A hacked leader could hide a hotfix, and so have the video signed later than it. It can do the same to a push that
// the operator types at that moment. It gets nothing else signed, and at most maxSignatures signatures.

import (
	"slices"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/slicesx"
)

// maxSignatures is how often one command signs its bundle at most.
const maxSignatures = 5

const pushAgainHint = "To see what has changed, run: pacectl history. " +
	"Take that change into your folder, and push again. " +
	"The voters keep the large files for a day, so that sends nothing twice."

// signedPush is a confirmed push during its upload.
type signedPush struct {
	session  *session.Session
	proposal proposal
	key      ssh.Signer
	// reviewed is the number of the fleet's newest push when the operator confirmed this one, or 0.
	reviewed int

	archive    []byte // after the first signature, a part of file
	header     signed.Header
	file       []byte
	signatures int
}

// sign signs the archive with a serial that is above those in f.
func (p *signedPush) sign(f *session.Fleet) (err error) {
	// The serial is a signed timestamp. Machines refuse a bundle with a lower serial than they have seen.
	if p.header.Serial, err = signing.NextSerial(p.session, f, p.key.PublicKey()); err != nil {
		return err
	}
	if p.file, err = signed.Sign(p.archive, p.header, p.key); err != nil {
		return err
	}
	p.archive = p.file[len(p.file)-len(p.archive):] // Keep only one copy in memory.
	p.signatures++
	return nil
}

// renew looks at the pushes that have overtaken this one, and returns the bundle file to go on with.
// It implements upload.Push.Renew.
func (p *signedPush) renew() ([]byte, error) {
	s := p.session
	f, err := s.Fleet()
	if err != nil {
		return nil, err
	}
	newer := slicesx.Filter(f.Pushes(), func(push api.Pushed) bool { return push.Number > p.reviewed })
	if len(newer) == 0 {
		return p.file, nil
	}

	current, err := proposePush(s, p.proposal.archive, p.proposal.only)
	if err != nil {
		return nil, err
	}
	for _, push := range newer {
		if replaced := current.replaces(push); replaced > 0 {
			return nil, ui.Refusal("overtaken", pushAgainHint,
				"nothing was changed, because %s was pushed to %s of this push during the upload",
				describePush(push), ui.Count(replaced, "machine"))
		}
	}

	at := slices.IndexFunc(newer, p.isOutdatedBy)
	if at < 0 {
		return p.file, nil
	}
	if p.signatures >= maxSignatures {
		return nil, ui.Refusal("overtaken", pushAgainHint,
			"nothing was changed, because other pushes have overtaken this one %d times", maxSignatures)
	}
	if err := signing.CheckClocks(s, f); err != nil {
		return nil, err
	}
	s.UI.Progress("signing the bundle again, because #%d was pushed to other machines meanwhile", newer[at].Number)
	err = p.sign(f)
	return p.file, err
}

// isOutdatedBy reports whether the leader refuses the present signature because of another push.
// The serials of a limited key bind only that key; see fleet.Rollout.NewestBinding.
func (p *signedPush) isOutdatedBy(other api.Pushed) bool {
	binds := !other.Limited || other.Signer == ssh.FingerprintSHA256(p.key.PublicKey())
	return binds && other.At >= p.header.Serial
}

// newestNumber returns the number of the fleet's newest push, or 0 if there is none.
func newestNumber(f *session.Fleet) int {
	if pushes := f.Pushes(); len(pushes) > 0 {
		return pushes[0].Number
	}
	return 0
}
