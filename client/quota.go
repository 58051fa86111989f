package client

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
)

// The cluster never refuses a write-back, so the client enforces quotas before it accepts a change.
// It charges each one to a budget: a part of the room that the leader last reported for the volume.
const (
	maxBudgetBytes  = 64 << 20
	maxBudgetInodes = 1024
	// budgetTTL is how long a budget lasts, and so how late other clients' usage is noticed.
	budgetTTL = time.Second
)

// account is what a change is charged to. The owners are 0 unless the cluster has quotas for them.
type account struct {
	volume cfs.VolumeID
	owners
}

type owners struct{ uid, gid uint32 }

// ownersIn returns the owners of an inode for its account.
func (c *core) ownersIn(a *cfs.Attr) owners {
	if !c.maps.Current().Volumes.OwnerQuotas {
		return owners{}
	}
	return owners{a.UID, a.GID}
}

// ownersOf returns the owners of n or, if create is not nil, of the inode that this creates in n.
func (n *inode) ownersOf(create *cfs.Op) owners {
	n.mu.Lock()
	defer n.mu.Unlock()
	a := n.overlayLocked()
	if create != nil {
		a, _ = createdAttr(create, &a, nil, 0)
	}
	return n.c.ownersIn(&a)
}

// budgets has a budget for each account that this client has written to. The zero value is empty.
type budgets struct {
	mu sync.Mutex // no other lock is taken under it
	of map[account]*budget
	// spent is a running total of the charges. Each applies to every limited budget, because the
	// volumes may be nested in the same one.
	spent cfs.Room
}

// budget is guarded by budgets.mu.
type budget struct {
	refilling  ctxsync.Mutex
	room       cfs.Room // what was left when budgets.spent was start
	start      cfs.Room
	mapVersion uint64 // a change of any quota changes the map
	expires    time.Time
}

func (b *budget) unlimited() bool { return b.room == cfs.Room{Bytes: cfs.NoLimit, Inodes: cfs.NoLimit} }

// leftLocked returns the room that remains in a budget.
func (q *budgets) leftLocked(b *budget) cfs.Room {
	return subtract(b.room, cfs.Room{Bytes: q.spent.Bytes - b.start.Bytes, Inodes: q.spent.Inodes - b.start.Inodes})
}

func (q *budgets) getLocked(v account) *budget {
	b := q.of[v]
	if b == nil {
		if q.of == nil || len(q.of) >= cfs.MaxVolumes {
			q.of = map[account]*budget{}
		}
		b = &budget{refilling: ctxsync.NewMutex()}
		q.of[v] = b
	}
	return b
}

// take charges need to a volume's budget. If that is too small or too old, it returns the budget to
// refill.
func (q *budgets) take(v account, need cfs.Room, mapVersion uint64) (short *budget) {
	q.mu.Lock()
	defer q.mu.Unlock()
	b := q.getLocked(v)
	left := q.leftLocked(b)
	if b.mapVersion != mapVersion || left.Bytes < need.Bytes || left.Inodes < need.Inodes || !b.unlimited() && time.Now().After(b.expires) {
		return b
	}
	q.spendLocked(b, need)
	return nil
}

// spend charges a change that was not, or could not be, refused.
func (q *budgets) spend(v account, used cfs.Room) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.spendLocked(q.of[v], used)
}

// spendAnywhere is spend for a change whose account is not known.
func (q *budgets) spendAnywhere(used cfs.Room) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.spendLocked(nil, used)
}

// spendLocked charges all limited budgets, in constant time. It charges nothing if b is unlimited.
func (q *budgets) spendLocked(b *budget, used cfs.Room) {
	if b != nil && b.unlimited() {
		return
	}
	if used.Bytes > math.MaxUint64-q.spent.Bytes || used.Inodes > math.MaxUint64-q.spent.Inodes {
		// Restart the total before it overflows.
		for _, o := range q.of {
			o.room, o.start = q.leftLocked(o), cfs.Room{}
		}
		q.spent = cfs.Room{}
	}
	q.spent.Bytes += used.Bytes
	q.spent.Inodes += used.Inodes
}

func subtract(r, used cfs.Room) cfs.Room {
	minus := func(a, b uint64) uint64 {
		if a == cfs.NoLimit {
			return a
		}
		return a - min(a, b)
	}
	return cfs.Room{Bytes: minus(r.Bytes, used.Bytes), Inodes: minus(r.Inodes, used.Inodes)}
}

