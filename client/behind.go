package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/optrace"
)

// Bounds of what is done to names in memory first.
const (
	// maxBehind bounds the operations that are not committed: who makes one more waits.
	maxBehind = 4096
	// maxBehindOps bounds those of one command.
	maxBehindOps = 128
	// gatherFor is how long an operation that nobody waits for may wait for others to go with it.
	gatherFor = 50 * time.Millisecond
	// rejoinFor bounds how long a command that is waited for waits for those whom the last one has let go: they often come again,
	// and else half of them miss each command.
	rejoinFor = 5 * time.Millisecond
	// inosAhead is how many inode numbers the session asks for at a time: it asks again when half are used.
	inosAhead = 4096
)

// behind is the queue of what this client has done to the names and attributes of directories that it owns, in memory:
// commands follow, one at a time and in order, each when it is full, when somebody waits for it, or gatherFor later.
//
// Nothing that is pending meets another command or query: those that name an inode which a pending operation
// concerns wait for that one (enter, await), and nothing new is queued for an inode while a command of the other kind is
// on its way to it (direct). So they see the queue as if it had been durable all the time.
type behind struct {
	on     bool
	making sync.Mutex   // puts the makers in sequence; taken before all other locks
	left   atomic.Int64 // operations that are pending

	mu      sync.Mutex // of what follows; nothing is called under it
	queue   []*pending // oldest first, with those on their way
	next    uint64     // number of the newest
	done    uint64     // all up to it have ended
	urgent  uint64     // somebody waits for all up to it
	sent    uint64     // the newest of the last command
	waiters int        // how many wait for what is not sent
	let     int        // and for the last command; when it has ended they may come again
	rejoin  time.Time  // until then
	began   time.Time  // when the last command was taken
	last    map[cfs.Ino]newest
	direct  map[cfs.Ino]int // other commands on their way, by what they name
	blind   int             // those of which it is not known what they change
	limit   int             // operations of the next command, where the last was refused
	sending bool
	moved   chan struct{} // closed and replaced when done rises or inode numbers arrive
	hurry   chan struct{} // the next command is to go now

	numbers []inoRange
	asking  bool
}

// inoRange is inode numbers that a session may use: [first, end).
type inoRange struct {
	sess       *session.Session
	first, end cfs.Ino
}

// pending is an operation that has been done in memory.
type pending struct {
	num  uint64
	sess *session.Session
	cred cfs.Cred
	op   cfs.Op
	on   []pendingOn

	// Of a commit that goes with names: its other operations, and who waits for it. See ride.
	more []cfs.Op
	done chan<- carried // room for one
	res  []cfs.Result   // of its operations, when it has landed
}

// pendingOn is what a pending operation changes of an inode.
type pendingOn struct {
	ino   cfs.Ino
	n     *inode // nil where the client keeps nothing of it
	links int
	isDir bool // a directory whose names it changes
	moves bool // only where its name is: what it contains can be asked for meanwhile
}

// newest are the numbers of the newest pending operations that concern an inode, and of those that do more than move it.
type newest struct{ any, inside uint64 }

// naming is what pending operations change of an inode, guarded by inode.mu.
type naming struct {
	queued  int // how many concern it: what the cluster says of it meanwhile is older
	links   int
	set     folded // its other attributes, of the last change of each
	plain   bool   // a directory that is known to have no default ACL
	riding  uint64 // the number of a queued commit that no caller has waited for yet, or 0
	aclSets int    // commands that change the default ACL
}

// apply makes the changes to a.
func (m *naming) apply(a *cfs.Attr) {
	if m.queued == 0 {
		return
	}
	a.Nlink = uint32(int(a.Nlink) + m.links)
	m.set.apply(a)
}

func newBehind(on bool) behind {
	return behind{on: on, last: map[cfs.Ino]newest{}, direct: map[cfs.Ino]int{}, moved: make(chan struct{}), hurry: make(chan struct{}, 1)}
}

// concerned is what a command names, or that it may change any inode.
func (c *Client) concerned(ops []cfs.Op) (inos []cfs.Ino, any bool) {
	add := func(i cfs.Ino) {
		if i != 0 {
			inos = append(inos, i)
		}
	}
	at := func(dir cfs.Ino, name string) {
		i, known := c.cachedName(dir, name)
		add(i)
		any = any || !known
	}
	for i := range ops {
		op := &ops[i]
		add(op.Ino)
		switch op.Kind {
		case cfs.OpCreate, cfs.OpLink, cfs.OpUnlink:
			add(op.Dir)
		case cfs.OpRmdir:
			add(op.Dir)
			at(op.Dir, op.Name)
		case cfs.OpRename:
			add(op.Dir)
			add(op.NewDir)
			at(op.Dir, op.Name)
			at(op.NewDir, op.NewName)
		}
	}
	return inos, any
}

