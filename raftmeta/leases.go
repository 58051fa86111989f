package raftmeta

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/planted"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/holders"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/lease"
	"github.com/claudefs/claudefs/wire"
)

// leases are the leases under one leadership, and those who wait for them. Package
// lease says who waits for whom.
type leases struct {
	n        *Node
	began    time.Time // monotonic: all of the table's times are since then
	ended    <-chan struct{}
	settled  atomic.Bool   // no lease of an earlier leader is in use any more
	attached chan struct{} // closed when every session has attached
	once     sync.Once     // to close it
	settling atomic.Int64  // who wait for that
	// isBackground reports whether a session's waits are lease.Wait.Background.
	isBackground func(cfs.SessionID) bool
	renewals     sync.Map     // *renewal by cfs.SessionID; changed under mu
	deferred     deferredWork // for mu
	holders      *holders.Index

	mu       leaseLock
	expiry   *time.Timer   // calls tickLocked; nil until it is needed
	expiryAt time.Duration // when it is due, or 0
	t        *lease.Table
	waits    map[cfs.SessionID]int // who wait for recalls
	waiting  int                   // all of them
	// owners is who was seen to own an inode, 0 for nobody. An owner changes to nobody, and from that by a change that
	// acquires it, which is noted here: so a command of that session, or of any where it is nobody, needs no look at the state.
	owners   map[cfs.Ino]cfs.SessionID
	acquired uint64      // how often: what was seen of owners before is nothing to go by
	counted  lease.Stats // what the metrics have
}

func newLeases(n *Node, term uint64, open []fsm.Session, ended <-chan struct{}) *leases {
	l := &leases{n: n, began: time.Now(), ended: ended, attached: make(chan struct{}), waits: map[cfs.SessionID]int{}, owners: map[cfs.Ino]cfs.SessionID{}}
	l.t = lease.NewTable(lease.Config{
		Term: term, LeaseTime: n.cfg.LeaseTime, ShareTime: shareTime, AskAgain: recallAgain,
		MaxKeys: maxSessionLeases, MaxAll: n.cfg.MaxLeases, MaxOpens: maxSessionOpens, StepWork: leaseStepWork,
	})
	l.holders = holders.New()
	l.mu.l = l
	l.deferred.lock, l.deferred.onAcquire = &l.mu, l.noteLockWait
	for _, s := range open {
		l.t.AddSession(s.ID, isService(s.Name))
		l.holders.Add(s.ID, holders.Knowledge(isService(s.Name))) // A service has no user's data.
	}
	return l
}

func (l *leases) now() time.Duration { return time.Since(l.began) }

// note follows sessions that were opened or ended.
func (l *leases) note(changes []sessionChange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range changes {
		if c.ended {
			l.t.EndSession(c.id)
			l.renewals.Delete(c.id)
			l.holders.Remove(c.id)
		} else {
			l.t.AddSession(c.id, true)
			l.holders.Add(c.id, holders.Complete)
		}
	}
	l.settleLocked()
}

func (l *leases) settleLocked() {
	if !l.t.Grace(l.now()) {
		l.settled.Store(true)
		l.once.Do(func() { close(l.attached) })
	}
}

// suspend suspends a session in the table, and returns the record for the log.
func (l *leases) suspend(id cfs.SessionID) (s fsm.Suspension) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.Written, s.Complete = l.t.SuspendWritten(id, cfs.MaxXattrValue/8) // More do not fit in the record.
	return s
}

// setAbsent follows the start or the end of a session's absence.
func (l *leases) setAbsent(id cfs.SessionID, absent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.t.SetAbsent(id, absent)
	if absent {
		l.holders.Remove(id)
	} else if l.t.Known(id) { // Other sessions may have taken any of its leases meanwhile.
		l.holders.Add(id, holders.Incomplete)
	}
}

