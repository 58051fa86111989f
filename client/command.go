package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/expiry"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/wire"
)

// do executes operations as one command, exactly once. A refusal is returned as an error.
func (c *Client) do(ctx context.Context, cred cfs.Cred, ops ...cfs.Op) ([]cfs.Result, error) {
	if err := c.pace(ctx, 0); err != nil {
		return nil, err
	}
	exemptCreates(ctx, ops)
	for deadline := expiry.Deadline(ctx); ; {
		s := c.sessions.Current()
		res, unsure, err := c.doIn(ctx, s, cred, ops)
		// A new leader withdraws the commands whose deadlines are by its predecessor's clock.
		if cfs.KindOf(err) == cfs.Expired && ctx.Err() == nil && time.Now().Before(deadline) {
			c.sessions.AwaitClock(ctx)
			continue
		}
		// Only the outermost kind counts: a command must not outlive the lost data that it followed.
		if cfs.KindOf(err) == cfs.NoSession && !unsure && c.sessions.Current() != s {
			continue // it was not executed, so retry it in the new session
		}
		return res, err
	}
}

// doIn executes a command in a session, and replaces the session if it has expired. unsure reports
// that an attempt before the last may have been executed too.
func (c *Client) doIn(ctx context.Context, s *session.Session, cred cfs.Cred, ops []cfs.Op) (res []cfs.Result, unsure bool, err error) {
	g := &directGuard{c: c, ctx: ctx, session: s, ops: ops, fences: c.fences.count.Load()}
	if err := cmp.Or(c.standIns.Load().Check(ops), g.Check()); err != nil {
		return nil, false, err
	}
	direct := c.writeBehind.describe(ops)
	by := loss.CallerOf(ctx).Writer()
	direct.User, direct.Shell = by.User, by.Shell.User
	// After this, the earlier changes have succeeded or failed. The guard runs again before the
	// command is sent, and so sees a stop that one of them has caused.
	leave, err := c.queue.Admit(ctx, direct)
	k := &command{Command: session.Command{Guard: g}, leave: leave}
	if err != nil {
		k.leaveQueue()
		return nil, false, err
	}
	return c.execute(ctx, k, s, cred, ops)
}

// afterCommand returns the context for the rest of a call whose command has taken effect. A caller that
// needs the outcome must not get an error because it has given up meanwhile.
func afterCommand(ctx context.Context) context.Context {
	if wait := expiry.Settlement(ctx); wait != nil {
		return wait
	}
	return ctx
}

// directGuard is the session.Guard of a command whose caller waits for it.
type directGuard struct {
	c       *Client
	ctx     context.Context
	session *session.Session
	ops     []cfs.Op
	fences  uint64 // userFences.count when the call began
}

// Check implements session.Guard.
func (g *directGuard) Check() error {
	return cmp.Or(
		g.c.checkFence(g.ctx, g.session, g.ops),
		g.c.fences.check(loss.CallerOf(g.ctx).User(), g.fences, g.ops),
		g.c.checkStopped(g.ctx, g.ops),
	)
}

// execute is doIn for a command that need not wait for the queue.
func (c *Client) execute(ctx context.Context, k *command, s *session.Session, cred cfs.Cred, ops []cfs.Op) (res []cfs.Result, unsure bool, err error) {
	if err := c.beginCommand(ctx, k, s, cred, ops); err != nil {
		return nil, false, err
	}
	return c.finishCommand(ctx, k)
}

// command is a command that the cache and the commit queue know of.
type command struct {
	session.Command
	change *metacache.Change
	leave  func() // from commitqueue.Queue.Admit, or nil
}

// leaveQueue is called when the command can no longer take effect.
func (k *command) leaveQueue() {
	if k.leave != nil {
		k.leave()
	}
}

// beginCommand numbers a command, and tells the cache about it. If it succeeds, the caller must call
// finishCommand.
func (c *Client) beginCommand(ctx context.Context, k *command, s *session.Session, cred cfs.Cred, ops []cfs.Op) error {
	c.sessions.Ops.Charge(1)
	if err := c.sessions.Begin(ctx, &k.Command, s, cred, ops); err != nil {
		k.leaveQueue()
		return err
	}
	k.change = c.cache.Begin(c.local.grant(s), ops, c.local.name)
	return nil
}

// finishCommand is the rest of doIn.
func (c *Client) finishCommand(ctx context.Context, k *command) (res []cfs.Result, unsure bool, err error) {
	reply, unsure, err := c.sessions.Finish(ctx, &k.Command)
	if err != nil {
		c.fence(k)
		return nil, unsure, err
	}
	defer k.leaveQueue()
	c.ended(k.change, reply)
	if reply.Kind == cfs.NoSession {
		if err = c.sessions.Replace(ctx, k.In); err != nil {
			return nil, unsure, err
		}
	}
	if reply.Kind != cfs.KindOK {
		return nil, unsure, cfs.E(session.OpName(k.Ops, int(reply.Failed)), reply.Kind, nil)
	}
	return reply.Results, unsure, nil
}

