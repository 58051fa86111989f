package stream

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/merge"
)

const (
	// The limits of one command, besides those of the state machine.
	maxCommandBytes     = 2 << 20
	maxCommandConflicts = 256
	// A step that is cfs.Busy is repeated every busyPause, up to maxBusy times. The leader is then
	// deleting or relabelling rows in the background.
	busyPause = 50 * time.Millisecond
	maxBusy   = 1200
	// spillFor is how long inline data goes to stripes after the site has refused some.
	spillFor = time.Minute
)

// refusal is the state machine's refusal of an operation. The commands before its own took effect.
type refusal struct {
	kind cfs.Kind
	ino  cfs.Ino
	op   int // among those of the command, after the control
}

func (r *refusal) Error() string {
	if r.kind == cfs.NotEmpty || r.kind == cfs.CrossDevice {
		return fmt.Sprintf("this site refuses the change: %v; its snapshots may prevent it", r.kind)
	}
	return fmt.Sprintf("this site refuses the change: %v", r.kind)
}

// isStale reports whether a refusal means that a stripe can no longer be committed.
func isStale(k cfs.Kind) bool { return k == cfs.StaleEpoch || k == cfs.BelowFloor }

// submit executes one command: a control, which fences other appliers, and the operations.
func (a *Applier) submit(ctx context.Context, c repl.Control, ops []cfs.Op) (*cfs.Reply, error) {
	in := a.inbox
	if c.Inbox != nil {
		in = *c.Inbox
	}
	in.Serial, c.Inbox = a.inbox.Serial+1, &in
	listed := map[cfs.StripeRef]bool{}
	for i := range ops {
		for _, p := range a.copier.prepare(&ops[i]) {
			if a.sharing && !listed[p.Stripe] && len(c.Copied) < fsm.MaxControlItems {
				c.Copied, listed[p.Stripe] = append(c.Copied, p), true
			}
		}
	}
	reply, err := a.Cluster.Submit(ctx, append([]cfs.Op{a.controlOp(c)}, ops...))
	switch {
	case len(ops) > 0 && (cfs.KindOf(err) == cfs.TooBig || cfs.KindOf(err) == cfs.BadRequest):
		return nil, &refusal{cfs.TooBig, ops[len(ops)/2].Ino, len(ops) / 2}
	case err != nil:
		return nil, err
	case reply.Kind == cfs.KindOK:
		a.setInbox(in)
		for i := range ops {
			a.copier.committed(ops[i].Extents)
		}
		return reply, nil
	case reply.Failed > 0:
		if isStale(reply.Kind) {
			a.copier.forget()
		}
		return nil, &refusal{reply.Kind, ops[reply.Failed-1].Ino, int(reply.Failed) - 1}
	case reply.Kind == cfs.NoLease:
		return nil, cfs.Errorf("", cfs.NoLease, "another server has applied changes, or the pairing has ended")
	case reply.Kind == cfs.Overloaded && len(c.SetAside) > 0:
		return nil, cfs.Errorf("", cfs.Overloaded, "%d inodes are set aside, and no more can be", fsm.MaxSetAside)
	}
	return nil, cfs.E("update the inbox", reply.Kind, nil)
}

func mergeOp(s *merge.Step) cfs.Op {
	op, step := cfs.Op{Kind: cfs.OpMerge, Ino: s.Ino, Dir: s.From.Dir, Name: s.From.Name}, s.Step
	if len(s.Links) > 0 {
		op.NewDir, op.NewName = s.Links[0].Dir, s.Links[0].Name
	}
	if s.Content != nil {
		content := *s.Content
		op.Extents, content.Extents, step.Content = content.Extents, nil, &content
	}
	if s.Birth == nil && (s.Content != nil || op.Dir != 0 && op.NewDir == 0) {
		op.Mask = cfs.SetSize
	}
	op.Value = repl.Encode(&step)
	return op
}

func mergeOps(steps []merge.Step) []cfs.Op {
	ops := make([]cfs.Op, len(steps))
	for i := range steps {
		ops[i] = mergeOp(&steps[i])
	}
	return ops
}

// commit executes steps, in one command if they fit, and returns the log index of the last one.
// That one also has the control. Its conflicts are spread over the commands.
func (a *Applier) commit(ctx context.Context, steps []merge.Step, final repl.Control) (index uint64, err error) {
	return a.commitOps(ctx, mergeOps(steps), final)
}

func (a *Applier) commitOps(ctx context.Context, ops []cfs.Op, final repl.Control) (index uint64, err error) {
	return a.commitGuarded(ctx, ops, final, nil)
}