// settle waits until no session can have a lease of an earlier leader.
func (l *leases) settle(ctx context.Context) error {
	if l.settled.Load() {
		return nil
	}
	defer optrace.From(ctx).Since(optrace.Recall, time.Now())
	admission.Pause(ctx)
	l.settling.Add(1)
	defer l.settling.Add(-1)
	timer := time.NewTimer(l.n.cfg.LeaseTime - l.now())
	defer timer.Stop()
	select {
	case <-l.attached:
	case <-timer.C:
	case <-ctx.Done():
		return cfs.E("wait for the previous leader's leases to expire", cfs.ContextKind(ctx.Err()), ctx.Err())
	case <-l.ended:
		return l.n.notLeader("command")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.settleLocked()
	return nil
}

// wait waits until ready, which is called with mu held, on behalf of a session.
func (l *leases) wait(ctx context.Context, id cfs.SessionID, w *lease.Wait, ready func() bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ready() {
		return nil
	}
	if l.waits[id] >= maxRecallWaits || l.waiting >= maxAllRecallWaits {
		return cfs.Errorf("wait for recalls", cfs.Overloaded, "%d requests of session %d are already waiting", l.waits[id], id)
	}
	if w.Wake == nil {
		w.Wake = make(chan struct{}, 1)
	}
	l.waits[id]++
	l.waiting++
	start := time.Now()
	defer func() {
		optrace.From(ctx).Since(optrace.Recall, start)
		l.n.metrics.recallWait.Observe(time.Since(start).Seconds())
		l.waiting--
		if l.waits[id]--; l.waits[id] == 0 {
			delete(l.waits, id)
		}
	}()
	for l.tickLocked(); !ready(); {
		if err := l.sleep(ctx, w.Wake, nil); err != nil {
			return err
		}
	}
	return nil
}

// tickLocked ends the expired leases that requests wait for, and schedules its next call. All
// waiters share this timer, so that an expiry wakes only those that it concerns.
func (l *leases) tickLocked() {
	next := l.t.Tick(l.now())
	if next == 0 || l.expiryAt != 0 && l.expiryAt <= next {
		return
	}
	if l.expiryAt = next; l.expiry != nil {
		l.expiry.Reset(next - l.now())
		return
	}
	l.expiry = time.AfterFunc(next-l.now(), func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.expiryAt = 0
		l.tickLocked()
	})
}

// sleep waits without the lock for one of what it is given.
func (l *leases) sleep(ctx context.Context, wake <-chan struct{}, timer <-chan time.Time) error {
	l.mu.Unlock()
	defer l.mu.Lock()
	admission.Pause(ctx)
	select {
	case <-wake:
	case <-timer:
	case <-ctx.Done():
		return cfs.E("wait for recalls", cfs.ContextKind(ctx.Err()), ctx.Err())
	case <-l.ended:
		return l.n.notLeader("wait for recalls")
	}
	return nil
}

// over reports that this leadership has ended. What the table says then is worth nothing: the
// next leader may commit what this node has not got.
func (l *leases) over() bool {
	select {
	case <-l.ended:
		return true
	default:
		return false
	}
}

// closed notes that a session does not have an inode open after all.
func (l *leases) closed(id cfs.SessionID, i cfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.t.Closed(id, i)
}

// cancel leaves nothing of a wait behind.
func (l *leases) cancel(w *lease.Wait) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.t.Cancel(w)
}

// owned is an inode of which another session has the exclusive lease.
type owned struct {
	ino   cfs.Ino
	owner cfs.SessionID
	kind  lease.Kind // of the recall
}

// recallOwners asks the owners, and waits for all of them. One that has answered may still be
// the owner in the state: look again.
func (l *leases) recallOwners(ctx context.Context, id cfs.SessionID, w *lease.Wait, of []owned, ready func() bool) error {
	l.mu.Lock()
	w.Background = l.isBackground(id)
	for _, o := range of {
		if o.kind == lease.Range {
			l.t.Ranges.Claim(w, id, o.ino, nil, l.now())
		} else {
			l.t.Slices.NoteRecall(id, o.ino, l.now())
			l.t.Recall(w, o.owner, o.kind, o.ino, l.now())
		}
	}
	l.mu.Unlock()
	return l.wait(ctx, id, w, ready)
}

// pause is what an owner is given that has answered without surrendering.
func (l *leases) pause(ctx context.Context) error {
	admission.Pause(ctx)
	timer := time.NewTimer(askAgain)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return cfs.E("recall an exclusive lease", cfs.ContextKind(ctx.Err()), ctx.Err())
	case <-l.ended:
		return l.n.notLeader("recall an exclusive lease")
	}
}

