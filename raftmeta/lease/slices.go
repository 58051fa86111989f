package lease

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Parameters of TimeSlices.
const (
	// sliceLength is how long the other members wait before they recall the lease.
	sliceLength = 40 * time.Millisecond
	// maxMembers bounds the sessions that rotate a lease, and so the wait of each.
	maxMembers = 4
	// memberFor is how long a session stays a member after its last request.
	memberFor = (maxMembers + 2) * sliceLength
	// The baseline is measured for minProbe. That doubles after each failed slice, up to maxProbe.
	minProbe = 250 * time.Millisecond
	maxProbe = 16 * time.Second
	// minBaseline is the lowest rate of changes, per second, at which slices are tried.
	minBaseline = 100
	// maxRotations bounds the directories that are tracked.
	maxRotations = 1024
)

// TimeSlices rotates the exclusive lease of a directory among a few sessions that all change it as
// fast as they can, its members. The holder batches its changes, which usually beats a commit for
// each change by every member. Rotation stops if it is slower than that baseline, or if any other
// session needs the directory.
//
// This is only policy: the lease is taken and recalled like any other. The zero value is ready.
type TimeSlices struct {
	dirs map[cfs.Ino]*rotation
}

type rotation struct {
	members []member      // the next holder is first
	probe   time.Duration // how long to measure the baseline
	// baseline is the rate of changes without slices, or 0 while it is being measured.
	baseline float64
	since    time.Duration // start of the measurement, or of the last slice
	changes  int           // since then
	sliced   bool          // since is the start of a slice
}

type member struct {
	id        cfs.SessionID
	requested time.Duration
	yieldedAt time.Duration // rotation.since when it last made way for the next holder
}

func (r *rotation) index(id cfs.SessionID) int {
	return slices.IndexFunc(r.members, func(m member) bool { return m.id == id })
}

func (r *rotation) rate(now time.Duration) float64 {
	return float64(r.changes) / max(now-r.since, 1).Seconds()
}

// measure stops the rotation, and measures the baseline again.
func (r *rotation) measure(now, probe time.Duration) {
	*r = rotation{members: r.members, probe: min(probe, maxProbe), since: now}
}

// request records that a session changes a directory without its lease, and reports whether the
// next slice is its.
func (s *TimeSlices) request(id cfs.SessionID, dir cfs.Ino, now time.Duration) bool {
	r := s.dirs[dir]
	if r == nil {
		if s.dirs == nil || len(s.dirs) >= maxRotations {
			s.dirs = map[cfs.Ino]*rotation{}
		}
		r = &rotation{probe: minProbe}
		s.dirs[dir] = r
	}
	r.members = slices.DeleteFunc(r.members, func(m member) bool { return now-m.requested > memberFor })
	if at := r.index(id); at >= 0 {
		r.members[at].requested = now
	} else {
		r.members = append(r.members[:min(len(r.members), maxMembers)], member{id: id, requested: now})
	}
	r.changes++
	switch {
	case len(r.members) < 2 || len(r.members) > maxMembers:
		r.measure(now, r.probe)
	case r.sliced && now-r.since >= sliceLength && r.rate(now) < r.baseline:
		r.measure(now, 2*r.probe)
	case r.baseline == 0 && now-r.since >= r.probe:
		if r.baseline = r.rate(now); r.baseline < minBaseline {
			r.measure(now, r.probe)
		}
	}
	return r.baseline > 0 && r.members[0].id == id
}

// start records that the slice which request has offered begins.
func (s *TimeSlices) start(dir cfs.Ino, now time.Duration) {
	r := s.dirs[dir]
	if r.sliced {
		r.probe = max(r.probe/2, minProbe)
	}
	r.members = append(r.members[1:], r.members[0])
	r.since, r.changes, r.sliced = now, 0, true
}

// count records the changes that a holder commits.
func (s *TimeSlices) count(keys []Key) {
	for _, k := range keys {
		if r := s.dirs[k.Ino]; r != nil && k.Kind == Name {
			r.changes++
		}
	}
}

// ChangeDelay returns how long a session that asks for a slice should wait before it begins its
// change. A pending change would keep the next holder from taking the lease.
func (s *TimeSlices) ChangeDelay(id cfs.SessionID, dir cfs.Ino) time.Duration {
	r := s.dirs[dir]
	if r == nil || r.baseline == 0 {
		return 0
	}
	at := r.index(id)
	if at <= 0 || r.members[at].yieldedAt == r.since {
		return 0
	}
	r.members[at].yieldedAt = r.since
	return time.Duration(at) * sliceLength
}

// RecallDelay returns how long a session should wait before it recalls the exclusive lease of an
// inode. A session that is no member does not wait, and stops the rotation.
func (s *TimeSlices) RecallDelay(id cfs.SessionID, i cfs.Ino, now time.Duration) time.Duration {
	r := s.dirs[i]
	if r == nil || !r.sliced {
		return 0
	}
	if r.index(id) < 0 {
		r.measure(now, 2*r.probe)
		return 0
	}
	return max(r.since+sliceLength-now, 0)
}

// Take is like Table.Take for a session that asks for a slice. It needs no lease of the listing.
func (s *TimeSlices) Take(t *Table, c *Change, dir cfs.Ino, now time.Duration) bool {
	if !s.request(c.session, dir, now) || !c.take(t, dir, now) {
		return false
	}
	s.start(dir, now)
	return true
}
