package agent

// This file gives the stored configuration to "pacectl values".

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/wire"
)

// valuesWait is how long a request waits for a new configuration. A watcher checks its copy after each such wait.
const valuesWait = 10 * time.Second

// fixedNames are the files of a configuration outside the folders policies and files.
var fixedNames = []string{settingsFile, "server_claims.json", certificateFile, caFile, keyFile}

// Values returns the stored configuration, if it is intact and from this machine's fleet.
func (a *Agent) Values(ctx context.Context, request api.ValuesRequest) (api.StoredAnswer, error) {
	a.mu.Lock()
	installed := a.installed // Take it before reading, so that no change is missed.
	a.mu.Unlock()

	answer, err := a.readValues(ctx, request.All)
	if err != nil || request.Unless == nil || *request.Unless != answer.Digest {
		return answer, err
	}
	select {
	case <-installed:
		return a.readValues(ctx, request.All)
	case <-time.After(valuesWait):
		return answer, nil
	case <-ctx.Done():
		return api.StoredAnswer{}, ctx.Err()
	}
}

func (a *Agent) readValues(ctx context.Context, all bool) (api.StoredAnswer, error) {
	unlock, err := a.LockFiles(ctx)
	if err != nil {
		return api.StoredAnswer{}, err
	}
	defer unlock()

	var files []file
	stored, err := a.store.verify(currentDir)
	if err == nil {
		files, err = a.store.load(currentDir, stored)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return api.StoredAnswer{Missing: "its fleet has sent none yet"}, nil
	case err != nil:
		return api.StoredAnswer{Missing: "the stored ones are damaged: " + wire.Printable(err.Error())}, nil
	case stored.FleetID != a.node.View().FleetID():
		return api.StoredAnswer{Missing: "the stored ones are from another fleet"}, nil
	}

	answer := api.StoredAnswer{Digest: stored.Digest, Files: map[string][]byte{}}
	for _, f := range files {
		if all || f.path == settingsFile {
			answer.Files[f.path] = []byte(f.text)
		}
	}
	return answer, nil
}

// CheckValues fails unless an honest node could have answered a request with these files. It returns their settings.
// Root calls it before it uses them, because the node's account may be hacked.
func CheckValues(files map[string][]byte, all bool) (settings map[string]string, _ error) {
	if most := len(fixedNames) + 2*maxPolicies + maxFiles; len(files) > most {
		return nil, fmt.Errorf("there are %d files; the limit is %d", len(files), most)
	}
	var listed []file
	for name := range files {
		isKnown := slices.Contains(fixedNames, name) ||
			strings.HasPrefix(name, "policies/") || strings.HasPrefix(name, "files/")
		isAskedFor := name == settingsFile || (all && isKnown)
		if !isAskedFor || checkPath(strings.TrimPrefix(name, "files/"), runtime.GOOS) != nil {
			return nil, fmt.Errorf("the name %.128q is not allowed", name)
		}
		listed = append(listed, file{path: name})
	}
	if err := checkClashes(listed, runtime.GOOS); err != nil {
		return nil, err
	}

	certificate, key := string(files[certificateFile]), string(files[keyFile])
	if (certificate != "" || key != "") && !isPair(certificate, key) {
		return nil, errors.New("the key does not match the certificate")
	}
	if json.Unmarshal(files[settingsFile], &settings) != nil || settings == nil { // The error could quote a value.
		return nil, errors.New(settingsFile + " is missing or invalid")
	}
	return settings, nil
}