// change is a session's command on its way through the table.
type change struct {
	lease.Change
	l     *leases
	cmd   *cfs.Command
	some  [4]lease.Key // room for keys
	takes bool         // it acquires an exclusive lease
	// opened are the files that it has open for writing until it ends; see openReplaced.
	opened []cfs.Ino
	// published are the renamed directories whose closed data it has waited for.
	published []cfs.Ino
}

// begin returns when the command, whose encoding is body, may be proposed, with the encoding
// to propose. The change is nil for a command that touches nothing that is leased.
func (l *leases) begin(ctx context.Context, c *cfs.Command, body []byte) (*change, []byte, error) {
	if err := l.settle(ctx); err != nil {
		return nil, nil, err
	}
	if err := l.admitCommand(ctx, c); err != nil {
		return nil, nil, err
	}
	ch := &change{l: l, cmd: c}
	keys, look := changeKeys(ch.some[:0], c)
	if len(keys) == 0 && !slices.ContainsFunc(c.Ops, returnsRanges) && !acquiresFiles(c) || planted.Is(planted.LeaseIgnored) {
		return nil, body, nil
	}
	if err := ch.openReplaced(ctx); err != nil {
		ch.end(nil, 0)
		return nil, nil, err
	}
	// Others have not waited for the exclusive leases of a session that replays.
	ch.Owner, look = c.Absence == 0 && namesOwned(c), look || c.Absence != 0
	if op := &c.Ops[0]; len(c.Ops) == 1 && (op.Kind == cfs.OpUnlink || op.Kind == cfs.OpCreate && !op.Attr.IsDir()) {
		ch.TimesOnly = op.Dir
	}
	l.mu.Lock()
	l.t.Begin(&ch.Change, c.Session, look, keys, l.now())
	ch.claimRangesLocked()
	l.mu.Unlock()
	err := ch.clear(ctx, look)
	if err == nil && acquiresFiles(c) {
		err = ch.acquireFiles(ctx)
	}
	if err != nil {
		ch.end(nil, 0)
		return nil, nil, err
	}
	if len(ch.Holds) == 0 && !ch.takes {
		return ch, body, nil
	}
	body, err = proto.Marshal(wire.CommandToPB(c))
	if err == nil && len(body) > maxEntryBytes {
		err = cfs.Errorf("command", cfs.TooBig, "%d bytes, including the sessions that have its files open, exceed the limit of %d", len(body), maxEntryBytes)
	}
	if err != nil {
		ch.end(nil, 0)
		return nil, nil, cfs.E("command", cfs.KindOf(err), err)
	}
	return ch, body, nil
}

// clear waits until nobody is in the way of the change.
func (ch *change) clear(ctx context.Context, look bool) error {
	l, id := ch.l, ch.cmd.Session
	if err := l.wait(ctx, id, &ch.Wait, ch.Ordered); err != nil {
		return err
	}
	if !look && l.ownedByNoOther(ch.cmd) {
		l.mu.Lock()
		ch.takeLocked()
		l.mu.Unlock()
		return l.wait(ctx, id, &ch.Wait, ch.Leave)
	}
	for round := 0; ; round++ {
		found, sure, err := l.look(ch)
		if err != nil {
			return err
		}
		if !sure {
			if err := l.wait(ctx, id, &ch.Wait, ch.Ordered); err != nil {
				return err
			}
			continue
		}
		if len(found.renamed) > 0 {
			if err := ch.publish(ctx, found.renamed); err != nil {
				return err
			}
			round-- // No owner has been asked yet.
			continue
		}
		if len(found.owned) == 0 {
			if err := l.wait(ctx, id, &ch.Wait, ch.Leave); err != nil {
				return err
			}
			ch.fillHolds(found)
			return nil
		}
		// An owner may have to open what it surrenders, so none of it is being changed yet.
		if err := l.recallOwners(ctx, id, &ch.Wait, found.owned, ch.Leave); err != nil {
			return err
		}
		if round > 0 {
			if err := l.pause(ctx); err != nil {
				return err
			}
		}
	}
}

