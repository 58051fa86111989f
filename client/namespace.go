package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/ops"
)

// Lookup finds a name in a directory.
func (c *Client) Lookup(ctx context.Context, dir cfs.Ino, name string) (cfs.Attr, error) {
	if s := c.snapshot.Load(); s.contains(dir) {
		return s.lookup(ctx, dir, name)
	}
	before := c.cache.Clock()
	i, known := c.local.name(dir, name)
	if known && i == 0 {
		return cfs.Attr{}, cfs.E("lookup", cfs.NotFound, nil)
	}
	if known {
		a, ok := c.local.attr(i)
		if ok && c.cache.Clock() != before { // the name may have gone before the attributes were found
			var still cfs.Ino
			still, ok = c.local.name(dir, name)
			ok = ok && still == i
		}
		if ok {
			c.prefetcher.Hit(dir, name, &a)
			return a, nil
		}
	}
	a, err := c.lookup(ctx, dir, name)
	if err == nil {
		c.prefetchAfterLookup(ctx, dir, name, &a)
	} else if errors.Is(err, cfs.NotFound) {
		c.prefetchAfterLookup(ctx, dir, name, nil)
	}
	return a, err
}

// lookup asks the leader.
func (c *Client) lookup(ctx context.Context, dir cfs.Ino, name string) (cfs.Attr, error) {
	q := &cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: name}
	if c.prefetcher.LookupsOpen() {
		q.OpenListed = 1
	}
	a, g, err := c.askLeased(ctx, q)
	if a != nil && a.Dir.Ino != 0 {
		c.cache.PutName(dir, name, a.Attr.Ino, a.Dir.Gen, g)
		c.cache.AddLookup(dir, name, &a.Attr, g)
	}
	if err != nil {
		return cfs.Attr{}, err
	}
	c.cache.PutAttr(&a.Attr, g)
	if a.NoXattrs && a.Leased {
		c.cache.PutNoXattrs(&a.Attr)
	}
	c.keepAhead(a, g, 0) // The read follows at once, and the program may want only a part.
	attr, err := c.overlay(ctx, a.Attr, nil)
	if err != nil || !c.cache.EvictedSince(attr.Ino, g) {
		return attr, err
	}
	// The response may predate the commit of dirty state that has since left the inode table.
	if newer, err := c.GetAttr(ctx, attr.Ino); !errors.Is(err, cfs.Stale) {
		return newer, err
	}
	return attr, nil
}

// GetAttr is an inode's attributes, with what this client has written to it.
func (c *Client) GetAttr(ctx context.Context, i cfs.Ino) (cfs.Attr, error) {
	if a, ok := c.local.attr(i); ok {
		return a, nil
	}
	before := c.inodes.find(i)
	a, g, err := c.askLeased(ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: i})
	if errors.Is(err, cfs.Stale) {
		c.cache.EvictAttr(i)
	}
	if err != nil {
		return cfs.Attr{}, err
	}
	c.cache.PutAttr(&a.Attr, g)
	return c.overlay(ctx, a.Attr, before)
}

// overlay adds this client's dirty state to attributes from the leader. The argument before is the
// inode's table entry from when the request was sent, or nil. If that entry has been committed and
// evicted since, it is newer than the response.
func (c *Client) overlay(ctx context.Context, a cfs.Attr, before *inode) (cfs.Attr, error) {
	n := c.inodes.find(a.Ino)
	if before != nil && before != n && before.ino == a.Ino {
		a = before.overlay(a)
	}
	if n != nil {
		if err := n.awaitOvertaken(ctx, a.Gen); err != nil {
			return cfs.Attr{}, err
		}
		a = n.overlay(a)
	}
	return c.local.accesses.over(a), nil
}

