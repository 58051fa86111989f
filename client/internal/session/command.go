package session

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/expiry"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxCommands bounds the commands in flight.
	maxCommands = 1024
	// MaxOutstanding is fsm.MaxOutstanding, the number of replies that the cluster keeps.
	MaxOutstanding = 4096
)

// Command is a command that has a sequence number and one of the Manager's slots.
type Command struct {
	cfs.Command
	In *Session
	// Guard, if set, can withdraw the command whenever it is certain to have had no effect yet: before
	// it is first sent, and after an absence. It must not wait.
	Guard Guard
	call  *wire.LeaderCall // set by Start
	reply wirepb.Reply
	// withdrawn is set once its cfs.Command.Withdrawal is sent in its place.
	withdrawn bool
}

// Guard keeps a fenced command from being sent.
type Guard interface {
	// Check returns the error with which the command fails, or nil.
	Check() error
}

func (k *Command) check() error {
	if k.Guard == nil {
		return nil
	}
	return k.Guard.Check()
}

// Submit is Begin and Finish. If the reply is cfs.NoSession, the caller must call Replace.
func (m *Manager) Submit(ctx context.Context, s *Session, cred cfs.Cred, ops []cfs.Op) (*cfs.Reply, error) {
	var k Command
	if err := m.Begin(ctx, &k, s, cred, ops); err != nil {
		return nil, err
	}
	reply, _, err := m.Finish(ctx, &k)
	return reply, err
}

// update sends an empty command, which carries the session's floor and low-water mark.
func (m *Manager) update(s *Session, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(m.ctx, timeout)
	defer cancel()
	reply, err := m.Submit(ctx, s, cfs.Cred{}, nil)
	if err == nil && reply.Kind == cfs.NoSession {
		return m.Replace(ctx, s)
	}
	return err
}

// Fence returns when a canceled command can no longer take effect, or the Conn has ended.
func (m *Manager) Fence(k *Command) { m.awaitLowWater(k.In, k.Seq+1) }

// awaitLowWater returns when the cluster refuses the sequence numbers below mark.
func (m *Manager) awaitLowWater(s *Session, mark uint64) {
	for s.ackedLowWater.Load() < mark && m.ctx.Err() == nil && m.Current() == s {
		ctxtime.Sleep(m.ctx, RetryEvery)
		if err := m.update(s, stallTimeout); err != nil {
			m.log.Debug("failed to fence a canceled command; retrying", "err", err)
		}
	}
}

// Idle reports whether no command is in flight.
func (m *Manager) Idle() bool { return len(m.commands) == 0 }

// Start sends a command ahead of Finish, and blocks the thread for up to wait. It reports whether
// the command has succeeded by then.
func (m *Manager) Start(ctx context.Context, k *Command, wait time.Duration) bool {
	k.call = m.Leader.Start(ctx, wire.OpCommand, wire.CommandToPB(&k.Command), &k.reply)
	return k.call.Poll(wait) && cfs.Kind(k.reply.GetKind()) == cfs.KindOK
}

// Begin makes k the next command of a session. If it succeeds, the caller must call Finish. It uses
// ctx only if it has to wait.
func (m *Manager) Begin(ctx context.Context, k *Command, s *Session, cred cfs.Cred, ops []cfs.Op) error {
	select {
	case m.commands <- struct{}{}:
	default:
		select {
		case m.commands <- struct{}{}:
		case <-ctx.Done():
			return ctxsync.Error(ctx, OpName(ops, 0))
		}
	}
	seq, err := s.seqs.takeWithin(ctx, MaxOutstanding)
	if err != nil {
		<-m.commands
		return err
	}
	k.In = s
	k.Command = cfs.Command{Session: s.ID, Seq: seq, LowWater: s.seqs.lowest(), Floor: s.stripes.lowest(), Cred: cred, Ops: ops}
	if s.Absence() != 0 {
		if id, admitted := s.absence.current(); admitted {
			k.Absence = id
		}
	}
	// A fence precedes the admission. If it comes after this check, the command does not name the
	// absence, so it is refused and checked again.
	if err := cmp.Or(k.check(), m.setDeadline(ctx, k)); err != nil {
		s.seqs.settle(seq)
		<-m.commands
		return err
	}
	s.lastSentNS.Store(time.Now().UnixNano())
	invariants.Check(k.LowWater <= seq && seq-k.LowWater < MaxOutstanding, "sequence %d, low-water mark %d", seq, k.LowWater)
	return nil
}

// Finish sends a command until it is answered or ctx ends. unsure is that of Call. If ctx has an
// expiry.Settlement, the command is withdrawn when ctx ends, and the reply is its final outcome.
func (m *Manager) Finish(ctx context.Context, k *Command) (reply *cfs.Reply, unsure bool, err error) {
	defer func() { <-m.commands }()
	reply, unsure, err = m.sendUntilAnswered(ctx, k)
	if err != nil && ctx.Err() != nil {
		if wait := expiry.Settlement(ctx); wait != nil {
			k.withdrawn, unsure = true, true
			reply, _, err = m.sendUntilAnswered(wait, k)
		}
	}
	k.In.seqs.settle(k.Seq)
	if err == nil && reply.Kind != cfs.NoSession { // a refused command raises the floor too
		if invariants.Enabled {
			invariants.Check(k.Floor <= k.In.stripes.lowest() && k.LowWater <= k.In.seqs.lowest(), "session %d has moved backwards", k.Session)
		}
		raise(&k.In.ackedFloor, k.Floor)
		raise(&k.In.ackedLowWater, k.LowWater)
	}
	return reply, unsure, err
}

