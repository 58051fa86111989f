package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/units"
)

// maxLossRequests bounds what one status spends on finding out whether a live file is lost.
const maxLossRequests = 256

// lossLevel says what the lost stripes of a cluster belong to.
type lossLevel uint8

const (
	lostNothing lossLevel = iota
	lostCopies            // only snapshots and metadata backups
	lostFiles
)

// dataLoss describes a cluster's lost stripes.
type dataLoss struct {
	level  lossLevel
	groups []lossyGroup // by ID
}

// findLoss stops at the first lost stripe of a live file. If it cannot examine all stripes, it
// assumes that there is one.
func (c *Client) findLoss(ctx context.Context, v *survey) dataLoss {
	loss := dataLoss{groups: sortedBy(lossyGroups(v.State, v.servers), func(g lossyGroup) cfs.PGID { return g.ID })}
	search := &lossSearch{conn: c.conn(), state: v.State, budget: maxLossRequests}
	for i := 0; i < len(loss.groups) && loss.level != lostFiles; i++ {
		if !v.FromLeader || search.each(ctx, &loss.groups[i], func(s *cfs.StripeInfo) bool {
			if loss.level = lostCopies; s.Refs > s.Saved {
				loss.level = lostFiles
			}
			return loss.level != lostFiles
		}) != nil {
			loss.level = lostFiles
		}
	}
	return loss
}

// includes reports whether checkLoss accounts for a group.
func (l *dataLoss) includes(id cfs.PGID) bool {
	_, found := slices.BinarySearchFunc(l.groups, id, func(g lossyGroup, id cfs.PGID) int { return cmp.Compare(g.ID, id) })
	return found && l.level != lostNothing
}

// blocks reports whether lost stripes may keep the job of a device from ending.
func (l *dataLoss) blocks(id cfs.DeviceID) bool {
	return l.level != lostNothing && slices.ContainsFunc(l.groups, func(g lossyGroup) bool { return g.holds(id) })
}

// checkLoss reports lost data. The sizes are those of whole groups, so they are upper bounds.
func (h *Health) checkLoss(v *survey) {
	var bytes uint64
	cause := "too many devices have failed or are out"
	for _, g := range v.loss.groups {
		if !g.lacksSlots() {
			cause = "too many shards are damaged, or on devices that have failed or are out"
		}
		bytes += dataBytes(g.PG, v.Usage[g.ID])
	}
	switch groups := len(v.loss.groups); v.loss.level {
	case lostFiles:
		h.LostGroups, h.LostBytes = groups, bytes
		h.UnreadableGroups, h.UnreadableBytes = groups, bytes
		h.report(healthcheck.DataLost, "up to %s of data in %s is lost and cannot be read: %s",
			units.Format(bytes), units.Count(groups, "group"), cause)
	case lostCopies:
		h.report(healthcheck.SnapshotDataLost, "snapshots or metadata backups refer to lost data in %s; no live file does", units.Count(groups, "group"))
	}
}
