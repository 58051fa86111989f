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

// holdInterval is the pause between two searches for new mounts.
const holdInterval = time.Second

// holdMounts holds the connection of each ClaudeFS mount in dir until ctx ends.
func holdMounts(ctx context.Context, dir string, log *slog.Logger) {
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
	for _, keeper := range held {
		keeper.Close()
	}
}
