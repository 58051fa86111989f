package admin

import (
	"time"

	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/units"
)

// refusalShownFor is how long the health warns of a refused write.
const refusalShownFor = 10 * time.Minute

// isFull reports whether the cluster's space is exhausted. The leader decides that, because it
// refuses the writers.
func (v *survey) isFull() bool {
	if w := v.Reply.GetWriteSpace(); w != nil {
		return w.Full
	}
	// Followers and older leaders send no verdict. The free space of statfs includes what record
	// headers take, which writers cannot reserve.
	devices := sumDevices(v)
	total, free := v.Reply.Statfs.GetTotalBytes(), v.Reply.Statfs.GetFreeBytes()
	taken := uint64(float64(total) * float64(devices.headers()) / float64(max(devices.capacity, 1)))
	return total > 0 && layout.Exhausted(free-min(free, taken), total)
}

// checkRefusal explains a recent ENOSPC whose cause is over, or affects only large writes.
func (h *Health) checkRefusal(v *survey) {
	r := v.Reply.GetWriteSpace().GetRefusal()
	age := time.Duration(r.GetAgeMs()) * time.Millisecond
	if r == nil || age > refusalShownFor || h.fails(healthcheck.ClusterFull) || h.fails(healthcheck.MetadataFull) {
		return
	}
	cause := "the devices had too little room for it"
	if r.Metadata {
		cause = "the metadata disks were full"
	}
	h.report(healthcheck.WriteRefused, "a write failed with ENOSPC %v ago, because %s", units.FormatDuration(age.Round(time.Second)), cause)
}