// fill gives a volume's budget a part of room, and charges need, which must fit.
func (q *budgets) fill(v account, room, need cfs.Room, mapVersion uint64) {
	if room.Bytes != cfs.NoLimit {
		room.Bytes = min(room.Bytes, need.Bytes+maxBudgetBytes)
	}
	if room.Inodes != cfs.NoLimit {
		room.Inodes = min(room.Inodes, need.Inodes+maxBudgetInodes)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	b := q.getLocked(v)
	b.room, b.start, b.mapVersion, b.expires = room, q.spent, mapVersion, time.Now().Add(budgetTTL)
	q.spendLocked(b, need)
}

// hasQuotas reports whether any volume has a quota.
func (c *core) hasQuotas() bool { return c.maps.Current().Volumes.Quotas }

// admit returns cfs.QuotaExceeded unless the volume of n has room for need, for its owners. growth,
// if not nil, returns the exact bytes for a need that is only an upper bound.
func (n *inode) admit(ctx context.Context, of owners, need cfs.Room, growth func() (uint64, error)) error {
	c := n.c
	v, err := n.volume(ctx)
	if err != nil {
		return err
	}
	b := c.budgets.take(account{v, of}, need, c.maps.Current().Version)
	if b == nil {
		return nil
	}
	if err := b.refilling.Lock(ctx); err != nil {
		return err
	}
	defer b.refilling.Unlock()
	if c.budgets.take(account{v, of}, need, c.maps.Current().Version) == nil {
		return nil
	}
	return n.refill(ctx, of, need, growth)
}

// refill is the slow path of admit. It commits this client's dirty data only if the answer depends
// on it.
func (n *inode) refill(ctx context.Context, of owners, need cfs.Room, growth func() (uint64, error)) error {
	c := n.c
	for committed := false; ; {
		var dirty cfs.Room
		if !committed {
			dirty.Bytes = c.memory.inUse()
		}
		c.holds.wait(ctx)
		m := c.maps.Current()
		a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryStatfs, Ino: n.ino, WithAttrs: true, Cred: cfs.Cred{UID: of.uid, GID: of.gid}})
		if err != nil {
			return err
		}
		switch room := subtract(a.Room, dirty); {
		case a.Attr.Ino == 0: // The inode is gone, so the answer is about no volume.
			return nil
		case room.Bytes >= need.Bytes && room.Inodes >= need.Inodes:
			n.noteVolume(volumeSeen{a.Attr.Volume, max(m.Volumes.Version, a.Attr.Gen)})
			c.budgets.fill(account{a.Attr.Volume, of}, room, need, m.Version)
			return nil
		case growth != nil:
			need.Bytes, err = growth()
			growth = nil
		case (a.Room.Bytes < need.Bytes || a.Room.Inodes < need.Inodes) && (committed || !slices.ContainsFunc(c.inodes.all(), (*inode).isEmptied)):
			return cfs.E("write", cfs.QuotaExceeded, nil)
		default:
			committed, err = true, c.commitAll(ctx, c.inodes.all())
		}
		if err != nil {
			return err
		}
	}
}

// ExemptFromQuota makes quotas count, but never refuse, what the handle writes or copies at offsets
// from off. The caller is about to free as many bytes, such as those of a file that this one
// replaces.
func (f *File) ExemptFromQuota(off uint64) { f.exemptFrom.Store(&off) }

type inodeExemptionKey struct{}

// WithInodeExemption returns a context in which quotas count new inodes, but do not refuse them.
// The caller is about to free as many. It has no effect below [cfs.LevelSuspension].
func WithInodeExemption(ctx context.Context) context.Context {
	return context.WithValue(ctx, inodeExemptionKey{}, true)
}

// exemptCreates applies WithInodeExemption to the operations of a command.
func exemptCreates(ctx context.Context, ops []cfs.Op) {
	for i := range ops {
		if ops[i].Kind == cfs.OpCreate {
			ops[i].KeepSize = ctx.Value(inodeExemptionKey{}) != nil
		}
	}
}

// checkedBytes returns how many bytes at the start of a range quotas can refuse.
func (f *File) checkedBytes(off, size uint64) uint64 {
	if from := f.exemptFrom.Load(); from != nil {
		return min(size, *from-min(*from, off))
	}
	return size
}

// admitWrite checks the quotas for a write. Data that the application has already stored is only
// counted.
func (f *File) admitWrite(ctx context.Context, off, size uint64, from Origin) error {
	if checked := f.checkedBytes(off, size); checked < size {
		defer f.n.spend(cfs.Room{Bytes: size - checked})
		size = checked
	}
	need := cfs.Room{Bytes: size}
	switch {
	case from.Deferred:
		f.n.spend(need)
		return nil
	case f.appends():
		return f.n.admit(ctx, f.n.ownersOf(nil), need, nil)
	}
	return f.n.admit(ctx, f.n.ownersOf(nil), need, func() (uint64, error) { return f.n.unallocated(ctx, off, off+size) })
}

// spend is budgets.spend for the volume that the inode was last seen in.
func (n *inode) spend(used cfs.Room) {
	if n.c.hasQuotas() {
		n.mu.Lock()
		v, _ := n.volumeLocked(0)
		n.mu.Unlock()
		n.c.budgets.spend(account{v, n.ownersOf(nil)}, used)
	}
}

// unallocated commits the inode's dirty data, and returns how many bytes of [off, end) no extent
// covers.
func (n *inode) unallocated(ctx context.Context, off, end uint64) (uint64, error) {
	if err := n.flush(ctx); err != nil {
		return 0, err
	}
	holes := end - off
	for off < end {
		x, err := n.extentsAt(ctx, off)
		if err != nil {
			return 0, err
		}
		for i := range x.rows {
			if lo, hi := max(x.rows[i].Off, off), min(x.rows[i].End(), end, x.hi); lo < hi {
				holes -= hi - lo
			}
		}
		off = x.hi
	}
	return holes, nil
}