// ended applies the results of a command to the inodes and the cache.
func (c *Client) ended(ch *metacache.Change, reply *cfs.Reply) {
	for i := range reply.Results { // the last first: all of one command are of one generation
		r := &reply.Results[len(reply.Results)-1-i]
		for _, a := range [...]*cfs.Attr{&r.Attr, &r.Dir, &r.NewDir} {
			if n := c.inodes.find(a.Ino); n != nil && a.Ino != 0 {
				n.observe(*a)
			}
		}
	}
	if st := c.leases.State(); st.LeaseGen != ch.Grant.LeaseGen || c.leases.Now() >= st.ReadUntil {
		ch.Expired = slices.ContainsFunc(ch.Dirs, func(dir cfs.Ino) bool { return !c.inodes.holdsLease(dir) })
	}
	if ch.End(reply.Results, reply.Leased) {
		c.leases.Invalidate()
	}
}

// fence settles a command whose outcome is unknown. Until it can no longer take effect, its keys
// miss the cache and nothing is queued for its inodes.
func (c *Client) fence(k *command) {
	ch, leave := k.change, k.leaveQueue
	if c.ctx.Err() != nil || ch.Empty() {
		leave()
		return
	}
	ch.Abandon()
	c.wg.Go(func() {
		defer leave()
		c.sessions.Fence(&k.Command)
		for _, i := range ch.Inos {
			c.reread(i)
		}
		if ch.Fenced() {
			c.leases.Invalidate()
		}
		c.frontEnd.invalidate(func(o Observer) { // it may have taken effect although it returned an error
			for _, dir := range ch.Dirs {
				o.ForgetNames(dir)
			}
			for _, i := range ch.Inos {
				o.ForgetInode(i)
			}
		})
	})
}

// reread refreshes an inode's entry in the table from the leader.
func (c *Client) reread(i cfs.Ino) {
	for c.ctx.Err() == nil {
		n := c.inodes.find(i)
		if n == nil {
			return
		}
		a, _, err := c.askLeased(c.ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: i})
		n.dropExtents()
		if err == nil {
			n.observe(a.Attr)
		}
		if err == nil || !wire.Transient(err) {
			return
		}
		ctxtime.Sleep(c.ctx, session.RetryEvery)
	}
}

// askLeased is like ask, and requests leases. The answer may be cached under the grant.
func (c *Client) askLeased(ctx context.Context, q *cfs.Query) (*cfs.Answer, metacache.Grant, error) {
	if s := c.snapshot.Load(); s != nil && s.cache.Covers(q) {
		return s.ask(ctx, q)
	}
	return c.askWithLeases(ctx, q)
}

// askWithLeases is askLeased without the SnapshotLease.
func (c *Client) askWithLeases(ctx context.Context, q *cfs.Query) (*cfs.Answer, metacache.Grant, error) {
	// Wait before the grant is taken: queued operations that commit after that would void it.
	if err := c.queue.AwaitQuery(ctx, q); err != nil {
		return nil, metacache.Grant{}, err
	}
	asked := c.cache.Clock() // first, so that a recall in the new generation counts
	st := c.leases.State()
	q.Session, q.Epoch = st.Session, st.Epoch
	q.WithACLs = c.wantsACLs(q)
	q.KeepAhead = c.keeps.used.Load()
	a, err := c.ask(ctx, q)
	g := metacache.Grant{LeaseGen: st.LeaseGen, Clock: asked}.If(a != nil && a.Leased && st.Epoch != 0)
	if q.WithACLs && a != nil {
		c.cacheACLs(a, g)
	}
	return a, g, err
}

// ask sends a query after the queued operations that it depends on; see session.Conn.Query.
func (c *Client) ask(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	if err := c.queue.AwaitQuery(ctx, q); err != nil {
		return nil, err
	}
	return c.query(ctx, q)
}

// query is ask without the wait.
func (c *Client) query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	if err := c.pace(ctx, 1); err != nil {
		return nil, err
	}
	c.queries.begun.Add(1)
	defer c.queries.ended.Add(1)
	if t := c.standIns.Load(); t != nil {
		return t.Query(ctx, q, c.conn.Query)
	}
	return c.conn.Query(ctx, q)
}

// submit is doIn for a caller that needs no results.
func (c *Client) submit(ctx context.Context, s *session.Session, ops ...cfs.Op) error {
	_, _, err := c.doIn(ctx, s, cfs.Cred{}, ops)
	return err
}
