package commitqueue

import (
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// casualties is what a loss takes with it, as far as a walk along the order has come.
type casualties struct {
	users  []cfs.User // all of their changes fail
	file   cfs.Ino    // has lost data, so it must not get another name
	inodes map[cfs.Ino]bool
	names  map[cfs.Link]bool
}

// includes reports whether a change or a gate must fail.
func (c *casualties) includes(e *Entry) bool {
	renamesFile := c.file != 0 && e.Renamed == c.file
	if slices.ContainsFunc(c.users, e.isOf) || renamesFile {
		return true
	}
	for i := range e.Ops {
		op := &e.Ops[i]
		if op.Kind == cfs.OpLink && op.Ino == c.file || c.names[cfs.Link{Dir: op.Dir, Name: op.Name}] || c.names[cfs.Link{Dir: op.NewDir, Name: op.NewName}] {
			return true
		}
	}
	return e.anyInode(func(i cfs.Ino) bool { return c.inodes[i] })
}

// isOf reports whether a change or a gate may belong to a user.
func (e *Entry) isOf(u cfs.User) bool { return e.User.MayBe(u) || e.Shell == u }

// add records that a change is lost.
func (c *casualties) add(e *Entry) {
	op := &e.Ops[0]
	if op.Kind == cfs.OpRelease { // It belongs to no user, and is sent again by itself.
		return
	}
	if !slices.Contains(c.users, e.User) {
		c.users = append(c.users, e.User)
	}
	if e.Shell != 0 && !slices.Contains(c.users, e.Shell) {
		c.users = append(c.users, e.Shell)
	}
	if c.inodes == nil {
		c.inodes, c.names = map[cfs.Ino]bool{}, map[cfs.Link]bool{}
	}
	for _, name := range [...]cfs.Link{{Dir: op.Dir, Name: op.Name}, {Dir: op.NewDir, Name: op.NewName}} {
		if name.Name != "" {
			c.names[name] = true
		}
	}
	// Later files may rely on their directory's new mode for their privacy, but not on its times.
	if op.Kind == cfs.OpSetAttr && op.Mask&(cfs.SetMode|cfs.SetUID|cfs.SetGID) == 0 {
		return
	}
	e.forEachInode(func(i cfs.Ino) {
		if i != op.Dir && i != op.NewDir {
			c.inodes[i] = true
		}
	})
}

// failAfterLocked fails the changes and the gates after num that a loss takes with it.
func (q *Queue) failAfterLocked(num uint64, lost casualties, err error) {
	for _, e := range q.order {
		if e.num <= num || e.state == finished || e.err != nil || e.kind == kindBarrier || !lost.includes(e) {
			continue
		}
		e.err = err
		if e.kind == kindChange {
			// The caller of a direct command gets the error, so nothing relies on it.
			q.failing++
			lost.add(e)
		}
	}
	q.makeDueLocked(q.next)
}

// FailAfter fails the user's changes and direct commands that follow a lost change, and those of
// others that cannot apply without them. It must be called before that change is finished.
func (q *Queue) FailAfter(e *Entry, cause error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	var lost casualties
	lost.add(e)
	q.failAfterLocked(e.num, lost, cfs.Errorf("commit", cfs.IO, "an earlier rename or link was lost: %w", cause))
}

// Fence fails all changes of some users, and those of others that cannot apply without them. A
// batch in flight finds that out through Check.
func (q *Queue) Fence(users []cfs.User, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.failAfterLocked(0, casualties{users: slices.Clone(users)}, err)
}

// FenceCommit fails a commit, which need not be in the queue.
func (q *Queue) FenceCommit(e *Entry, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if e.err == nil {
		e.err = err
	}
}

// Fenced returns the error of FenceCommit, or nil.
func (q *Queue) Fenced(e *Entry) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return e.err
}

// Claimants returns the users whose uncommitted changes have one of the given cfs.Op.ClaimIDs.
func (q *Queue) Claimants(broken map[uint64]bool) (users []cfs.User) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range q.order {
		if e.isLiveChange() && slices.ContainsFunc(e.Ops[0].ClaimIDs(), func(id uint64) bool { return broken[id] }) {
			users = append(users, e.User)
		}
	}
	return users
}

func (e *Entry) isLiveChange() bool {
	return e.kind == kindChange && e.state != finished && e.err == nil
}

var errWithdrawn = errors.New("a part of the batch was fenced")

// Check returns an error if the batch must not be sent, because one of its entries has failed since
// it was formed. Finish then puts the entries back, so that only those fail.
func (b *Batch) Check() error {
	b.q.mu.Lock()
	defer b.q.mu.Unlock()
	if slices.ContainsFunc(b.Entries, func(e *Entry) bool { return e.err != nil }) {
		return errWithdrawn
	}
	return nil
}
