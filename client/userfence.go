package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/locks"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/wire/wirepb"
)

var (
	errFenced     = cfs.Errorf("commit", cfs.Superseded, "another client took a lock or a lock file while this one was cut off")
	errLockBroken = cfs.Errorf("lock", cfs.NoSession, "another client took a lock of the file while this one was cut off")
)

// userFences drops the uncommitted changes that relied on the locks and claims which other clients
// have broken during an absence. It runs before the session is admitted, so no command can take
// effect meanwhile. docs/dev/design/client-failures.md has the rules.
type userFences struct {
	c     *Client
	count atomic.Uint64 // of the fences so far; changed under mu

	mu   sync.Mutex          // no other lock is taken under it
	last map[cfs.User]uint64 // the count after each user's last fence
	// files have lost a lock during the current absence, until whose end the cluster refuses to
	// change their content.
	files    map[cfs.Ino]bool
	watchers []func(cfs.Ino, uint64)
}

// WatchLocks is for a gateway, whose lock owners are independent of each other. If another client
// takes a lock while this one is cut off, the session then continues. Only that owner loses its
// locks on the file, and only that file its dirty data. lost is called before the client can change
// anything again, and must not wait for the client.
//
// The end of the session still takes all locks, without a call.
func (c *Client) WatchLocks(lost func(i cfs.Ino, owner uint64)) {
	c.fences.mu.Lock()
	defer c.fences.mu.Unlock()
	c.fences.watchers = append(c.fences.watchers, lost)
}

// apply implements session.Hooks.Fence.
func (f *userFences) apply(b *wirepb.Breaks) bool {
	c, claims := f.c, map[uint64]bool{}
	for _, id := range b.Claims {
		claims[id] = true
	}
	f.mu.Lock()
	watchers := f.watchers
	f.mu.Unlock()
	isGateway := len(watchers) > 0

	broken, users, lockedFiles := c.locks.FindBroken(claims), c.queue.Claimants(claims), map[cfs.Ino]bool{}
	for _, u := range b.Users {
		users = append(users, cfs.User(u))
	}
	for _, l := range broken {
		lockedFiles[l.Ino] = true
		if !isGateway && !l.IsPool() {
			users = append(users, l.User)
		}
	}
	all := c.inodes.all()
	users, wholeMount := spreadFence(users, lockedFiles, all)
	if wholeMount && !isGateway {
		return false
	}
	c.log.Warn("other clients took locks or lock files while this one was cut off; dropping the changes that relied on them",
		"users", userNames(users), "locks", len(broken))
	f.record(users, broken)
	c.locks.Break(broken)
	if len(users) > 0 {
		c.queue.Fence(users, errFenced)
	}
	for _, n := range all {
		n.fence(users, lockedFiles[n.ino])
		c.inodes.settle(n)
	}
	for _, l := range broken {
		for _, lost := range watchers {
			lost(l.Ino, l.Owner)
		}
	}
	return true
}

// spreadFence returns all users who lose their changes with the holders of broken locks and claims,
// and whether that is everybody.
func spreadFence(holders []cfs.User, lockedFiles map[cfs.Ino]bool, all []*inode) (users []cfs.User, wholeMount bool) {
	if len(holders) == 0 {
		return nil, false
	}
	slices.Sort(holders)
	holders = slices.Compact(holders)
	// Root may act for any user, as sudo and a scheduler's epilogue do.
	root := cfs.UserOf(0)
	users = append([]cfs.User{root}, holders...)
	isHolder := func(u cfs.User) bool { return slices.Contains(holders, u) }
	for _, n := range all {
		n.mu.Lock()
		// Whoever has opened a lost file may have derived results from it.
		if lockedFiles[n.ino] || n.hasUncommittedLocked() && slices.ContainsFunc(n.users.writingUsers(), isHolder) {
			for _, u := range n.users.all {
				users = append(users, u.User)
			}
		}
		n.mu.Unlock()
	}
	slices.Sort(users)
	users = slices.Compact(users)
	return users, isHolder(root) || slices.Contains(users, cfs.AnyUser)
}

func userNames(users []cfs.User) (names []string) {
	for _, u := range users {
		names = append(names, u.String())
	}
	return names
}

func (f *userFences) record(users []cfs.User, broken []locks.Broken) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.last == nil {
		f.last, f.files = map[cfs.User]uint64{}, map[cfs.Ino]bool{}
	}
	count := f.count.Add(1)
	for _, u := range users {
		f.last[u] = count
	}
	for _, l := range broken {
		f.files[l.Ino] = true
	}
}

// endAbsence is called when the session is no longer absent.
func (f *userFences) endAbsence() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.files)
}

// check fails a user's command if that user has been fenced since the given count. The call has
// waited through the absence, so it too was made under the lost lock.
func (f *userFences) check(u cfs.User, since uint64, ops []cfs.Op) error {
	if f.count.Load() == since || !slices.ContainsFunc(ops, isUsersChange) {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for fenced, at := range f.last {
		if at > since && fenced.MayBe(u) {
			return errFenced
		}
	}
	return nil
}

// isUsersChange reports whether an operation changes files, and not just the state of the session.
func isUsersChange(op cfs.Op) bool {
	return ops.OnFencedUser(&op) == ops.Refuse
}

// awaitWritable waits until the cluster accepts new changes to the content of a file.
func (f *userFences) awaitWritable(ctx context.Context, i cfs.Ino) error {
	s := f.c.sessions.Current()
	if s.Absence() == 0 {
		return nil
	}
	// A descriptor that is opened after the return must not count as older than the fence.
	if err := f.c.sessions.AwaitAdmission(ctx, s); err != nil {
		return err
	}
	f.mu.Lock()
	fenced := f.files[i]
	f.mu.Unlock()
	if !fenced {
		return nil
	}
	return f.c.sessions.AwaitPresence(ctx, s)
}

// fence drops the inode's uncommitted data and attributes, if they may belong to one of the users,
// or if one of its locks was lost.
func (n *inode) fence(users []cfs.User, lockLost bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !lockLost && !n.users.mayBeWrittenBy(users...) {
		return
	}
	if lockLost {
		n.state.BreakLocks(time.Now())
		n.errs.record(errLockBroken)
	}
	dirty := !n.dirty.IsEmpty()
	if w := n.commit; w != nil && w.plan.HasChanges() {
		n.c.queue.FenceCommit(&w.Entry, errFenced)
	}
	if dirty {
		n.dirty.Drop(n.env(), errFenced)
		n.dropExtentsLocked()
	}
	if dirty || n.writers > 0 {
		// The front end's pages may have the dropped data, and stores that it has not passed on yet.
		n.supersededAt = time.Now()
		n.c.frontEnd.start(func(o Observer) { o.ForgetInode(n.ino) })
	}
	n.movedLocked()
	n.advanceLocked()
}
