package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Times of a request to the leader.
const (
	// metaAttempt bounds an attempt without progress: a leader that is paused is left for another.
	metaAttempt = 2 * time.Second
	minBackoff  = 5 * time.Millisecond
	maxBackoff  = 200 * time.Millisecond
	// complainAfter is when an operation that waits for the cluster is logged.
	complainAfter = 5 * time.Second
	complainEvery = 30 * time.Second
	// fenceAfter is how often the cluster is told that a command that was given up is done with.
	fenceAfter = 50 * time.Millisecond
)

// do carries out operations as one command, exactly once, and returns their
// results. A refusal is an Error of the reply's kind.
func (c *Client) do(ctx context.Context, cred cfs.Cred, ops ...cfs.Op) ([]cfs.Result, error) {
	exemptCreates(ctx, ops)
	for {
		s := c.session.Load()
		res, unsure, err := c.doIn(ctx, s, cred, ops)
		if errors.Is(err, cfs.NoSession) && !unsure && c.session.Load() != s {
			continue // it was never carried out: do it in the new session
		}
		return res, err
	}
}

// doIn executes a command in a session, and replaces the session if it has expired. unsure reports
// that an attempt before the last may have been executed too.
func (c *Client) doIn(ctx context.Context, s *session, cred cfs.Cred, ops []cfs.Op) (res []cfs.Result, unsure bool, err error) {
	k, err := c.beginCommand(ctx, s, cred, ops)
	if err != nil {
		return nil, false, err
	}
	return c.finishCommand(ctx, k)
}

// command is a command that has a sequence number and one of the client's command slots.
type command struct {
	cfs.Command
	sess  *session
	call  *wire.LeaderCall // nil unless the first attempt was started in advance
	reply wirepb.Reply

	// Set by beginCommand.
	change *metacache.Change
	leave  func()
}

// beginCommand orders a command after the queued operations that it depends on, and tells the cache
// about it. If it succeeds, the caller must call finishCommand.
func (c *Client) beginCommand(ctx context.Context, s *session, cred cfs.Cred, ops []cfs.Op) (*command, error) {
	if err := c.checkFence(ctx, s, ops); err != nil {
		return nil, err
	}
	leave, err := c.enter(ctx, ops)
	if err != nil {
		return nil, err
	}
	k, err := c.newCommand(ctx, s, cred, ops)
	if err != nil {
		leave()
		return nil, err
	}
	k.change, k.leave = c.cache.Begin(c.grantOf(s), ops, c.cachedName), leave
	return k, nil
}

// finishCommand is the rest of doIn.
func (c *Client) finishCommand(ctx context.Context, k *command) (res []cfs.Result, unsure bool, err error) {
	reply, unsure, err := c.issue(ctx, k)
	if err != nil {
		c.fence(k.sess, k.Seq, k.change, k.leave)
		return nil, unsure, err
	}
	defer k.leave()
	c.ended(k.change, reply)
	if reply.Kind == cfs.NoSession {
		if err = c.sessionLost(ctx, k.sess); err != nil {
			return nil, unsure, err
		}
	}
	if reply.Kind != cfs.KindOK {
		return nil, unsure, cfs.E(opName(k.Ops, int(reply.Failed)), reply.Kind, nil)
	}
	return reply.Results, unsure, nil
}

// newCommand returns the next command of a session. If it succeeds, the caller must call issue. It
// looks at ctx only if it has to wait.
func (c *Client) newCommand(ctx context.Context, s *session, cred cfs.Cred, ops []cfs.Op) (*command, error) {
	select {
	case c.commands <- struct{}{}:
	default:
		select {
		case c.commands <- struct{}{}:
		case <-ctx.Done():
			return nil, ctxsync.Error(ctx, opName(ops, 0))
		}
	}
	seq, err := s.seqs.takeWithin(ctx, maxOutstanding)
	if err != nil {
		<-c.commands
		return nil, err
	}
	k := &command{sess: s}
	k.Command = cfs.Command{Session: s.id, Seq: seq, LowWater: s.seqs.lowest(), Floor: s.stripes.lowest(), Cred: cred, Ops: ops}
	s.sent.Store(time.Now().UnixNano())
	return k, nil
}