// volumeSeen is the volume of an inode as of a cfs.VolumeSummary.Version.
type volumeSeen struct {
	id      cfs.VolumeID
	version uint64
}

// volumeLocked returns the newest known volume of the inode, and whether that is as new as version.
func (n *inode) volumeLocked(version uint64) (cfs.VolumeID, bool) {
	if n.attr.Gen > n.volumeSeen.version {
		return n.attr.Volume, n.attr.Gen >= version
	}
	return n.volumeSeen.id, n.volumeSeen.version >= version
}

func (n *inode) noteVolume(seen volumeSeen) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if seen.version >= n.volumeSeen.version {
		n.volumeSeen = seen
	}
}

// volume returns the inode's volume. It asks the leader once after volumes have changed, because
// relabelling recalls no lease.
func (n *inode) volume(ctx context.Context) (cfs.VolumeID, error) {
	version := n.c.maps.Current().Volumes.Version
	n.mu.Lock()
	v, current := n.volumeLocked(version)
	n.mu.Unlock()
	if current {
		return v, nil
	}
	a, err := n.c.ask(ctx, &cfs.Query{Kind: cfs.QueryStatfs, Ino: n.ino})
	if err != nil {
		return 0, err
	}
	if a.Attr.Ino == 0 { // It is gone.
		return v, nil
	}
	n.noteVolume(volumeSeen{a.Attr.Volume, version})
	return a.Attr.Volume, nil
}

// inOneVolume reports whether two directories are known to be in the same volume.
func inOneVolume(ctx context.Context, a, b *inode) bool {
	if a == b {
		return true
	}
	va, errA := a.volume(ctx)
	vb, errB := b.volume(ctx)
	return errA == nil && errB == nil && va == vb
}

// HasQuota reports whether a byte quota or a rate limit on bytes may apply to an inode. A front end
// must then not accept data without passing it to Write.
func (c *Client) HasQuota(ctx context.Context, i cfs.Ino) bool {
	if limited := c.sessions.Bytes.Limited(); limited || !c.hasQuotas() {
		return limited
	}
	n := c.inodes.find(i)
	if n == nil {
		return true
	}
	left, err := n.budgetBytes(ctx)
	return err != nil || left != cfs.NoLimit
}

// budgetBytes returns the bytes in the current budget of the inode's volume.
func (n *inode) budgetBytes(ctx context.Context) (uint64, error) {
	of := n.ownersOf(nil)
	if err := n.admit(ctx, of, cfs.Room{}, nil); err != nil {
		return 0, err
	}
	v, err := n.volume(ctx)
	q := &n.c.budgets
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.leftLocked(q.getLocked(account{v, of})).Bytes, err
}

// commitIfShort prepares for a change of up to size bytes that the leader checks against the
// quotas. Unless the budget covers it, the leader must first see this client's dirty data.
func (n *inode) commitIfShort(ctx context.Context, size uint64) error {
	c := n.c
	if !c.hasQuotas() || c.memory.inUse() == 0 {
		return nil
	}
	if left, err := n.budgetBytes(ctx); err != nil || left >= size {
		return err
	}
	return c.commitAll(ctx, c.inodes.all())
}

// StatfsAt is like Statfs, but limited to the quotas of an inode's volume.
func (c *Client) StatfsAt(ctx context.Context, i cfs.Ino) (cfs.Statfs, error) {
	a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryStatfs, Ino: i})
	if err != nil {
		return cfs.Statfs{}, err
	}
	return a.Statfs, nil
}

// OwnerUsage is the usage of a volume, and of a user or a group in it.
type OwnerUsage struct {
	Volume cfs.Volume // without its path
	// Owner has the limits that apply, including defaults. Its usage is zero unless Counted is set.
	Owner   cfs.OwnerQuota
	Counted bool
}

// UsageOf returns the usage and the quota of an owner in the volume of an inode.
func (c *Client) UsageOf(ctx context.Context, i cfs.Ino, kind cfs.OwnerKind, id uint32) (u OwnerUsage, err error) {
	if level := c.maps.Current().Level; level < cfs.LevelTenants {
		return u, cfs.Errorf("", cfs.Unsupported, "user quotas need feature level %d, but the cluster is at level %d", cfs.LevelTenants, level)
	}
	// The last query finds any row.
	rows := []cfs.OwnerQuota{{Kind: kind, ID: id}, {Kind: kind, ID: cfs.DefaultOwner}, {}}
	for n, row := range rows {
		a, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryOwnerQuotas, Ino: i.Live(), Off: row.Position(), Limit: 1, WithAttrs: true})
		if err != nil || len(a.Volumes) == 0 {
			return u, err
		}
		if u.Volume, u.Counted = a.Volumes[0], len(a.OwnerQuotas) > 0; u.Counted && a.OwnerQuotas[0].Position() == row.Position() {
			rows[n] = a.OwnerQuotas[0]
		}
	}
	u.Owner = rows[0]
	u.Owner.Quota = u.Owner.Effective(rows[1].Quota)
	return u, nil
}