// splitGuard is called before a plan takes more than one command, which makes a part of it visible
// without the rest. An error stops the plan.
type splitGuard func(context.Context) error

// commitGuarded is commitOps with a guard, which may be nil.
func (a *Applier) commitGuarded(ctx context.Context, ops []cfs.Op, final repl.Control, guard splitGuard) (index uint64, err error) {
	spilled := false
	var parked []cfs.Ino // set aside by an earlier command
	for limit, busy := len(ops), 0; ; {
		if !spilled && a.Now().Sub(a.inlineFull) < spillFor {
			t, err := a.spill(ctx, ops)
			defer t.release()
			if err != nil {
				return 0, err
			}
			spilled = true
		}
		n := fitting(ops[:min(limit, len(ops))])
		c, last := final, n == len(ops) && max(len(final.Resolved), len(final.Reported)) <= maxCommandConflicts
		if !last && guard != nil {
			if err := guard(ctx); err != nil {
				return 0, err
			}
			guard = nil
		}
		if !last {
			c = repl.Control{
				Resolved: final.Resolved[:min(len(final.Resolved), maxCommandConflicts)], Reported: final.Reported[:min(len(final.Reported), maxCommandConflicts)],
			}
		}
		stillParked, err := a.trackParked(&c, parked, ops[:n], ops[n:])
		if err != nil {
			return 0, err
		}
		reply, err := a.submit(ctx, c, ops[:n])
		refused, _ := err.(*refusal)
		switch {
		case err == nil && last:
			return reply.Index, nil
		case err == nil:
			ops, limit, busy, parked = ops[n:], len(ops), 0, stillParked
			final.Resolved, final.Reported = final.Resolved[len(c.Resolved):], final.Reported[len(c.Reported):]
		case refused == nil:
			return 0, err
		case refused.kind == cfs.InlineFull && !spilled:
			a.inlineFull = a.Now()
		case (refused.kind == cfs.Busy || refused.kind == cfs.TooBig) && refused.op > 0:
			limit = refused.op // The operations before it may be the cause.
		case refused.kind == cfs.Busy && busy < maxBusy:
			busy++
			if a.pause(ctx, busyPause) != nil {
				return 0, canceled(ctx)
			}
		default:
			return 0, err
		}
	}
}

// trackParked makes a command set aside the inodes whose links it leaves parked, and take up those
// that it finishes. If the rest of the plan is never committed, their retry puts the links back. It
// returns the inodes that are set aside for this reason after the command.
func (a *Applier) trackParked(c *repl.Control, parked []cfs.Ino, ops, rest []cfs.Op) (still []cfs.Ino, err error) {
	parks := func(op cfs.Op) bool { return merge.IsParked(op.NewName) }
	if len(parked) == 0 && (len(rest) == 0 || !slices.ContainsFunc(ops, parks)) {
		return nil, nil
	}
	unfinished := map[cfs.Ino]bool{}
	for i := range rest {
		if merge.IsParked(rest[i].Name) {
			unfinished[rest[i].Ino] = true
		}
	}
	for _, i := range parked {
		if unfinished[i] {
			still = append(still, i)
		} else {
			c.TakeUp = append(slices.Clip(c.TakeUp), i)
		}
	}
	err = a.view(func(r fsm.Replica) error {
		for _, op := range ops {
			if parks(op) && unfinished[op.Ino] && !slices.Contains(r.SetAside(op.Ino, 1), op.Ino) {
				c.SetAside = append(c.SetAside, op.Ino)
			}
		}
		return nil
	})
	return append(still, c.SetAside...), err
}

// fitting returns how many of the operations fit one command. If it can, it keeps an operation that
// frees a name together with the next one, which takes it.
func fitting(ops []cfs.Op) int {
	extents, bytes := 0, 0
	for n := range ops {
		extents, bytes = extents+len(ops[n].Extents), bytes+len(ops[n].Value)+extentBytes(ops[n].Extents)
		if n == 0 || n < fsm.MaxOps-1 && extents <= cfs.MaxCommandExtents && bytes <= maxCommandBytes {
			continue
		}
		if before := &ops[n-1]; n > 1 && before.Dir == ops[n].NewDir && before.Name == ops[n].NewName {
			return n - 1
		}
		return n
	}
	return len(ops)
}

// spill moves the inline data of operations to stripes.
func (a *Applier) spill(ctx context.Context, ops []cfs.Op) (*transfer, error) {
	t := a.copier.newTransfer(ctx)
	for i := range ops {
		t.addInline(ops[i].Ino, &ops[i].Extents)
	}
	return t, a.spool.await(ctx, t)
}
