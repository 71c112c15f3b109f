package ledger

// This file keeps a secret of one fleet from coming back in another. The first fleet's file stays on the machine, so it
// becomes an original when the next fleet lists its path. Its digest identifies it, or after an edit a Trace.
//
// Whoever has the digest of a file can test guesses of its password. So these digests must stay in the ledger.

import (
	"maps"
	"slices"
)

// ForFleet returns the ledger with which the machine starts in another fleet.
func (l Ledger) ForFleet(fleet string) Ledger {
	former := slices.Concat(l.FormerSecrets, l.KeptSecrets)
	traces := maps.Clone(l.FormerTraces)
	for path, kept := range l.KeptTraces {
		traces = traces.with(path, kept)
	}
	for path, r := range l.Records {
		former = r.addSecretsTo(former)
		traces = traces.with(path, r.traces())
	}
	return Ledger{Fleet: fleet, Records: map[string]Record{}, FormerSecrets: former, FormerTraces: traces}
}

// addSecretsTo returns digests with those of the files with a secret that the path may hold.
func (r Record) addSecretsTo(digests []string) []string {
	add := func(v Version) {
		if v.Secret && v.Size > 0 && !slices.Contains(digests, v.SHA256) {
			digests = append(digests, v.SHA256)
		}
	}

	for _, placement := range r.Placements() {
		add(Version{Content: placement.Content, Secret: placement.Terms.Secret})
	}
	if r.Original.Copy != nil {
		add(r.Original.Copy.Version)
	}
	return digests
}

func (p Pass) isFormerSecret(content Content) bool {
	return content.Kind == File && slices.Contains(p.FormerSecrets, content.SHA256)
}
