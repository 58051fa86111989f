package simkernel

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// An Assumption is a limit that the daemon assumes for a delay, and that Linux does not keep. The
// model keeps it only in the race that depends on it, so the delay has all its other effects. The
// zero value assumes nothing.
type Assumption struct {
	Limit time.Duration
	// OnUse is called each time that the model departs from Linux to keep the limit.
	OnUse func()
}

func (a Assumption) brokenBy(delay time.Duration) bool { return a.OnUse != nil && delay >= a.Limit }

// Assumptions has an Assumption for each race between a delayed thread and the daemon.
type Assumptions struct {
	// Attrs limits a reply whose attributes are stored even if a notification has overtaken it.
	Attrs Assumption
	// Entries limits a reply with a directory entry, which can outlast an INVAL_ENTRY, and whose
	// timeout starts when it arrives.
	Entries Assumption
}

// race says which of the Assumptions apply to a request. The zero value means none.
type race struct {
	// forcesAttrs, if set, reports whether the reply will overwrite the attributes of an inode.
	forcesAttrs func(cfs.Ino) bool
	entry       string // the name that the reply validates
}

// forcing returns the race of a reply that overwrites the attributes of one inode.
func forcing(n *inode) race {
	return race{forcesAttrs: func(id cfs.Ino) bool { return id == n.id }}
}

// lateReply is a reply whose thread waits for a CPU.
type lateReply struct {
	race
	node    cfs.Ino
	sent    time.Time
	arrival *time.Timer
}

type undelayedKey struct{}

// Undelayed returns a context for system calls whose requests and replies are never delayed.
func Undelayed(ctx context.Context) context.Context {
	return context.WithValue(ctx, undelayedKey{}, true)
}

// pickDelay returns how long a thread waits for a CPU.
func (t *thread) pickDelay(longest time.Duration) time.Duration {
	if longest == 0 || t.ctx.Value(undelayedKey{}) != nil || t.rng.IntN(4) > 0 {
		return 0
	}
	return time.Duration(t.rng.Int64N(int64(longest)))
}

// awaitReply waits for the delay of a reply, unless hurry ends it. It returns how long it took.
func (t *thread) awaitReply(node cfs.Ino, r race, delay time.Duration) time.Duration {
	if delay == 0 {
		return 0
	}
	reply := &lateReply{race: r, node: node, sent: time.Now(), arrival: time.NewTimer(delay)}
	t.lateReplies = append(t.lateReplies, reply)
	t.mu.Unlock()
	<-reply.arrival.C
	t.mu.Lock()
	t.lateReplies = slices.DeleteFunc(t.lateReplies, func(other *lateReply) bool { return other == reply })
	t.unlocked.Notify()
	return time.Since(reply.sent)
}

// hurry delivers the replies that race with a notification and have broken an assumption. They have
// reached the caches when it returns, because a thread holds Kernel.mu until it next waits.
func (t *thread) hurry(a Assumption, races func(*lateReply) bool) {
	for {
		i := slices.IndexFunc(t.lateReplies, func(r *lateReply) bool { return a.brokenBy(time.Since(r.sent)) && races(r) })
		if i < 0 {
			return
		}
		reply := t.lateReplies[i]
		a.OnUse()
		reply.arrival.Reset(0)
		t.waitWhile(nil, func() bool { return slices.Contains(t.lateReplies, reply) })
	}
}

// hurryAttrs keeps Assumptions.Attrs before a notification about an inode.
func (t *thread) hurryAttrs(id cfs.Ino) {
	t.hurry(t.cfg.Assume.Attrs, func(r *lateReply) bool { return r.forcesAttrs != nil && r.forcesAttrs(id) })
}

// hurryEntry keeps Assumptions.Entries before an entry is invalidated.
func (t *thread) hurryEntry(dir cfs.Ino, name string) {
	t.hurry(t.cfg.Assume.Entries, func(r *lateReply) bool { return r.node == dir && r.entry == name })
}

// trusts reports whether an entry has not timed out. It keeps Assumptions.Entries.
func (t *thread) trusts(d *dentry) bool {
	a, left := t.cfg.Assume.Entries, time.Until(d.expires)
	if left > 0 && a.brokenBy(d.late-left) {
		a.OnUse()
		return false
	}
	return left > 0
}