// issue sends a command until it is answered or ctx ends. unsure is that of doIn.
func (c *Client) issue(ctx context.Context, k *command) (reply *cfs.Reply, unsure bool, err error) {
	defer func() { <-c.commands }()
	reply, unsure, err = c.send(ctx, k)
	for cfs.KindOf(err) == cfs.NoSpace && ctx.Err() == nil && slices.ContainsFunc(k.Ops, cfs.Op.IsWriteBack) {
		c.complain("waiting for disk space for the Raft log", err)
		ctxtime.Sleep(ctx, maxBackoff)
		reply, _, err = c.send(ctx, k)
	}
	k.sess.seqs.settle(k.Seq)
	if err == nil && reply.Kind != cfs.NoSession { // a refused command raises the floor too
		k.sess.floorTold(k.Floor)
		k.sess.lowered(k.LowWater)
	}
	return reply, unsure, err
}

// ended takes note of what a command has changed.
func (c *Client) ended(ch *metacache.Change, reply *cfs.Reply) {
	for i := range reply.Results { // the last first: all of one command are of one generation
		r := &reply.Results[len(reply.Results)-1-i]
		for _, a := range [...]*cfs.Attr{&r.Attr, &r.Dir, &r.NewDir} {
			if n := c.inodes.find(a.Ino); n != nil && a.Ino != 0 {
				n.observe(*a)
			}
		}
	}
	if st := c.leases.state.Load(); st.leaseGen != ch.Grant.LeaseGen || c.leases.boot() >= st.until {
		ch.Expired = slices.ContainsFunc(ch.Dirs, func(dir cfs.Ino) bool { return !c.owns(dir) })
	}
	if ch.End(reply.Results, reply.Leased) {
		c.leases.forget()
	}
}

// fence ends a change of which it is not known whether it has taken effect: once a later command
// has told the cluster that its sequence is done with, it never will. Until then
// what it was to change is no answer from the cache, and nothing of it is left by leave.
func (c *Client) fence(s *session, seq uint64, ch *metacache.Change, leave func()) {
	if c.ctx.Err() != nil || ch.Empty() {
		leave()
		return
	}
	ch.Abandon()
	c.wg.Go(func() {
		defer leave()
		for s.low.Load() <= seq && c.ctx.Err() == nil && c.session.Load() == s {
			ctxtime.Sleep(c.ctx, fenceAfter)
			ctx, cancel := context.WithTimeout(c.ctx, metaAttempt)
			if _, _, err := c.doIn(ctx, s, cfs.Cred{}, nil); err != nil {
				c.log.Debug("failed to fence a canceled command; retrying", "err", err)
			}
			cancel()
		}
		for _, i := range ch.Inos {
			c.reread(i)
		}
		if ch.Fenced() {
			c.leases.forget()
		}
		c.above(func(o Observer) { // it may have taken effect after its caller was told otherwise
			for _, dir := range ch.Dirs {
				o.ForgetNames(dir)
			}
			for _, i := range ch.Inos {
				o.ForgetInode(i)
			}
		})
	})
}

// reread makes what is known of an inode as new as the cluster's state of now.
func (c *Client) reread(i cfs.Ino) {
	for c.ctx.Err() == nil {
		n := c.find(i)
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
		ctxtime.Sleep(c.ctx, fenceAfter)
	}
}

// send sends a command, or completes the call that was started for it, and checks the reply.
func (c *Client) send(ctx context.Context, k *command) (reply *cfs.Reply, unsure bool, err error) {
	cmd, start := &k.Command, time.Now()
	if k.call != nil {
		unsure, err = k.call.Wait(ctx)
		k.call = nil
	} else {
		unsure, err = c.leader.Call(ctx, wire.OpCommand, wire.CommandToPB(cmd), &k.reply)
	}
	if c.answered(start, err); err != nil {
		return nil, unsure, err
	}
	reply, err = wire.ReplyFromPB(&k.reply)
	if err == nil && reply.Kind == cfs.KindOK && len(reply.Results) != len(cmd.Ops) {
		err = cfs.Errorf("command", cfs.BadRequest, "%d results for %d operations", len(reply.Results), len(cmd.Ops))
	}
	if err == nil && int(reply.Failed) >= max(len(cmd.Ops), 1) {
		err = cfs.Errorf("command", cfs.BadRequest, "the reply blames operation %d, but the command has %d", reply.Failed, len(cmd.Ops))
	}
	return reply, unsure, err
}

