package backend

import (
	"bytes"
	"context"
	"io"
	"runtime"
	"runtime/pprof"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/util/async"
)

// cpuProfileTime gives 200 samples of a busy processor, which is enough to find a loop that spins.
const cpuProfileTime = 2 * time.Second

// GetMetrics returns the text of /metrics. It also works without --admin-listen.
func (b *Backend) GetMetrics(context.Context, api.Sender, api.None) (api.DebugFile, error) {
	var text bytes.Buffer
	err := b.Env.Metrics.WriteText(&text)
	return api.DebugFile{Content: text.Bytes()}, err
}

// GetProfile returns a profile of this process. It uses no component, so it still works if one of them hangs.
func (*Backend) GetProfile(ctx context.Context, _ api.Sender, r api.ProfileRequest) (api.DebugFile, error) {
	var profile bytes.Buffer
	err := writeProfile(ctx, &profile, r.Profile)
	return api.DebugFile{Content: profile.Bytes()}, err
}

func writeProfile(ctx context.Context, w io.Writer, profile api.Profile) error {
	switch profile {
	case api.GoroutineProfile:
		const withoutArguments = 1 // The format 2 prints each call's arguments, which may be bytes of a key.
		return pprof.Lookup("goroutine").WriteTo(w, withoutArguments)

	case api.HeapProfile:
		runtime.GC() // The profile describes the heap as of the latest collection.
		return pprof.WriteHeapProfile(w)

	case api.CPUProfile:
		if err := pprof.StartCPUProfile(w); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
		async.Sleep(ctx, cpuProfileTime)
		return ctx.Err()
	}
	return api.Unsupported(string(profile))
}
