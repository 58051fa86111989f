package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	stripelayout "github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// headerShare is the part of the devices, 1/headerShare, that record headers and padding may take.
	// The replicated state does not count them.
	headerShare = 16
	// reentryShare is the part of a full device, 1/reentryShare, that must be free before it takes
	// writes again.
	reentryShare = 16
	// mostCopies is the most bytes of shards that one byte of a write can need.
	mostCopies = 3
	leaderPoll = 50 * time.Millisecond
	// measurementAge is how much older than a request the measurement may be by which the leader
	// refuses it.
	measurementAge = 5 * time.Millisecond
	// refusalShown is how long status warns of a refused write.
	refusalShown = 10 * time.Minute
)

// demand is what a call needs from the devices and from the quotas.
type demand struct {
	call string
	ino  cfs.Ino // the file, or the directory of a new name
	// creator is charged for a new inode. If it is nil, the file's owners are charged.
	creator *cfs.Cred
	cfs.Room
	// accepted is set if the call only stores what earlier calls have accepted.
	accepted bool
	// usesReserve is set if the call may use the reserve of the metadata disks.
	usesReserve bool
}

// auditedCall has the least room that there was during a call.
type auditedCall struct {
	demand
	began   time.Time
	term    uint64 // of the leader at the start; 0 if there was none
	devices uint64 // in bytes of shards
	quota   cfs.Room
}

var unlimited = cfs.Room{Bytes: cfs.NoLimit, Inodes: cfs.NoLimit}

// siteRoom is the free space in one state of a site.
type siteRoom struct {
	m       *cfs.Map
	space   *fsm.Space
	devices uint64 // the bytes of shards that fit on the devices that take writes
}

// update returns the room in another state.
func (s *siteRoom) update(r fsm.Reader) (*siteRoom, error) {
	m, err := fsm.MapOf(r, s.m)
	if err != nil {
		return nil, err
	}
	if s.space != nil {
		if current, err := s.space.Current(r, m); current || err != nil {
			return s, err
		}
	}
	space, err := fsm.MeasureSpace(r, m)
	if err != nil {
		return nil, err
	}
	l, writable := stripelayout.Current(m)
	if !l.OK() {
		l, writable = stripelayout.Awaited(m)
	}
	if !l.OK() { // Missing devices make writers wait, and explain no ENOSPC.
		return &siteRoom{m, space, cfs.NoLimit}, nil
	}
	capacity, free := stripelayout.Free(m, nil), stripelayout.Free(m, space.Groups)
	usable := map[cfs.DeviceID]uint64{}
	for _, id := range writable {
		withheld := capacity[id] / headerShare
		if slices.ContainsFunc(m.Devices, func(d cfs.Device) bool { return d.ID == id && d.Full }) {
			withheld += capacity[id] / reentryShare
		}
		usable[id] = free[id] - min(free[id], withheld)
	}
	return &siteRoom{m, space, l.Room(usable)}, nil
}

// quotaFor returns what the quotas leave for a call.
func (s *siteRoom) quotaFor(r fsm.Reader, d demand) (cfs.Room, error) {
	if !s.m.Volumes.Quotas || d.Room == (cfs.Room{}) {
		return unlimited, nil
	}
	q := cfs.Query{Kind: cfs.QueryStatfs, Ino: d.ino}
	if d.creator != nil {
		q.WithAttrs, q.Cred = true, *d.creator
	}
	answer, err := s.space.Statfs(r, &q)
	return answer.Room, err
}

// explainedError is an ENOSPC or EDQUOT that a spaceAudit has accepted.
type explainedError struct{ error }

func (e explainedError) Unwrap() error { return e.error }

// spaceAudit requires that a call fails with ENOSPC or EDQUOT only if that resource was exhausted
// at some moment of the call. It reads the leader's state directly, so no fault of the network
// blinds it, and it does not ask the ledger or the budgets that refuse writers. It also requires
// that the leader's status explains each ENOSPC.
//
// A nil audit explains no error.
type spaceAudit struct {
	site     *site
	violated func(format string, args ...any)
	last     atomic.Pointer[siteRoom]

	mu    sync.Mutex
	calls []*auditedCall // in progress
	// reported is when the leader's status last had a reason for ENOSPC.
	reported time.Time
	recent   []roomSample // of the last measurementAge
}

// roomSample is the room on the devices at one moment.
type roomSample struct {
	at      time.Time
	devices uint64
}

