package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// PendingRebuild describes devices of one node that are down, and whose rebuild has not started.
type PendingRebuild struct {
	Node    cfs.NodeID `json:"node"`
	Devices []string   `json:"devices"`
	// StartsInSeconds is nil if it is unknown. A new leader starts the wait again.
	StartsInSeconds *uint64 `json:"starts_in_seconds"`
	Text            string  `json:"text"`
}

func (v *survey) pendingRebuilds() []PendingRebuild {
	list := []PendingRebuild{}
	for _, d := range sortedDevices(v.Map) {
		if d.State != cfs.StateDown || d.Draining {
			continue
		}
		r := PendingRebuild{Node: d.ID.Node(), Text: "starts at an unknown time"}
		if !v.FromLeader {
			r.Text = "cannot start without a leader"
		} else if i := slices.IndexFunc(v.Reply.Outages, func(o *wirepb.Outage) bool { return o.Device == uint32(d.ID) }); i >= 0 {
			o := v.Reply.Outages[i]
			r.StartsInSeconds = new(o.OutInSeconds)
			r.Text = fmt.Sprintf("starts in %v (down for at least %v)", units.FormatDuration(time.Duration(o.OutInSeconds)*time.Second), units.FormatDuration(time.Duration(o.DownSeconds)*time.Second))
		}
		if n := len(list); n == 0 || list[n-1].Node != r.Node || list[n-1].Text != r.Text {
			list = append(list, r)
		}
		last := &list[len(list)-1]
		last.Devices = append(last.Devices, d.ID.String())
	}
	for i, r := range list {
		list[i].Text = fmt.Sprintf("the rebuild of %s %s", strings.Join(r.Devices, ", "), r.Text)
	}
	return list
}
