package doctor

import (
	"context"

	"pace-node/internal/api"
	"pace-node/internal/util/async"
)

// missingFile says why a report lacks some of the nodeFiles.
const missingFile = "missing.txt"

// nodeFile is a file of a report that only a running node can supply.
type nodeFile struct {
	name   string
	fetch  fetcher
	binary bool // see section
}

type fetcher func(ctx context.Context, node api.Caller) (content string, _ error)

var nodeFiles = []nodeFile{
	{name: "status.json", fetch: fetchStatus},
	{name: "metrics.txt", fetch: fetchMetrics},
	{name: "goroutines.txt", fetch: fetchProfile(api.GoroutineProfile)},
	{name: "heap.pprof", fetch: fetchProfile(api.HeapProfile), binary: true},
	{name: "cpu.pprof", fetch: fetchProfile(api.CPUProfile), binary: true},
}

// askNode fetches the nodeFiles, and names those that it did not get.
// It requests all at once, so that a part of the node that hangs does not use up the time of the others.
func askNode(ctx context.Context, node api.Caller) (sections []section, missing []string) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()

	sections = make([]section, len(nodeFiles))
	async.Parallel(nodeFiles, len(nodeFiles), func(i int, file nodeFile) {
		content, err := file.fetch(ctx, node)
		if err != nil {
			sections[i] = section{file: missingFile, text: file.name + ": " + err.Error() + "\n"}
			return
		}
		sections[i] = section{file: file.name, text: content, binary: file.binary}
	})

	for i, file := range nodeFiles {
		if sections[i].file == missingFile {
			missing = append(missing, file.name)
		}
	}
	return sections, missing
}

// fetchStatus returns the status that every member may read. Unlike "pacectl status", it has no output of scripts.
func fetchStatus(ctx context.Context, node api.Caller) (string, error) {
	status, err := api.GetOverview.Call(ctx, node, api.None{})
	if err != nil {
		return "", err
	}
	return indented(&status), nil
}

func fetchMetrics(ctx context.Context, node api.Caller) (string, error) {
	file, err := api.GetMetrics.Call(ctx, node, api.None{})
	return string(file.Content), err
}

func fetchProfile(profile api.Profile) fetcher {
	return func(ctx context.Context, node api.Caller) (string, error) {
		file, err := api.GetProfile.Call(ctx, node, api.ProfileRequest{Profile: profile})
		return string(file.Content), err
	}
}