// SetAttr changes the attributes in mask. Under an exclusive lease it may defer the change, if a
// kernel has checked the permissions.
func (c *Client) SetAttr(ctx context.Context, cred cfs.Cred, i cfs.Ino, mask cfs.SetMask, a cfs.Attr) (cfs.Attr, error) {
	op := cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: mask, Attr: a}
	if err := c.checkCaller(ctx); err != nil {
		return cfs.Attr{}, err
	}
	if mask&(cfs.SetAtime|cfs.SetAtimeNow) != 0 {
		c.local.accesses.forget(i)
	}
	if !cred.Enforce {
		c.fileLeases.want(ctx, i)
	}
	if mask&cfs.SetSize != 0 && !isDeferred(ctx) {
		if err := c.fences.awaitWritable(ctx, i); err != nil {
			return cfs.Attr{}, err
		}
	}
	n := c.inodes.find(i)
	if mask&cfs.SetSize != 0 && (n == nil || !n.leaseOutstanding() && !n.isOpen()) {
		// Other clients may have buffered earlier writes. An open makes them commit.
		f, err := c.Open(ctx, i, unix.O_WRONLY)
		if err != nil {
			return cfs.Attr{}, err
		}
		defer f.end()
		n = f.n
	}
	if err := c.admitAttrs(ctx, cred, n, &op); err != nil {
		return cfs.Attr{}, err
	}
	if n == nil {
		return c.change(ctx, cred, op)
	}
	if !op.CheckQuota && !cred.Enforce && !n.refusesChanges(ctx) && !c.mayGivePrivilege(&op) {
		if out, ok := n.deferAttrs(loss.CallerOf(ctx).Writer(), mask, &a, 0); ok {
			return out, nil
		}
	}
	if !op.CheckQuota {
		if out, ok, err := c.writeBehind.setAttr(ctx, cred, n, mask, &a); ok || err != nil {
			return out, err
		}
	}
	// A later commit of earlier writes must not undo a new size or new times, nor one of earlier changes any.
	if mask&(cfs.SetSize|cfs.SetMtime|cfs.SetMtimeNow|cfs.SetCtime) == 0 && !op.CheckQuota && !n.hasPendingAttrs() {
		return c.change(ctx, cred, op)
	}
	var out cfs.Attr
	err := n.settled(ctx, func() (err error) {
		out, err = c.resize(ctx, cred, op)
		if mask&cfs.SetSize != 0 {
			n.resized()
		}
		return err
	})
	return out, err
}

// resized records a change of size that was not deferred, which is usually a truncation.
func (n *inode) resized() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.truncated = true
	n.dropExtentsLocked()
}

// change carries out an operation on one inode and remembers its attributes.
func (c *Client) change(ctx context.Context, cred cfs.Cred, op cfs.Op) (cfs.Attr, error) {
	before := c.inodes.find(op.Ino)
	res, err := c.do(ctx, cred, op)
	if err != nil {
		return cfs.Attr{}, err
	}
	return c.overlay(afterCommand(ctx), res[0].Attr, before)
}

// Create creates an inode of mode's type: a file, directory, device, FIFO, socket, or a symbolic
// link to target. If exclusive is false, it returns an existing regular file unchanged.
func (c *Client) Create(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode, rdev uint32, target string, exclusive bool) (cfs.Attr, error) {
	op := cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Exclusive: exclusive, Flags: cred.Umask, Lease: c.exclusive.mayHold(mode),
		Attr: cfs.Attr{Mode: mode, UID: cred.UID, GID: cred.GID, Rdev: rdev}}
	if target != "" {
		op.Value = []byte(target)
	}
	if exclusive {
		c.claim(ctx, &op)
	}
	if a, queued, err := c.writeBehind.create(ctx, cred, op); queued || err != nil {
		return a, err
	}
	return c.commitCreate(ctx, cred, op)
}

// Unclaimed is the key of a context whose value is true for an exclusive Create that stands for an
// open without O_EXCL. Other calls that need a free name claim it, as for a lock file. A claim is
// committed at once in a directory that other clients change, and a user is fenced if another client
// has broken one during an outage.
type Unclaimed struct{}

