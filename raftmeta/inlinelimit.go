package raftmeta

import (
	"context"
	"math/bits"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// inlineDiskShare is the part of the smallest metadata disk that inline data may take.
const inlineDiskShare = 16

// adjustInlineLimit makes the limit on inline data follow the configuration, or else the voters'
// metadata disks.
func (ls *leaderState) adjustInlineLimit(ctx context.Context, usedBytes uint64) error {
	if ls.host.Map().Level < cfs.LevelScale {
		return nil
	}
	current, err := control.Read(ls.host, fsm.ReadInlineLimit)
	limit := max(ls.cfg.MaxInlineBytes, fsm.MaxInlineBytes)
	if ls.cfg.MaxInlineBytes == 0 {
		limit = nextInlineLimit(current, usedBytes, ls.topology.SmallestDisk())
	}
	if err != nil || limit == current {
		return err
	}
	ls.cfg.Logger.Info("changing the limit on inline data", "bytes", limit, "used_bytes", usedBytes)
	return control.Commit(ctx, ls.host, cfs.Op{Kind: cfs.OpSetInlineLimit, Index: limit})
}

// nextInlineLimit returns the limit for a disk. It is a power of two, because some file systems
// report a size that varies. It rises only when a quarter is used, before restriping begins to move
// inline data at half.
func nextInlineLimit(current, usedBytes, diskBytes uint64) uint64 {
	limit := uint64(1) << (bits.Len64(max(diskBytes/inlineDiskShare, fsm.MaxInlineBytes)) - 1)
	if diskBytes == 0 || limit > current && usedBytes < current/4 {
		return current
	}
	return limit
}
