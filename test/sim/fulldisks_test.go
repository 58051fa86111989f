package sim

import (
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// diskNoticeTime is how long voters and clients may take to learn that commits have room again. A
// voter measures its disk twice a second, and heartbeats carry the result.
const diskNoticeTime = 2 * time.Second

// fullDisks tracks when a site's commits depend on a metadata disk that a fault has filled. One
// full follower beside a healthy majority must not fail any call. The zero value has no full disk.
type fullDisks struct {
	mu        sync.Mutex
	full      []fullDisk
	faults    int       // the random faults that are active, including those that fill disks
	needed    time.Time // when a commit last depended on a full disk
	exhausted time.Time // the same, while one had no reserve
}

type fullDisk struct {
	server *testcluster.Server
	// noReserve is set if the fault has taken the space of a reserve that had been released.
	noReserve bool
}

// fill records that the disks of servers are full, until freed is called.
func (d *fullDisks) fill(servers []*testcluster.Server) (freed func()) {
	for _, v := range servers {
		add(&d.mu, &d.full, fullDisk{v, len(findFiles(v.Machine, v.Config.DataDir, "RESERVE")) == 0})
	}
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.full = slices.DeleteFunc(d.full, func(f fullDisk) bool { return slices.Contains(servers, f.server) })
	}
}

// countFault adds to the number of active faults.
func (d *fullDisks) countFault(by int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.faults += by
}

// observe looks at the voters in a leader's state.
func (d *fullDisks) observe(r fsm.Reader, servers []*testcluster.Server) error {
	d.mu.Lock()
	full, faults := slices.Clone(d.full), d.faults
	d.mu.Unlock()
	if len(full) == 0 {
		return nil
	}
	members, err := fsm.ReadMembers(r)
	if err != nil {
		return err
	}
	voters := slices.DeleteFunc(members, func(m fsm.Member) bool { return m.Learner })
	roomy, leaderFull := 0, false
	for _, voter := range voters {
		v := servers[voter.ID-1]
		switch n := v.Running(); {
		case n == nil:
		case !slices.ContainsFunc(full, func(f fullDisk) bool { return f.server == v }):
			roomy++
		case n.Leadership() != nil:
			leaderFull = true
		}
	}
	// A second fault may have cut a running voter off.
	if leaderFull || roomy <= len(voters)/2 || faults > 1 {
		d.noteNeeded()
	}
	return nil
}

// noteNeeded records that commits depend on the full disks, if there are any.
func (d *fullDisks) noteNeeded() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.full) == 0 {
		return
	}
	d.needed = time.Now()
	if slices.ContainsFunc(d.full, func(f fullDisk) bool { return f.noReserve }) {
		d.exhausted = d.needed
	}
}

// explain reports whether a full disk can have refused a call that began at a time.
func (d *fullDisks) explain(began time.Time, usesReserve bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if usesReserve {
		return began.Sub(d.exhausted) < diskNoticeTime
	}
	return began.Sub(d.needed) < diskNoticeTime
}
