package main

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cmd/cfs/internal/mountd"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/wire"
)

const (
	// retryPause separates the attempts of a mount with --bg.
	retryPause = time.Second
	// retryLogEvery limits how often such a mount logs that it is still waiting.
	retryLogEvery = time.Minute
)

// serveWithRetries implements --bg. It repeats run, which calls ready once it has mounted, while
// the cluster is unreachable.
func (f *mountFlags) serveWithRetries(ctx context.Context, point string, log *slog.Logger, rep *reporter, run func(ready func()) error) error {
	// Otherwise each "mount -a" during an outage would add a daemon, and all would mount at its end.
	release, err := mountd.Reserve(point)
	if err != nil {
		return err
	}
	defer release()
	var logged time.Time
	for {
		mounted := false
		err := f.identify(ctx, log)
		if err == nil {
			err = run(func() {
				mounted = true
				release()
			})
		}
		if mounted || !wire.Transient(err) || ctx.Err() != nil {
			return err
		}
		rep.tellWaiting(err)
		if time.Since(logged) >= retryLogEvery {
			log.Warn("waiting for the cluster", "mountpoint", point, "err", err)
			logged = time.Now()
		}
		if ctxtime.Sleep(ctx, retryPause) != nil {
			return err
		}
	}
}

// automounted reports whether an automounter manages a mount point.
func automounted(point string) bool {
	if parent, err := filepath.EvalSymlinks(filepath.Dir(point)); err == nil {
		point = filepath.Join(parent, filepath.Base(point))
	}
	m, _, found, err := mountinfo.Containing(point)
	return err == nil && found && m.Type == "autofs"
}
