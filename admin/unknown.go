package admin

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// Unknown marks the parts of a [Status] that could not be determined. Their fields are zero, empty
// or incomplete, and must not be shown as facts.
type Unknown struct {
	// Metadata is set if the server that responded has no readable replica. It covers Space but for
	// the devices' figures, Sessions, Backups, the log, and the data in Groups and in Health.
	Metadata    bool `json:"metadata"`
	RawUsed     bool `json:"raw_used"`
	RawOccupied bool `json:"raw_occupied"`
	Gateways    bool `json:"gateways"`
	Replication bool `json:"replication"`
	Quotas      bool `json:"quotas"` // Health has no warnings about them
}

func (v *survey) unknown(devices []Device) Unknown {
	some := func(lacks func(*Device) bool) bool {
		return slices.ContainsFunc(devices, func(d Device) bool { return d.State != cfs.StateOut.String() && lacks(&d) })
	}
	return Unknown{
		Metadata:    v.Reply.Statfs == nil,
		RawUsed:     some(func(d *Device) bool { return d.UsedUnknown }),
		RawOccupied: some(func(d *Device) bool { return d.Report == nil || d.Report.Unopened }),
		Gateways:    !v.FromLeader,
		Replication: v.Map.Settings.Replicated && v.replication == nil,
		Quotas:      v.Map.Volumes.Quotas && (!v.FromLeader || v.volumesErr != nil),
	}
}
