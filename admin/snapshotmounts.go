package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// SnapshotMounts names the clients that serve a snapshot, or a directory in it.
type SnapshotMounts struct {
	Count   int      `json:"count"`
	Clients []string `json:"clients"` // the first few
}

// MountedSnapshots is the list of a cluster's mounted snapshots.
type MountedSnapshots struct{ bySlot map[uint16]SnapshotMounts }

// Of returns the mounts of a snapshot.
func (m MountedSnapshots) Of(s *Snapshot) SnapshotMounts {
	mounts := m.bySlot[s.Root.SnapshotSlot()]
	return SnapshotMounts{mounts.Count, append([]string{}, mounts.Clients...)}
}

// MountedSnapshots returns the present mounts of snapshots. An older leader knows of none.
func (c *Client) MountedSnapshots(ctx context.Context) (MountedSnapshots, error) {
	var reply wirepb.UseReply
	err := explainOldServer(c.conn().CallLeader(ctx, wire.OpUse, &wirepb.Use{Action: wirepb.Use_MOUNTS}, &reply))
	if errors.Is(err, cfs.Unsupported) {
		err = nil
	}
	all := MountedSnapshots{map[uint16]SnapshotMounts{}}
	for _, m := range reply.Mounts {
		mounts := SnapshotMounts{Count: int(m.Count)}
		for _, name := range m.Clients {
			mounts.Clients = append(mounts.Clients, string(name))
		}
		all.bySlot[uint16(m.Slot)] = mounts
	}
	return all, err
}

// checkOverdueSnapshots warns of the snapshots that their schedules keep only because of a mount.
func (h *Health) checkOverdueSnapshots(v *survey) {
	listed := v.Reply.GetOverdueSnapshots()
	for _, s := range listed {
		until := time.Unix(0, s.UntilNs).UTC().Format(time.RFC3339)
		r := h.report(healthcheck.SnapshotOverdue, "snapshot %q of %q is overdue, and stays until %s for %s, such as %q",
			s.Name, s.Path, until, units.Count(int(s.Mounts), "mount"), s.Client)
		r.Path, r.Summary = string(s.Path), fmt.Sprintf("a snapshot of %q is overdue, because it is mounted", s.Path)
	}
	if total := int(v.Reply.GetOverdueSnapshotCount()); total > len(listed) {
		h.report(healthcheck.SnapshotOverdue, "%d snapshots are overdue, and only the first %d are shown", total, len(listed))
	}
}