// recentRoom adds a sample, and returns the least room that a refusal may now be based on.
func (a *spaceAudit) recentRoom(devices uint64) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.recent = slices.DeleteFunc(a.recent, func(s roomSample) bool { return time.Since(s.at) > measurementAge })
	a.recent = append(a.recent, roomSample{time.Now(), devices})
	for _, s := range a.recent {
		devices = min(devices, s.devices)
	}
	return devices
}

// startSpaceAudit returns nil if the plan exhausts nothing.
func startSpaceAudit(s *site) *spaceAudit {
	if !s.canFill() && !s.hasQuotas() {
		return nil
	}
	a := &spaceAudit{site: s, violated: s.violated}
	a.last.Store(&siteRoom{m: new(cfs.Map)})
	var follower sync.WaitGroup
	follower.Go(func() { a.follow(s.t.Context()) })
	s.t.Cleanup(follower.Wait)
	return a
}

// leadership returns that of the newest term, or nil.
func (a *spaceAudit) leadership() (newest *raftmeta.Leadership) {
	for _, v := range a.site.Servers {
		n := v.Running()
		if n == nil {
			continue
		}
		if lead := n.Leadership(); lead != nil && (newest == nil || lead.Term() > newest.Term()) {
			newest = lead
		}
	}
	return newest
}

// follow samples the state after each log entry.
func (a *spaceAudit) follow(ctx context.Context) {
	for ctx.Err() == nil {
		var changed <-chan struct{}
		if lead := a.leadership(); lead != nil {
			changed = lead.Changed()
		}
		a.mu.Lock()
		calls := slices.Clone(a.calls)
		a.mu.Unlock()
		a.sample(calls...)
		select {
		case <-changed:
		case <-time.After(leaderPoll):
		case <-ctx.Done():
		}
	}
}

// sample lowers the room of calls to that of the current state.
func (a *spaceAudit) sample(calls ...*auditedCall) {
	lead := a.leadership()
	if lead == nil {
		// The next leader may be a full voter, and refuses calls before it has a state to sample.
		a.site.disks.noteNeeded()
		return
	}
	if space, metadataFull := lead.WriteSpace(); metadataFull || space.GetFull() ||
		space.GetRefusal() != nil && space.Refusal.AgeMs < uint64(refusalShown.Milliseconds()) {
		a.noteReport()
	}
	// A view fails if the leader has just crashed. A missed sample explains no error.
	_ = lead.View(func(r fsm.Reader) error {
		if err := a.site.disks.observe(r, a.site.Servers); err != nil || len(calls) == 0 {
			return err
		}
		room, err := a.last.Load().update(r)
		if err != nil {
			return err
		}
		a.last.Store(room)
		if slices.ContainsFunc(room.m.Devices, func(d cfs.Device) bool { return d.Full }) {
			a.noteReport()
		}
		devices := a.recentRoom(room.devices)
		for _, c := range calls {
			quota, err := room.quotaFor(r, c.demand)
			if err != nil {
				return err
			}
			a.mu.Lock()
			c.devices = min(c.devices, devices)
			c.quota = cfs.Room{Bytes: min(c.quota.Bytes, quota.Bytes), Inodes: min(c.quota.Inodes, quota.Inodes)}
			a.mu.Unlock()
		}
		return nil
	})
}

func (a *spaceAudit) noteReport() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reported = time.Now()
}

// term returns the leader's term, or 0.
func (a *spaceAudit) term() uint64 {
	if lead := a.leadership(); lead != nil {
		return lead.Term()
	}
	return 0
}