// enter waits until nothing pending concerns what a command names, and keeps it so until leave is called.
func (c *Client) enter(ctx context.Context, ops []cfs.Op) (leave func(), err error) {
	b := &c.behind
	if !b.on || len(ops) == 0 {
		return func() {}, nil
	}
	inos, any := c.concerned(ops)
	by := func(d int) {
		for _, i := range inos {
			if b.direct[i] += d; b.direct[i] == 0 {
				delete(b.direct, i)
			}
		}
		if any {
			b.blind += d
		}
	}
	b.mu.Lock()
	by(1)
	upTo := b.newestLocked(inos, any)
	b.mu.Unlock()
	leave = func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		by(-1)
	}
	if err := c.awaitNumber(ctx, upTo); err != nil {
		leave()
		return nil, err
	}
	return leave, nil
}

// newestLocked is the newest pending operation that concerns one of inos, or any; 0 for none.
func (b *behind) newestLocked(inos []cfs.Ino, any bool) (num uint64) {
	if any {
		return b.next
	}
	for _, i := range inos {
		num = max(num, b.last[i].any)
	}
	return num
}

// await waits until what is pending for inodes, or all that is, has ended.
func (c *Client) await(ctx context.Context, all bool, inos ...cfs.Ino) error {
	b := &c.behind
	if b.left.Load() == 0 {
		return nil
	}
	b.mu.Lock()
	num := b.newestLocked(inos, all)
	b.mu.Unlock()
	return c.awaitNumber(ctx, num)
}

// awaitAsked waits until nothing pending concerns what a query is about. What a file contains does not depend on where its name is.
func (c *Client) awaitAsked(ctx context.Context, q *cfs.Query) error {
	b := &c.behind
	if b.left.Load() == 0 {
		return nil
	}
	b.mu.Lock()
	num := b.last[q.Ino].inside
	if q.Kind != cfs.QueryExtents {
		num = b.newestLocked([]cfs.Ino{q.Ino, q.Dir}, q.Kind == cfs.QueryStatfs)
	}
	b.mu.Unlock()
	return c.awaitNumber(ctx, num)
}

// concerns reports that something pending concerns an inode.
func (b *behind) concerns(i cfs.Ino) bool {
	if b.left.Load() == 0 {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.last[i].any != 0
}

func (c *Client) awaitNumber(ctx context.Context, num uint64) error {
	c.behind.expedite(num)
	return c.awaitBehind(ctx, func(b *behind) bool { return b.done >= num })
}

// expedite has what is pending up to num go at once.
func (b *behind) expedite(num uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if num <= b.done {
		return
	}
	b.urgent = max(b.urgent, num) // also of what is on its way: it may come back
	if num <= b.sent {
		b.let++
		return
	}
	b.waiters++
	ctxsync.Signal(b.hurry)
}

// awaitBehind waits for something of the queue.
func (c *Client) awaitBehind(ctx context.Context, ready func(*behind) bool) error {
	b := &c.behind
	defer optrace.From(ctx).Since(optrace.Names, time.Now())
	for {
		b.mu.Lock()
		is, moved := ready(b), b.moved
		b.mu.Unlock()
		if is {
			return nil
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return ctxsync.Error(ctx, "wait for queued directory changes")
		case <-c.ctx.Done():
			return cfs.E("wait for queued directory changes", cfs.Closed, nil)
		}
	}
}

// SyncDir returns when all that was done to the names of a directory is durable. A failure is told once.
func (c *Client) SyncDir(ctx context.Context, dir cfs.Ino) error {
	if err := c.await(ctx, false, dir); err != nil {
		return err
	}
	if n := c.find(dir); n != nil {
		return n.untold()
	}
	return nil
}

// mayQueueLocked reports that nothing stands against an operation on inodes which is not sent at once.
func (b *behind) mayQueueLocked(on []pendingOn) bool {
	for i := range on {
		if b.direct[on[i].ino] > 0 {
			return false
		}
	}
	return b.blind == 0
}

// push queues an operation; false where a command is on its way to what it changes. with is called before it can
// be sent. Of what it changes the caller holds the locks.
func (c *Client) push(p *pending, with func() bool) bool {
	b := &c.behind
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.readOnly() || !b.mayQueueLocked(p.on) || !with() {
		return false
	}
	b.next++
	p.num = b.next
	b.queue = append(b.queue, p)
	b.left.Add(1)
	c.stats.behindOps.Add(1)
	for i := range p.on {
		l := b.last[p.on[i].ino]
		if l.any = p.num; !p.on[i].moves {
			l.inside = p.num
		}
		b.last[p.on[i].ino] = l
	}
	switch {
	case !b.sending:
		b.sending = true
		c.wg.Add(1)
		go c.sendBehind()
	case len(b.queue) == maxBehindOps:
		ctxsync.Signal(b.hurry)
	}
	return true
}

// sendBehind sends what is queued until nothing is.
func (c *Client) sendBehind() {
	defer c.wg.Done()
	for {
		c.gather()
		batch := c.behind.take()
		if len(batch) == 0 {
			return
		}
		c.carryBehind(batch)
	}
}

// gather gives the next command time to grow.
func (c *Client) gather() {
	until := time.Now().Add(c.commitDelay(gatherFor))
	for {
		wait := c.behind.growFor(until)
		if wait <= 0 {
			return
		}
		timer := time.NewTimer(wait)
		select {
		case <-c.behind.hurry:
		case <-timer.C:
		case <-c.ctx.Done():
			return
		}
		timer.Stop()
	}
}

// growFor returns how long the next command may wait for more operations. If no caller waits for it,
// that is up to until.
func (b *behind) growFor(until time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case len(b.queue) == 0 || len(b.queue) >= maxBehindOps || b.limit != 0:
		return 0
	case b.urgent <= b.done:
		return time.Until(until)
	case b.waiters >= b.let:
		return 0
	}
	return time.Until(b.rejoin)
}