// claim marks the operation of a call that needs a free name.
func (c *Client) claim(ctx context.Context, op *cfs.Op) {
	level := c.maps.Current().Level
	op.Claim = level >= cfs.LevelReplay && ctx.Value(Unclaimed{}) != true
	if op.Claim && level >= cfs.LevelContainment {
		op.Claimant = loss.CallerOf(ctx).User()
	}
}

// CreateWithTimes creates a regular file under a name that must not exist, and sets its access and
// modification times in the same command. Below cfs.LevelObjects the times are ignored.
func (c *Client) CreateWithTimes(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, mode uint32, atimeNS, mtimeNS int64) (cfs.Attr, error) {
	mode = cfs.ModeRegular | mode&cfs.ModePerm
	op := cfs.Op{
		Kind: cfs.OpCreate, Dir: dir, Name: name, Exclusive: true, Flags: cred.Umask, Lease: c.exclusive.mayHold(mode),
		Mask: cfs.SetAtime | cfs.SetMtime,
		Attr: cfs.Attr{Mode: mode, UID: cred.UID, GID: cred.GID, AtimeNS: atimeNS, MtimeNS: mtimeNS},
	}
	c.claim(ctx, &op)
	return c.commitCreate(ctx, cred, op)
}

// commitCreate sends an OpCreate and waits for its result.
func (c *Client) commitCreate(ctx context.Context, cred cfs.Cred, op cfs.Op) (cfs.Attr, error) {
	s := c.sessions.Current()
	g := c.local.grant(s)
	a, created, err := c.entryOp(ctx, cred, op)
	if err == nil {
		if created { // Others may have ignored an older lease during an absence.
			c.exclusive.adopt(s, &cfs.Result{Attr: a}, op.Dir, g, op.Exclusive)
			c.local.deriveACLs(op.Dir, a, g)
		}
		if c.hasQuotas() {
			c.budgets.spend(account{a.Volume, c.ownersIn(&a)}, cfs.Room{Inodes: 1})
		}
	}
	return a, err
}

// truncateRetry is how long a truncation waits for an earlier one of the same file, which
// the cluster works off in the background.
const truncateRetry = 50 * time.Millisecond

// resize carries out a change of size, and waits while the file is Busy with an earlier one.
func (c *Client) resize(ctx context.Context, cred cfs.Cred, op cfs.Op) (cfs.Attr, error) {
	for {
		a, err := c.change(ctx, cred, op)
		if op.Mask&cfs.SetSize == 0 || !errors.Is(err, cfs.Busy) {
			return a, err
		}
		select {
		case <-time.After(truncateRetry):
		case <-ctx.Done():
			return a, ctxsync.Error(ctx, "set size")
		}
	}
}

// entryOp executes an operation that adds a name to a directory. added is false if a create has
// found an existing file.
func (c *Client) entryOp(ctx context.Context, cred cfs.Cred, op cfs.Op) (a cfs.Attr, added bool, err error) {
	before := c.inodes.find(op.Ino)
	res, err := c.doNaming(ctx, cred, op)
	if err != nil {
		return a, false, err
	}
	if n := c.inodes.find(op.Dir); n != nil {
		n.touch()
	}
	a, err = c.overlay(afterCommand(ctx), res.Attr, before)
	return a, op.Exclusive || res.DirWas != 0, err
}

