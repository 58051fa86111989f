package driver

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

const (
	// holdInterval is the pause between two searches for new mounts.
	holdInterval = time.Second
	// settleTime is how long a daemon must outlast the plugin's stop to count as staying.
	settleTime = 2 * time.Second
)

// holdMounts holds the connection of each ClaudeFS mount in dir until ctx ends, and for at most
// linger after that.
func holdMounts(ctx context.Context, dir string, linger time.Duration, log *slog.Logger) {
	held := map[string]*mountkeep.Keeper{} // by device number
	for ctx.Err() == nil {
		for dev, keeper := range held {
			if !keeper.Connected() {
				keeper.Close()
				delete(held, dev)
			}
		}
		mounts, err := mountinfo.Read()
		if err != nil {
			log.Warn("cannot read the mount table", "err", err)
		}
		for _, m := range mounts {
			if !m.IsClaudeFS() || filepath.Dir(m.Point) != dir || held[m.Dev] != nil {
				continue
			}
			if keeper, err := mountkeep.Hold(m.Dev); err == nil {
				held[m.Dev] = keeper
				log.Info("holding the mount's connection", "mountpoint", m.Point)
			} else if mountkeep.Served(m.Dev) {
				log.Warn("cannot hold the mount's connection", "mountpoint", m.Point, "err", err)
			}
		}
		_ = ctxtime.Sleep(ctx, holdInterval) // The loop checks ctx.
	}
	awaitDaemons(held, linger)
	for _, keeper := range held {
		keeper.Close()
	}
}

// awaitDaemons waits until all mounts have had a daemon for settleTime. If both pods of a node are
// deleted at once, only the plugin holds the connections until the next mounts pod runs.
func awaitDaemons(held map[string]*mountkeep.Keeper, limit time.Duration) {
	start := time.Now()
	for orphaned := start; time.Since(orphaned) < settleTime && time.Since(start) < limit; {
		time.Sleep(settleTime / 10)
		for dev, keeper := range held {
			if keeper.Connected() && !mountkeep.Served(dev) {
				orphaned = time.Now()
			}
		}
	}
}