// askLeased is ask for the leases of what the answer says, which is kept under the grant.
func (c *Client) askLeased(ctx context.Context, q *cfs.Query) (*cfs.Answer, metacache.Grant, error) {
	// Wait before the grant is taken: queued operations that commit after that would void it.
	if err := c.awaitAsked(ctx, q); err != nil {
		return nil, metacache.Grant{}, err
	}
	asked := c.cache.Clock() // before the lease generation: a recall counts in the lease generation that it comes in
	st := c.leases.state.Load()
	q.Session, q.Epoch = st.session, st.epoch
	a, err := c.ask(ctx, q)
	return a, metacache.Grant{LeaseGen: st.leaseGen, Clock: asked}.If(a != nil && a.Leased && st.epoch != 0), err
}

// ask answers a query at the leader. A refusal is an Error of the answer's kind;
// the answer is returned with it.
func (c *Client) ask(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	if err := c.awaitAsked(ctx, q); err != nil {
		return nil, err
	}
	var pb wirepb.Answer
	if _, err := c.toLeader(ctx, wire.OpQuery, wire.QueryToPB(q), &pb); err != nil {
		return nil, err
	}
	a, err := wire.AnswerFromPB(&pb)
	if err != nil {
		return nil, err
	}
	if a.Kind != cfs.KindOK {
		return a, cfs.E("query", a.Kind, nil)
	}
	return a, nil
}

// newLeader returns the route to the leader over c.meta.
func (c *Client) newLeader() *wire.Leader {
	return wire.NewLeader(wire.LeaderConfig{
		Pool: c.meta, Servers: c.Servers, StallTimeout: metaAttempt, Relay: true, Done: c.ctx.Done(),
		Retry: func(a wire.Attempt) error {
			if a.Elapsed > complainAfter {
				c.complain("waiting for the cluster", a.Err)
			}
			return nil
		},
	})
}

// toLeader calls wire.Leader.Call, and logs the end of an outage.
func (c *Client) toLeader(ctx context.Context, op wire.Op, req, resp proto.Message) (unsure bool, err error) {
	start := time.Now()
	unsure, err = c.leader.Call(ctx, op, req, resp)
	c.answered(start, err)
	return unsure, err
}

// answered logs the end of an outage, if a request that began at start has outlasted one.
func (c *Client) answered(start time.Time, err error) {
	if err == nil && time.Since(start) > complainAfter {
		c.relieved()
	}
}

// complain logs what operations wait for, once for all that wait.
func (c *Client) complain(what string, err error) {
	if now := time.Now(); now.Sub(time.Unix(0, c.complained.Load())) > complainEvery {
		c.complained.Store(now.UnixNano())
		c.log.Warn(what, "err", err)
	}
}

// relieved logs that what was complained of is over.
func (c *Client) relieved() {
	if c.complained.Swap(0) != 0 {
		c.log.Info("the cluster is available again")
	}
}

// Servers are those that are known: as configured, then the map's.
func (c *Client) Servers() []string {
	known := slices.Clone(c.cfg.Servers)
	for _, a := range c.maps.Current().Addrs {
		if !slices.Contains(known, a) {
			known = append(known, a)
		}
	}
	return known
}

var opNames = map[cfs.OpKind]string{
	cfs.OpCreate: "create", cfs.OpLink: "link", cfs.OpUnlink: "unlink", cfs.OpRmdir: "rmdir", cfs.OpRename: "rename",
	cfs.OpSetAttr: "set attributes", cfs.OpSetXattr: "set xattr", cfs.OpRemoveXattr: "remove xattr",
	cfs.OpWrite: "commit extents", cfs.OpSwap: "swap extents", cfs.OpRelease: "release", cfs.OpSurrender: "return exclusive lease",
	cfs.OpLock: "lock", cfs.OpRelocate: "relocate extents",
}

// opName is what a command does that meets a failure at operation i.
func opName(ops []cfs.Op, i int) string {
	if len(ops) == 0 {
		return "update session"
	}
	return opNames[ops[i].Kind]
}