// doNaming executes a change of a directory's entries, followed by the operations in then, as one
// command. The command also acquires the directory if that pays. The result is that of op.
func (c *Client) doNaming(ctx context.Context, cred cfs.Cred, op cfs.Op, then ...cfs.Op) (*cfs.Result, error) {
	command := append([]cfs.Op{op}, then...)
	s := c.sessions.Current()
	g := c.local.grant(s)
	acquire, slice := c.writeBehind.mayAcquire(ctx, &op)
	if acquire {
		command = append(command, ops.Acquire{Ino: op.Dir, Slice: slice}.Op())
	}
	res, err := c.do(ctx, cred, command...)
	if err != nil {
		return nil, err
	}
	c.writeBehind.policy.noteResult(&res[0], c.leases.Now())
	if acquire {
		dir := &res[len(res)-1]
		if slice && dir.Attr.Owner == s.ID { // The leader has not checked the lease of the listing.
			c.cache.RecallListing(op.Dir)
			defer c.wg.Go(func() { c.returnIdleSlice(op.Dir) })
		}
		c.exclusive.adopt(s, dir, 0, g, false)
	}
	return &res[0], nil
}

// Unlink removes a name that is not a directory. An inode that this client has
// open stays until it is closed.
func (c *Client) Unlink(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	c.prefetch(ctx, c.prefetcher.Unlinking(dir, name, c.leases.Now()))
	if ok, err := c.writeBehind.remove(ctx, cred, cfs.OpUnlink, dir, name); ok || err != nil {
		return err
	}
	return c.removal(ctx, cred, cfs.Op{Kind: cfs.OpUnlink, Dir: dir, Name: name})
}

// Rmdir removes an empty directory.
func (c *Client) Rmdir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string) error {
	victim, _ := c.local.name(dir, name)
	queued, err := c.writeBehind.remove(ctx, cred, cfs.OpRmdir, dir, name)
	if !queued && err == nil {
		err = c.removal(ctx, cred, cfs.Op{Kind: cfs.OpRmdir, Dir: dir, Name: name})
	}
	// With Enforce, no removal is queued, so leases would not help.
	if err == nil && !cred.Enforce {
		c.prefetcher.RemovedDir(dir, victim, c.leases.Now())
	}
	return err
}

func (c *Client) removal(ctx context.Context, cred cfs.Cred, op cfs.Op) error {
	_, err := c.doHolding(ctx, cred, op, op.Dir, op.Name)
	return err
}

// Rename moves a name. The flags are those of renameat2(2). With cfs.RenameWhiteout, the same command
// creates a character device with the number 0 under the old name.
func (c *Client) Rename(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, flags uint32) error {
	if flags&cfs.RenameWhiteout != 0 && flags&cfs.RenameExchange != 0 {
		return cfs.Errorf("rename", cfs.Invalid, "an exchange cannot leave a whiteout")
	}
	op := cfs.Op{Kind: cfs.OpRename, Dir: dir, Name: name, NewDir: newDir, NewName: newName, Flags: flags}
	if flags&cfs.RenameNoreplace != 0 {
		c.claim(ctx, &op)
	}
	return c.rename(ctx, cred, op)
}

// RenameIf is like Rename without flags, but returns cfs.Conflict unless the new name currently
// resolves to target, which must not be 0. The comparison and the rename are atomic.
func (c *Client) RenameIf(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, newDir cfs.Ino, newName string, target cfs.Ino) error {
	if target == 0 {
		return cfs.Errorf("rename", cfs.Invalid, "no target inode given")
	}
	return c.rename(ctx, cred, cfs.Op{Kind: cfs.OpRename, Dir: dir, Name: name, NewDir: newDir, NewName: newName, Ino: target})
}

func (c *Client) rename(ctx context.Context, cred cfs.Cred, op cfs.Op) error {
	n, err := c.prepareRename(ctx, &op)
	if err != nil {
		return err
	}
	if ok, err := c.writeBehind.rename(ctx, cred, op); ok || err != nil {
		return err
	}
	if n != nil {
		if err := n.awaitOthersData(ctx); err != nil {
			return err
		}
	}
	if err = c.renameNow(ctx, cred, op); err != nil && n != nil {
		return cmp.Or(n.takeLoss(), err)
	}
	return err
}