// statusExplains reports whether status had a reason for the ENOSPC of a call. A client acts on the
// last heartbeat, so the reason may have ended just before. An election forgets the refusals.
func (a *spaceAudit) statusExplains(c *auditedCall) bool {
	if term := a.term(); term == 0 || term != c.term {
		return true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.reported.After(c.began.Add(-diskNoticeTime))
}

// check makes a call, and fails the run if nothing explains its ENOSPC or EDQUOT.
func (a *spaceAudit) check(d demand, call func() error) error {
	if a == nil {
		return call()
	}
	c := &auditedCall{demand: d, began: time.Now(), term: a.term(), devices: cfs.NoLimit, quota: unlimited}
	if !d.accepted { // No room would explain its error, and samples are costly.
		add(&a.mu, &a.calls, c)
		a.sample(c)
	}
	err := call()
	a.mu.Lock()
	a.calls = slices.DeleteFunc(a.calls, func(other *auditedCall) bool { return other == c })
	a.mu.Unlock()
	kind := cfs.KindOf(err)
	if kind != cfs.NoSpace && kind != cfs.QuotaExceeded {
		return err
	}
	// A leader that has just been elected may have refused the call. It has no Leadership to sample
	// until it has applied its first entry.
	for refused := time.Now(); a.leadership() == nil && time.Since(refused) < leaderPoll; {
		time.Sleep(time.Millisecond)
	}
	a.sample(c)
	allowed, wrong := a.judge(c, kind)
	if wrong == nil && kind == cfs.NoSpace && !a.statusExplains(c) {
		wrong = errors.New("the status gave no reason")
	}
	if wrong != nil {
		a.violated("site %s: %s of inode %d failed after %v with %q, but %v", a.site.name, c.call, c.ino, time.Since(c.began), err, wrong)
		return err
	}
	a.site.allow(allowed)
	return explainedError{err}
}

// judge returns the allowance for a call's error, or why there is none.
func (a *spaceAudit) judge(c *auditedCall, kind cfs.Kind) (*allowance, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case c.accepted:
		return nil, errors.New("its data had been accepted")
	case kind == cfs.QuotaExceeded && (c.quota.Bytes < c.Bytes || c.quota.Inodes < c.Inodes):
		return overQuota, nil
	case kind == cfs.QuotaExceeded:
		return nil, fmt.Errorf("it needed %+v, and the quotas left at least %+v", c.Room, c.quota)
	case a.site.disks.explain(c.began, c.usesReserve):
		return noMetadataSpace, nil
	case c.devices < mostCopies*c.Bytes:
		return noSpace, nil
	}
	return nil, fmt.Errorf("it needed %d bytes, and the devices had room for at least %d bytes of shards", c.Bytes, c.devices)
}

func TestAuditExcusesOnlyExhaustedResources(t *testing.T) {
	p := threeServers()
	p.Commands, p.Faults = []string{"quota"}, []string{"all metadata disks full"}
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(callTimeout)
		want := func(excused bool, what string, d demand, call func() error) {
			reported := false
			s.audit.violated = func(string, ...any) { reported = true }
			if got := r.excuses(s.audit.check(d, call)); got != excused || reported == excused {
				r.violated("%s: excused %t and reported %t, want excused %t", what, got, reported, excused)
			}
		}
		enospc, edquot := func() error { return syscall.ENOSPC }, func() error { return syscall.EDQUOT }
		dir := s.steady[0].mkdir(cfs.RootIno, "limited")
		r.succeeds(s.Admin.CreateVolume(ctx, "/limited", cfs.Quota{Bytes: 1000}, admin.Options{Wait: true}))

		want(true, "a write above the quota", newData("write", dir, 1001), edquot)
		want(false, "a write that fits", newData("write", dir, 1000), edquot)
		want(false, "a write in another volume", newData("write", cfs.RootIno, 1001), edquot)
		want(true, "a quota that was lower during the call", newData("write", dir, 1000), func() error {
			r.succeeds(s.Admin.SetQuota(ctx, "/limited", cfs.Quota{Bytes: 10}))
			r.succeeds(s.Admin.SetQuota(ctx, "/limited", cfs.Quota{Bytes: 1000}))
			return edquot()
		})

		want(false, "a write to empty devices", newData("write", dir, 1<<20), enospc)
		want(false, "a write above their size, which the leader did not refuse", newData("write", dir, 1<<40), enospc)
		want(true, "a write above their size", newData("write", dir, 1<<40), func() error {
			s.audit.noteReport()
			return enospc()
		})
		_, followers := s.leader()
		heal := target{s, followers[0], r.rng}.fillMetadataDisks(followers[0])
		want(false, "a create beside one full follower", newInode("create", root, dir), enospc)
		heal()
		time.Sleep(diskNoticeTime) // It allocates its reserve again.
		heal = target{s, s.Servers[0], r.rng}.fillMetadataDisks(s.Servers...)
		time.Sleep(diskNoticeTime)
		want(false, "an unlink on full metadata disks", noRoom("unlink", dir), enospc)
		want(true, "a create on full metadata disks", newInode("create", root, dir), enospc)
		want(false, "a close on full metadata disks", acceptedData("close", dir), enospc)
		heal()
		time.Sleep(diskNoticeTime)
		want(false, "a create after they were full", newInode("create", root, dir), enospc)
	})
}
