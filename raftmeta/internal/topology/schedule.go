package topology

import (
	"reflect"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// pausePerGroup is the time between two planning rounds, for each group of the map, unless a change
// is urgent. That bounds the share of the leader's time that planning takes in a large cluster.
const pausePerGroup = 500 * time.Microsecond

// planInputs is what a planning round depends on.
type planInputs struct {
	m           *cfs.Map
	unreachable [][]cfs.NodeID
	reports     uint64 // Service.reports
	applied     uint64 // the log index, from before usage was read
	usage       []cfs.GroupUsage
}

// sameTopology reports whether the inputs are equal, apart from the usage of the groups.
func (in *planInputs) sameTopology(o *planInputs) bool {
	return in.m.Version == o.m.Version && in.reports == o.reports && slices.EqualFunc(in.unreachable, o.unreachable, slices.Equal)
}

// planSchedule decides when the leader plans. The zero value plans at once.
type planSchedule struct {
	last     planInputs // of the last round
	checked  time.Time
	complete bool // the last round left nothing to do for its inputs
}

// due reports whether the inputs should be collected now.
func (p *planSchedule) due(m *cfs.Map) bool {
	return p.last.m == nil || time.Since(p.checked) >= time.Duration(len(m.Groups))*pausePerGroup ||
		m.Version != p.last.m.Version && urgent(p.last.m, m)
}

// urgent reports whether two maps differ in a way that must be planned for at once. A completed
// backfill is not urgent: a large rebuild has thousands, and each round reads the whole map.
func urgent(old, m *cfs.Map) bool {
	sameDevice := func(a, b cfs.Device) bool {
		a.FeedPos = b.FeedPos
		return a == b
	}
	sameJob := func(a, b cfs.Job) bool {
		a.DoneBytes, a.TotalBytes = b.DoneBytes, b.TotalBytes
		return a == b
	}
	return old.Level != m.Level || old.Settings != m.Settings || !reflect.DeepEqual(old.Encryption, m.Encryption) ||
		!slices.Equal(old.Nodes, m.Nodes) || !slices.EqualFunc(old.Devices, m.Devices, sameDevice) ||
		!slices.EqualFunc(old.Jobs, m.Jobs, sameJob)
}

// begin reports whether a round could have another result than the last, and if so returns the
// usage for it. It calls readUsage only if a command has been applied since the last call.
func (p *planSchedule) begin(in planInputs, readUsage func() ([]cfs.GroupUsage, error)) (_ []cfs.GroupUsage, plan bool, err error) {
	p.checked = time.Now()
	if in.usage = p.last.usage; p.last.m == nil || in.applied != p.last.applied {
		if in.usage, err = readUsage(); err != nil {
			return nil, false, err
		}
	}
	plan = !p.complete || !in.sameTopology(&p.last) || in.applied != p.last.applied && !slices.Equal(in.usage, p.last.usage)
	p.last, p.complete = in, true
	return in.usage, plan, nil
}

// repeatLater makes the next round plan even if its inputs are the same.
func (p *planSchedule) repeatLater() { p.complete = false }

// repeatNow makes the next round plan without a pause.
func (p *planSchedule) repeatNow() { p.complete, p.checked = false, time.Time{} }