// look finds what a change meets. Where nobody else owns any of it that stays so, since later commands wait. It is not
// sure where a directory is being acquired, or was meanwhile: look again once the change is Ordered.
func (l *leases) look(ch *change) (f *found, sure bool, err error) {
	l.mu.Lock()
	acquired := l.acquired
	l.mu.Unlock()
	if f, err = l.n.behind(ch.cmd); err != nil {
		return nil, false, err
	}
	f.renamed = ch.unpublished(f.renamed)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.acquired != acquired {
		return f, false, nil
	}
	l.learnLocked(f.owners)
	if len(f.owned) > 0 || len(f.renamed) > 0 {
		return f, true, nil
	}
	if l.t.Add(&ch.Change, f.keys, l.now()) {
		return f, false, nil
	}
	ch.takeLocked()
	return f, true, nil
}

// takeLocked has the change acquire what it asks for, where nobody is in the way.
func (ch *change) takeLocked() {
	speculative := hasOnly(ch.cmd, cfs.OpAcquire)
	for i := range ch.cmd.Ops {
		if op := &ch.cmd.Ops[i]; op.Kind == cfs.OpAcquire {
			var approved bool
			switch {
			case ops.AsAcquire(op).Slice:
				approved = ch.l.t.Slices.Take(ch.l.t, &ch.Change, op.Ino, ch.l.now())
			case speculative && ch.l.t.HasOtherReader(ch.cmd.Session, op.Ino, ch.l.now()):
				// The reader would have to wait for this session, and for 10 s if it stalls.
			default:
				approved = ch.l.t.Take(&ch.Change, op.Ino, ch.l.now())
			}
			ops.SetApproved(op, approved)
			ch.takes = ch.takes || approved
		}
	}
}

// ownedByNoOther reports that a command, which looks behind no name, is known to touch nothing
// that another session owns.
func (l *leases) ownedByNoOther(c *cfs.Command) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	free := func(i cfs.Ino) bool {
		owner, known := l.owners[i]
		return known && (owner == 0 || owner == c.Session)
	}
	for i := range c.Ops {
		op := &c.Ops[i]
		fenced, ok := fsm.Fenced(op) // The state machine checks the exclusive lease of this inode.
		safe := func(i cfs.Ino) bool { return ok && i == fenced || free(i) }
		switch {
		case op.Kind == cfs.OpCreate && !op.Exclusive, // It may return an existing file.
			op.Kind.Recalls(cfs.RecallsEntry) && !safe(op.Dir),
			op.Kind.Recalls(cfs.RecallsExclusive) && !safe(op.Ino):
			return false
		}
	}
	return true
}

// learnLocked notes who owns inodes.
func (l *leases) learnLocked(owners []owned) {
	for _, o := range owners {
		if len(l.owners) >= maxKnownOwners {
			clear(l.owners)
		}
		l.owners[o.ino] = o.owner
	}
}

// fillHolds tells the machine who else has open what the command takes the last name of.
func (ch *change) fillHolds(f *found) {
	for i := range ch.cmd.Ops {
		op := &ch.cmd.Ops[i]
		op.Holds = nil
		for _, h := range ch.Holds {
			if i < len(f.loses) && f.loses[i] == h.Ino.Unkept() {
				op.Holds = append(op.Holds, h.Session)
			}
		}
	}
}

// end takes the change out of the table: it was applied at index with that reply, or is given up.
func (ch *change) end(reply *cfs.Reply, index uint64) {
	ch.l.mu.Lock()
	defer ch.l.mu.Unlock()
	ch.endLocked(reply, index)
}