// doHolding runs an operation that may remove the last link of the inode that dir's name resolves to.
// The session holds that inode if this client has it open. The operation names the inode for which
// that was decided, and is retried if another client has changed the entry since, unless the caller
// has named the inode in op.Ino. The operations in then follow in the same command.
func (c *Client) doHolding(ctx context.Context, cred cfs.Cred, op cfs.Op, dir cfs.Ino, name string, then ...cfs.Op) (*cfs.Result, error) {
	guarded := op
	release := c.holdTarget(ctx, &guarded, dir, name)
	res, err := c.doNaming(ctx, cred, guarded, then...)
	if err == nil {
		c.lostName(&res.Attr, guarded.Hold)
	}
	release()
	if op.Ino == 0 && errors.Is(err, cfs.Conflict) || guarded.Flags != op.Flags && errors.Is(err, cfs.Exists) {
		return c.doHoldingAny(ctx, cred, op, then)
	}
	return res, err
}

// doHoldingAny is doHolding for an entry that other clients keep changing. It holds whichever inode
// loses its last link, and releases it afterwards unless it is open.
func (c *Client) doHoldingAny(ctx context.Context, cred cfs.Cred, op cfs.Op, then []cfs.Op) (*cfs.Result, error) {
	defer c.removals.begin(0)()
	op.Hold = true
	res, err := c.doNaming(ctx, cred, op, then...)
	if err == nil && res.Attr.Ino != 0 && res.Attr.Nlink == 0 && !res.Attr.IsDir() {
		n := c.open(res.Attr.Ino) // The last reference releases the hold.
		n.unlinked(true)
		c.release(n)
	}
	return res, err
}

// lostName takes note of an inode that has lost a name.
func (c *Client) lostName(a *cfs.Attr, held bool) {
	if a.Ino == 0 {
		return
	}
	if n := c.inodes.find(a.Ino); n != nil && a.Nlink == 0 {
		n.unlinked(held)
		c.inodes.settle(n)
	}
}

// cachedValue returns a value from the cache or the leader. Deferred attribute changes may change
// or remove extended attributes, but add none. So they are committed first only if there are some.
func (c *Client) cachedValue(ctx context.Context, k metacache.ValueKey) (metacache.Value, error) {
	if n := c.inodes.find(k.Ino); n != nil && n.hasPendingAttrs() {
		if v, err := c.committedValue(ctx, k); err != nil || k.Kind == cfs.QueryListXattr && len(v.Names) == 0 {
			return v, err
		}
		if err := n.flush(ctx); err != nil {
			return metacache.Value{}, err
		}
	}
	return c.committedValue(ctx, k)
}

func (c *Client) committedValue(ctx context.Context, k metacache.ValueKey) (metacache.Value, error) {
	st := c.leases.State()
	if v, ok := c.cache.Value(k, st.LeaseGen); ok && c.leases.Now() < st.ReadUntil {
		if v.Kind != cfs.KindOK {
			return v, cfs.E("query", v.Kind, nil)
		}
		return v, nil
	}
	a, g, err := c.askLeased(ctx, &cfs.Query{Kind: k.Kind, Ino: k.Ino, Name: k.Name})
	if a == nil {
		return metacache.Value{}, err
	}
	v := metacache.Value{Kind: a.Kind, Bytes: a.Value, Names: a.Names, Grant: g}
	if err == nil || errors.Is(err, cfs.NoAttr) {
		c.cache.PutValue(k, v)
	}
	return v, err
}

// Readlink is a symbolic link's target.
func (c *Client) Readlink(ctx context.Context, i cfs.Ino) (string, error) {
	v, err := c.cachedValue(ctx, metacache.ValueKey{Ino: i, Kind: cfs.QueryReadlink})
	return string(v.Bytes), err
}

// Statfs returns the space of the whole file system.
func (c *Client) Statfs(ctx context.Context) (cfs.Statfs, error) { return c.StatfsAt(ctx, 0) }
