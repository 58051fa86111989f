package raftmeta

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/lease"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// purge is a request to remove those of some files that are unused.
//
// It first takes the files' leases and asks who has them open, as any unlink does. From then on no
// client can open them. Only then does it collect the reads that clients have not committed, so
// none can come between that and the removal. The state machine makes the final check.
type purge struct {
	n   *Node
	ls  *leaderState
	req *wirepb.Use

	reply wirepb.UseReply
	scope fsm.PurgeScope
	// age is the requested one, plus the outages that do not count.
	age time.Duration
	// downtime is the last outage within that age, or nil.
	downtime *wirepb.UseGap
}

func (p *purge) run(ctx context.Context) (*wirepb.UseReply, error) {
	if len(p.req.Files) > use.MaxPurged || p.req.AgeNs < 0 {
		return nil, cfs.Errorf("purge", cfs.BadRequest, "want at most %d files and an age that is not negative", use.MaxPurged)
	}
	if err := p.setLimit(); err != nil {
		return nil, err
	}
	if len(p.req.Files) == 0 {
		return &p.reply, p.collect(ctx)
	}
	// A gap that is already known must not cost the clients their leases.
	if err := p.judge(ctx, nil); err != nil || p.reply.Refused {
		return &p.reply, err
	}
	err := control.InSession(ctx, p.ls.host, use.PurgerName, p.ls.cfg.SessionTimeout, func(id cfs.SessionID) error { return p.remove(ctx, id) })
	return &p.reply, err
}

// setLimit decides how old a file must be.
func (p *purge) setLimit() error {
	now := p.ls.clock.Read()
	if err := now.Distrust(); err != nil {
		p.reply.Paused, p.reply.Refused = err.Error(), true
	}
	nowNS := now.Time.UnixNano()
	outages, err := control.Read(p.ls.host, func(r fsm.Reader) (use.Outages, error) { return fsm.Outages(r, nowNS) })
	p.age = time.Duration(p.req.AgeNs)
	p.reply.CalendarBeforeNs = now.Time.Add(-p.age).Add(-use.Relatime).UnixNano()
	p.reply.BeforeNs = p.reply.CalendarBeforeNs
	runningNS := outages.Before(nowNS, time.Duration(nowNS-p.reply.CalendarBeforeNs))
	if runningNS >= p.reply.CalendarBeforeNs {
		return err
	}
	p.downtime = &wirepb.UseGap{Reason: uint32(use.Downtime), TimeNs: outages[len(outages)-1].ToNS}
	if !slices.Contains(p.req.Accept, uint32(use.Downtime)) {
		p.age += time.Duration(p.reply.BeforeNs - runningNS)
		p.reply.BeforeNs = runningNS
	}
	return err
}

// collect has the clients commit their reads, and then judges the gaps.
func (p *purge) collect(ctx context.Context) error {
	l := p.ls.leases
	var w lease.Wait
	defer l.cancel(&w)
	asked := p.ls.use.Reporters()
	l.mu.Lock()
	for _, id := range asked {
		l.t.SyncReads(&w, id, l.now())
		l.mu.yield()
	}
	l.mu.Unlock()
	if err := l.wait(ctx, 0, &w, func() bool { return !w.Waiting() }); err != nil {
		return err
	}
	slices.Sort(w.Answered)
	return p.judge(ctx, slices.DeleteFunc(asked, func(id cfs.SessionID) bool {
		_, answered := slices.BinarySearch(w.Answered, id)
		return answered
	}))
}

// judge finds the reasons against the purge. silent has the sessions that did not answer.
func (p *purge) judge(ctx context.Context, silent []cfs.SessionID) error {
	scope, gaps, err := p.ls.use.Gaps(ctx, cfs.Ino(p.req.Dir), p.age, silent)
	p.scope, p.reply.Gaps = scope, nil
	for _, g := range gaps {
		p.reply.Gaps = append(p.reply.Gaps, &wirepb.UseGap{Reason: uint32(g.Reason), TimeNs: g.TimeNS, Client: []byte(g.Client)})
		p.reply.Refused = p.reply.Refused || !slices.Contains(p.req.Accept, uint32(g.Reason))
	}
	if p.downtime != nil {
		p.reply.Gaps = append(p.reply.Gaps, p.downtime)
	}
	return err
}

// command returns the removals, as the replicas will decode them.
func (p *purge) command(session cfs.SessionID) (*cfs.Command, []byte, error) {
	c := &cfs.Command{Session: session, Seq: 1}
	for _, f := range p.req.Files {
		file := fsm.PurgedFile{Dir: cfs.Ino(f.Dir), Ino: cfs.Ino(f.Ino), DirPath: string(f.DirPath), Name: string(f.Name), OwnCtimeNS: f.OwnCtimeNs}
		c.Ops = append(c.Ops, file.Op(p.scope.Volume, p.reply.BeforeNs))
	}
	m := wire.CommandToPB(c)
	c, err := wire.CommandFromPB(m)
	if err != nil {
		return nil, nil, err
	}
	body, err := proto.Marshal(m)
	if err == nil && len(body) > maxEntryBytes {
		err = cfs.Errorf("purge", cfs.TooBig, "%d bytes exceed the limit of %d", len(body), maxEntryBytes)
	}
	return c, body, errors.Join(err, control.CheckLevel(c, p.n.Map().Level), p.n.checkRoom(c))
}

func (p *purge) remove(ctx context.Context, session cfs.SessionID) error {
	c, body, err := p.command(session)
	if err != nil {
		return err
	}
	req := admission.Describe(body, "")
	req.Class = admission.Background
	ticket, err := p.n.commands.Admit(ctx, req)
	if err != nil {
		return err
	}
	defer ticket.Close()
	ctx = admission.NewContext(ctx, ticket)
	change, body, err := p.ls.leases.begin(ctx, c, body)
	if err != nil {
		return err
	}
	proposal := &proposal{cmd: c, change: change}
	if err := p.collect(ctx); err != nil || p.reply.Refused {
		proposal.endChange()
		return err
	}
	if p.req.Action == wirepb.Use_CHECK {
		defer proposal.endChange()
		return p.check(c)
	}
	proposal.arrived = time.Now()
	reply, err := p.n.propose(ctx, proposal, body)
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSession: // It has timed out during a long wait for a client.
		return cfs.Errorf("purge", cfs.Unavailable, "a client took too long to answer")
	case reply.Kind != cfs.KindOK:
		return cfs.E("purge", reply.Kind, nil)
	}
	for _, r := range reply.Results {
		result := &wirepb.PurgeResult{Removed: r.Attr.Ino != 0}
		if r.Attr.Nlink > 0 {
			result.CtimeNs = r.Attr.CtimeNS
		}
		p.reply.Results = append(p.reply.Results, result)
	}
	return nil
}

// check reports which files of a command are unused, without removing them.
func (p *purge) check(c *cfs.Command) error {
	return p.ls.host.View(func(r fsm.Reader) error {
		for i, f := range p.req.Files {
			a, err := fsm.Inode(r, cfs.Ino(f.Ino))
			if err != nil {
				return err
			}
			isOld := use.LastUseNS(&a, f.OwnCtimeNs) < p.reply.BeforeNs
			p.reply.Results = append(p.reply.Results, &wirepb.PurgeResult{Removed: isOld && len(c.Ops[i].Holds) == 0})
		}
		return nil
	})
}