func (ch *change) endLocked(reply *cfs.Reply, index uint64) {
	l := ch.l
	if reply != nil && reply.Kind == cfs.KindOK && reply.Index == index { // not of an earlier try
		var some [8]cfs.Ino
		inodes, ok := changedInodes(some[:0], ch.cmd, reply)
		reply.Leased = ok && !slices.ContainsFunc(ch.cmd.Ops, isMerge) && l.t.Earn(&ch.Change, inodes, l.now())
		for i := range ch.cmd.Ops {
			switch op := &ch.cmd.Ops[i]; {
			case returnsRanges(*op):
				l.t.Ranges.Return(ch.cmd.Session, op.Ino)
			case op.Kind == cfs.OpRelease:
				l.t.Closed(ch.cmd.Session, op.Ino)
				l.t.Closed(ch.cmd.Session, op.Ino.Kept())
			case op.Kind == cfs.OpUnlink || op.Kind == cfs.OpRename: // who has what goes open says so, and is told of no close
				if gone := &reply.Results[i].Attr; gone.Nlink == 0 && !op.Hold {
					l.t.Closed(ch.cmd.Session, gone.Ino)
				}
			case op.Kind == cfs.OpDeleteSnapshot:
				l.t.ForgetSnapshot(reply.Results[i].Attr.Ino.SnapshotSlot(), l.now())
			case op.Kind == cfs.OpAcquire && ops.AsAcquire(op).Approved, op.Kind == cfs.OpAcquireFile && reply.Results[i].Attr.Ino != 0:
				l.acquired++
				l.learnLocked([]owned{{ino: op.Ino, owner: reply.Results[i].Attr.Owner}})
			}
		}
	}
	if ch.cmd.Absence == 0 { // Otherwise the client may have them open too, and says so if asked.
		for _, i := range ch.opened {
			l.t.Closed(ch.cmd.Session, i)
		}
	}
	ch.updateSlicesLocked()
	l.t.End(&ch.Change)
}

// changedInodes appends the inodes whose attributes the client caches from a leased reply. It
// returns false if another session has the exclusive lease of one.
func changedInodes(out []cfs.Ino, c *cfs.Command, r *cfs.Reply) ([]cfs.Ino, bool) {
	for i := range r.Results {
		res := &r.Results[i]
		for _, a := range [...]*cfs.Attr{&res.Attr, &res.Dir, &res.NewDir} {
			// An orphan needs the lease too, because another client that has it open can still write.
			if a.Ino == 0 || a.Nlink == 0 && ops.EndsOrphan(&c.Ops[i]) {
				continue
			}
			if a.Owner != 0 && a.Owner != c.Session {
				return nil, false
			}
			out = append(out, a.Ino)
		}
	}
	return out, true
}

// changeKeys appends the lease keys that a command names. If look is true, the command also recalls
// leases of the inodes that its entries resolve to, which the caller must look up.
func changeKeys(keys []lease.Key, c *cfs.Command) (all []lease.Key, look bool) {
	name := func(dir cfs.Ino, name string) {
		if name != "" {
			keys = append(keys, lease.Key{Kind: lease.Name, Ino: dir, Name: name}, lease.Key{Kind: lease.List, Ino: dir}, lease.Key{Kind: lease.Attr, Ino: dir})
		}
	}
	for i := range c.Ops {
		op := &c.Ops[i]
		if op.Kind.Recalls(cfs.RecallsEntry) {
			name(op.Dir, op.Name)
		}
		if op.Kind.Recalls(cfs.RecallsNewEntry) {
			name(op.NewDir, op.NewName)
		}
		if op.Kind.Recalls(cfs.RecallsAttr) && op.Kind != cfs.OpAcquireFile { // See acquireFiles.
			keys = append(keys, lease.Key{Kind: lease.Attr, Ino: op.Ino, AttrsOnly: ops.KeepsContent(op)})
		}
		if op.Kind.Recalls(cfs.RecallsSnapshots) {
			name(op.Ino, cfs.SnapshotsDirName)
			name(op.Ino.SnapshotsDir(), op.Name)
		}
		look = look || op.Kind.Recalls(cfs.RecallsTargets)
	}
	return keys, look
}

// namesOwned reports that a command changes names only under exclusive leases, which the machine makes sure of.
func namesOwned(c *cfs.Command) bool {
	for i := range c.Ops {
		if op := &c.Ops[i]; op.Kind.Recalls(cfs.RecallsEntry) {
			if dir, ok := fsm.Fenced(op); !ok || dir != op.Dir {
				return false
			}
		}
	}
	return true
}

// behind looks at the state for what a command changes.
func (n *Node) behind(c *cfs.Command) (f *found, err error) {
	f = &found{c: c}
	err = n.state.view(func(v kv.View) error {
		f.v = v
		for i := range c.Ops {
			f.op(i)
		}
		return f.err
	})
	f.v = nil
	return f, err
}