// take is what the next command carries: operations of one session and one user.
func (b *behind) take() []*pending {
	b.mu.Lock()
	defer b.mu.Unlock()
	n, limit := 0, maxBehindOps
	if b.limit > 0 {
		limit = b.limit
	}
	b.limit = 0
	ops, extents, inline := 0, 0, uint64(0)
	for n < len(b.queue) && n < limit {
		p, first := b.queue[n], b.queue[0]
		ops, extents, inline = ops+1+len(p.more), extents+len(p.op.Extents), inline+inlineOf(p.op.Extents)
		if p.sess != first.sess || p.cred.UID != first.cred.UID || p.cred.GID != first.cred.GID ||
			n > 0 && (ops > maxBehindOps || extents > maxBatchExtents || inline > maxBatchInline) {
			break
		}
		n++
	}
	if n == 0 {
		b.sending = false
		return nil
	}
	b.sent, b.began, b.let = b.queue[n-1].num, time.Now(), 0
	if b.urgent <= b.sent { // else some wait for more than this
		b.let, b.waiters = b.waiters, 0
	}
	return b.queue[:n:n]
}

// ended takes the oldest n operations out of the queue.
func (b *behind) ended(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.queue[:n] {
		b.done = p.num
		for i := range p.on {
			if b.last[p.on[i].ino].any == p.num {
				delete(b.last, p.on[i].ino)
			}
		}
	}
	clear(b.queue[:n])
	if b.queue = b.queue[n:]; len(b.queue) == 0 {
		b.queue = nil
	}
	b.left.Add(-int64(n))
	now := time.Now()
	b.let += b.waiters // who waits already goes with them
	b.rejoin = now.Add(min(now.Sub(b.began)/2, rejoinFor))
	close(b.moved)
	b.moved = make(chan struct{})
}

// carryBehind carries out operations as one command. It is never given up while the client lives: what it does
// has been seen.
func (c *Client) carryBehind(batch []*pending) {
	s := batch[0].sess
	ops := make([]cfs.Op, 0, len(batch))
	for _, p := range batch {
		ops = append(append(ops, p.op), p.more...)
	}
	g := c.grantOf(s)
	c.stats.behindCommands.Add(1)
	ctx, end := c.conn.BeginTrace(optrace.Names, 0)
	reply, err := c.sessions.Submit(ctx, s, batch[0].cred, ops)
	end(err)
	if err == nil && reply.Kind == cfs.NoSession {
		if err := c.sessions.Replace(c.ctx, s); err != nil {
			c.log.Warn("failed to open a new session after the previous one expired", "err", err)
		}
	}
	b := &c.behind
	switch {
	case err == nil && reply.Kind == cfs.KindOK:
		c.landed(batch, reply, g)
	case err == nil && reply.Kind == cfs.TooBig && len(batch) > 1:
		b.retry(len(batch) / 2)
		return
	case err == nil && reply.Kind != cfs.NoSession && at(batch, int(reply.Failed)) > 0: // those before it are carried out without it
		b.retry(at(batch, int(reply.Failed)))
		return
	case err == nil && reply.Kind != cfs.NoSession:
		batch = batch[:1]
		c.failed(batch[0], cfs.E(session.OpName(ops, int(reply.Failed)), reply.Kind, nil))
	default:
		if err == nil {
			err = cfs.E("commit directory changes", cfs.NoSession, nil)
		}
		for _, p := range batch {
			c.failed(p, err)
		}
	}
	b.ended(len(batch))
}

// retry has the next command carry only the oldest n operations.
func (b *behind) retry(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit = n
}
