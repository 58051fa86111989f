package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simkernel"
	"github.com/claudefs/claudefs/internal/testkit"
)

// The known faults of the product. Each allowance covers one race, so that the search still finds
// every other fault. A plan with ExposeKnownFaults has none of them.
var (
	lateAttrs = newAllowance("known fault: a late reply would have stored recalled attributes", 40)
	lateEntry = newAllowance("known fault: a late reply would have kept a directory entry for too long", 30)
)

// daemonAssumptions returns the limits that package fuse assumes for the delay of a thread.
func (r *run) daemonAssumptions() simkernel.Assumptions {
	assume := func(limit time.Duration, a *allowance) simkernel.Assumption {
		return simkernel.Assumption{Limit: limit, OnUse: func() { r.allow(a) }}
	}
	return simkernel.Assumptions{
		Attrs:   assume(5*time.Millisecond, lateAttrs),
		Entries: assume(46*time.Millisecond, lateEntry), // The daemon's 50 ms include a tick.
	}
}

// A lateRace has a mount with delayed threads use the file "f", while a prompt mount changes it. It
// reports whether the first mount then misses the change.
type lateRace func(ctx context.Context, slow, prompt *mount, dir, file cfs.Ino) (stale bool)

func raceSetAttr(ctx context.Context, slow, prompt *mount, _, file cfs.Ino) bool {
	s := slow.site
	s.workers.Go(func() { s.note(slow, slow.SetAttr(ctx, root, file, cfs.SetMtime, cfs.Attr{}), "utimes") })
	time.Sleep(10 * time.Millisecond)
	s.must(prompt.SetAttr(ctx, root, file, cfs.SetUID, cfs.Attr{UID: 7}))
	s.workers.Wait()
	got, err := slow.GetAttr(ctx, file)
	s.must(err)
	return got.UID != 7
}

func raceLookup(ctx context.Context, slow, prompt *mount, dir, _ cfs.Ino) bool {
	s := slow.site
	// The entry times out, so the next LOOKUP takes no lock.
	time.Sleep(300 * time.Millisecond)
	s.workers.Go(func() { _, _ = slow.Lookup(ctx, root, dir, "f") }) // Either result is right.
	time.Sleep(time.Millisecond)
	s.must(prompt.Rename(ctx, root, dir, "f", dir, "renamed", 0))
	s.workers.Wait()
	_, err := slow.Lookup(ctx, root, dir, "f")
	return cfs.KindOf(err) != cfs.NotFound
}

// findsStale repeats a race until it has a wrong result, or has needed its allowance five times.
func findsStale(t *testing.T, race lateRace, a *allowance, expose bool) (stale bool) {
	p := threeServers()
	p.ExposeKnownFaults, p.DiskLatency = expose, 20*time.Microsecond
	p.WriteBehind = false // The recall of a directory's exclusive lease would outlast the delay.
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		r.ReplyDelay = longestDelay
		slow, prompt := s.newMount(), s.steady[0]
		for i, uses := 0, 0; i < 300 && uses < 5 && !stale; i++ {
			ctx, dir := within(callTimeout), slow.mkdir(cfs.RootIno, fmt.Sprint(i))
			r.must(slow.writeFile(ctx, dir, "f", 0, nil))
			file, err := slow.Lookup(ctx, root, dir, "f")
			r.must(err)
			stale = race(ctx, slow, prompt, dir, file.Ino)
			_, uses = a.usesIn(r.allowed.String())
		}
	})
	return stale
}

// A fault that has been fixed must lose its allowance, or the search would not notice its return.
func TestKnownFaultsStillExist(t *testing.T) {
	testkit.Slow(t)
	for a, race := range map[*allowance]lateRace{lateAttrs: raceSetAttr, lateEntry: raceLookup} {
		if !findsStale(t, race, a, true) {
			t.Errorf("the allowance %q is no longer needed", a.name)
		}
		if findsStale(t, race, a, false) {
			t.Errorf("the allowance %q does not cover its race", a.name)
		}
	}
}