func (m *Manager) sendUntilAnswered(ctx context.Context, k *Command) (reply *cfs.Reply, unsure bool, err error) {
	reply, unsure, err = m.send(ctx, k)
	for m.awaitRetry(ctx, k, reply, &err) {
		var again bool
		reply, again, err = m.send(ctx, k)
		unsure = unsure || again
	}
	return reply, unsure, err
}

// awaitRetry reports whether a command was put off rather than refused, and waits until it can be
// sent again. It sets *err if that wait fails.
func (m *Manager) awaitRetry(ctx context.Context, k *Command, reply *cfs.Reply, err *error) bool {
	switch {
	case *err == nil && reply.Kind == cfs.Absent:
		*err = m.awaitResend(ctx, k)
		if *err == nil && m.Current() == k.In {
			*err = k.check()
		}
		return *err == nil
	case cfs.KindOf(*err) == cfs.NoSpace && ctx.Err() == nil && slices.ContainsFunc(k.Ops, cfs.Op.IsWriteBack):
		m.logOutage("waiting for disk space for the Raft log", *err)
		ctxtime.Sleep(ctx, MaxBackoff)
		return true
	}
	return false
}

// send sends a command, or completes the call that was started for it, and checks the reply.
func (m *Manager) send(ctx context.Context, k *Command) (reply *cfs.Reply, unsure bool, err error) {
	cmd, start := &k.Command, time.Now()
	switch {
	case k.call != nil:
		unsure, err = k.call.Wait(ctx)
		k.call = nil
		m.noteResponse(start, err)
	case k.withdrawn:
		unsure, err = m.Call(ctx, wire.OpCommand, wire.CommandToPB(cmd.Withdrawal()), &k.reply)
	default:
		unsure, err = m.request(ctx, wire.OpCommand, wire.CommandToPB(cmd), &k.reply)
	}
	if err != nil {
		return nil, unsure, err
	}
	reply, err = wire.ReplyFromPB(&k.reply)
	mayBeWithdrawn := k.withdrawn || k.Deadline != cfs.LeaderTime{}
	if err == nil && reply.Kind == cfs.KindOK && len(reply.Results) == 0 && len(cmd.Ops) > 0 && mayBeWithdrawn {
		reply.Kind = cfs.Expired
	}
	if err == nil && reply.Kind == cfs.KindOK && len(reply.Results) != len(cmd.Ops) {
		err = cfs.Errorf("command", cfs.BadRequest, "%d results for %d operations", len(reply.Results), len(cmd.Ops))
	}
	if err == nil && int(reply.Failed) >= max(len(cmd.Ops), 1) {
		err = cfs.Errorf("command", cfs.BadRequest, "the reply blames operation %d, but the command has %d", reply.Failed, len(cmd.Ops))
	}
	return reply, unsure, err
}

// WaitLock waits at the leader, for about a second, until a lock may be free. It does not retry.
func (m *Manager) WaitLock(ctx context.Context, i cfs.Ino, l cfs.Lock) error {
	addr := m.Leader.Addr()
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	req := &wirepb.WaitLock{Session: uint64(m.Current().ID), Ino: uint64(i), Lock: wire.LockToPB(l)}
	_, err := m.Meta.Call(ctx, addr, wire.OpWaitLock, req, nil, &wirepb.Empty{}, nil)
	if cfs.KindOf(err) == cfs.NotLeader {
		m.Leader.Failover(addr, err)
	}
	return err
}

func raise(v *atomic.Uint64, to uint64) {
	for old := v.Load(); old < to && !v.CompareAndSwap(old, to); old = v.Load() {
	}
}

var opNames = map[cfs.OpKind]string{
	cfs.OpCreate: "create", cfs.OpLink: "link", cfs.OpUnlink: "unlink", cfs.OpRmdir: "rmdir", cfs.OpRename: "rename",
	cfs.OpSetAttr: "set attributes", cfs.OpSetXattr: "set xattr", cfs.OpRemoveXattr: "remove xattr",
	cfs.OpWrite: "commit extents", cfs.OpSwap: "swap extents", cfs.OpRelease: "release", cfs.OpSurrender: "return exclusive lease",
	cfs.OpLock: "lock", cfs.OpRelocate: "relocate extents", cfs.OpAcquireFile: "acquire exclusive lease",
	cfs.OpService: "update service",
}

// OpName names operation i of a command for an error message.
func OpName(ops []cfs.Op, i int) string {
	if len(ops) == 0 {
		return "update session"
	}
	return opNames[ops[i].Kind]
}
