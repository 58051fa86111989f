package commitqueue

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/optrace"
)

// Direct describes a direct command.
type Direct struct {
	User, Shell cfs.User // see Entry
	Ops         []cfs.Op
	Inodes      []cfs.Ino // that it changes
	Unknown     bool      // it may change others too
	Victim      cfs.Ino   // see Entry
	// Deletes is set if the victim has no other name, so that its data need not be stored.
	Deletes bool
}

// Admit waits for the dependencies of a direct command. If it succeeds, no change is queued for the
// command's inodes until leave is called.
func (q *Queue) Admit(ctx context.Context, d Direct) (leave func(), err error) {
	count := func(by int) {
		for _, i := range d.Inodes {
			if q.direct[i] += by; q.direct[i] == 0 {
				delete(q.direct, i)
			}
		}
		if d.Unknown {
			q.directAny += by
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	count(1)
	holdsUp := func(e *Entry) bool {
		return e.state != finished && (e.barrier == nil || !d.Deletes || e.barrier.ino != d.Victim)
	}
	if !slices.ContainsFunc(d.Ops, changesName) {
		err = q.awaitLocked(ctx, never, func() uint64 { return q.lastLocked(d.Inodes...) })
	} else if slices.ContainsFunc(q.order, holdsUp) {
		err = q.passGateLocked(ctx, &Entry{User: d.User, Shell: d.Shell, Ops: d.Ops, Inodes: d.Inodes, Victim: d.Victim})
	}
	if err != nil {
		count(-1)
		return nil, err
	}
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		count(-1)
	}, nil
}

func changesName(op cfs.Op) bool {
	return ops.Names(&op) != ops.KeepsNames
}

func (q *Queue) passGateLocked(ctx context.Context, gate *Entry) error {
	q.appendLocked(gate, kindGate)
	q.makeDueLocked(gate.num)
	fail := onAnyFullDisk
	if gate.removes() {
		fail = never
	}
	// A failed gate waits too, so that its one error covers all losses ahead of it.
	err := q.waitLocked(ctx, fail, func() bool { return gate.state == finished })
	if gate.state = finished; gate.num > q.done {
		q.dropFinishedLocked()
	}
	return cmp.Or(gate.err, err)
}

// Await waits for the changes to an inode. Like AwaitAll, it fails if the devices are full.
func (q *Queue) Await(ctx context.Context, i cfs.Ino) error {
	if !q.HasChanges() {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.awaitLocked(ctx, onFullDevices, func() uint64 { return q.last[i].any })
}

// AwaitAll waits for all changes and barriers.
func (q *Queue) AwaitAll(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.awaitLocked(ctx, onFullDevices, func() uint64 { return q.next })
}

// AwaitAllToWrite is AwaitAll for a write that has not been accepted yet. It also fails if the
// metadata disks are full.
func (q *Queue) AwaitAllToWrite(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.awaitLocked(ctx, onAnyFullDisk, func() uint64 { return q.next })
}

// AwaitQuery waits for the changes that could affect a query's answer.
func (q *Queue) AwaitQuery(ctx context.Context, query *cfs.Query) error {
	if !q.HasChanges() {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.awaitLocked(ctx, never, func() uint64 {
		switch query.Kind {
		case cfs.QueryExtents:
			return q.last[query.Ino].content
		case cfs.QueryGetXattr, cfs.QueryListXattr:
			return q.last[query.Ino].own
		case cfs.QueryLookup:
			return q.lastForLookupLocked(query.Dir, query.Name)
		case cfs.QueryStatfs: // It must work while data cannot be stored. Only quotas need exact counts.
			if q.risks[MayBlock] > 0 || !query.WithAttrs && q.lagsBy(maxLag) {
				return 0
			}
			return q.newestName
		}
		return q.lastLocked(query.Ino, query.Dir)
	})
}

// AwaitRoom waits until the queue is not full.
func (q *Queue) AwaitRoom(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.waitLocked(ctx, never, func() bool { return len(q.order) < maxQueued || q.risks[MayBlock] > 0 })
}

func (q *Queue) lastLocked(inos ...cfs.Ino) (num uint64) {
	for _, i := range inos {
		num = max(num, q.last[i].any)
	}
	return num
}

// lastForLookupLocked is like lastLocked for a directory, but skips the changes of other names.
func (q *Queue) lastForLookupLocked(dir cfs.Ino, name string) uint64 {
	if last := q.last[dir].any; last == 0 || !cfs.ValidName(name) {
		return last
	}
	for _, e := range slices.Backward(q.order) {
		if e.kind != kindChange || !slices.Contains(e.Inodes, dir) {
			continue
		}
		op := &e.Ops[0]
		if op.Ino == dir || op.Name == name || op.NewName == name {
			return e.num
		}
	}
	return 0
}

// failMode says when a wait for a blocked queue fails with cfs.NoSpace.
type failMode int

const (
	never failMode = iota
	// onFullDevices is for a close or a sync. Accepted changes may use the reserve of the metadata
	// disks, so a lag while those are full may be no more than an election.
	onFullDevices
	// onAnyFullDisk is for a new change, which a leader with a full metadata disk would refuse anyway.
	onAnyFullDisk
)

// stallsLocked counts the reports that fail a wait.
func (q *Queue) stallsLocked(fail failMode) uint64 {
	switch fail {
	case onFullDevices:
		return q.stalls
	case onAnyFullDisk:
		return q.stalls + q.metadataStalls
	}
	return 0
}

// awaitLocked waits for the entries up to last(). That number falls if its entry overtakes others.
func (q *Queue) awaitLocked(ctx context.Context, fail failMode, last func() uint64) error {
	num := last()
	q.countWaiterLocked(num)
	q.makeDueLocked(num)
	return q.waitLocked(ctx, fail, func() bool { return q.done >= num || (q.lagsBy(maxLag) || q.risks[MayBlock] > 0) && q.done >= last() })
}

// waitLocked waits until ready returns true, and unlocks the queue meanwhile.
func (q *Queue) waitLocked(ctx context.Context, fail failMode, ready func() bool) error {
	if ready() {
		return nil
	}
	const op = "wait for earlier commits"
	defer optrace.From(ctx).Since(optrace.Names, time.Now())
	for stalls := q.stallsLocked(fail); !ready(); {
		switch {
		case ctx.Err() != nil:
			return ctxsync.Error(ctx, op)
		case q.closed:
			return cfs.E(op, cfs.Closed, nil)
		case q.stallsLocked(fail) != stalls:
			return errBlocked()
		}
		moved := q.moved.Next()
		q.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
		}
		q.mu.Lock()
	}
	return nil
}
