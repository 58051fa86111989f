package raftmeta

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// stager applies entries to an uncommitted batch of the state while the loop syncs the log. A
// leader stages entries that are not committed yet. Nothing can observe them until the loop commits
// the batch, and the loop discards it if Raft commits anything else.
//
// The stager reads the loop's fields, so the loop only writes the log and sends messages until
// awaitStaged returns.
type stager struct {
	work chan *run
	done chan struct{}

	// The loop owns these.
	run  *run // nil if nothing is staged
	busy bool // the loop has yet to receive from done
}

// startStager starts the stager's goroutine and returns a function that stops it.
func (l *loop) startStager() (stop func()) {
	s := &l.stager
	s.work, s.done = make(chan *run, 1), make(chan struct{}, 1)
	go func() {
		for r := range s.work {
			l.execute(r)
			s.done <- struct{}{}
		}
	}()
	return func() {
		l.discardStaged()
		close(s.work)
	}
}

// stage hands entries to the stager, provided that they are the next to be applied and none changes
// the membership.
func (l *loop) stage(entries []*pb.Entry) {
	s := &l.stager
	if s.run != nil || len(entries) == 0 || entries[0].GetIndex() != l.applied+1 {
		return
	}
	if slices.ContainsFunc(entries, changesMembership) {
		return
	}
	s.run, s.busy = &run{entries: entries, batch: l.n.state.store.NewBatch()}, true
	s.work <- s.run
}

// awaitStaged waits until the stager is idle, and returns the staged run or nil.
func (l *loop) awaitStaged() *run {
	s := &l.stager
	if s.busy {
		<-s.done
		s.busy = false
	}
	return s.run
}

// discardStaged undoes the staged run, if there is one.
func (l *loop) discardStaged() {
	if r := l.awaitStaged(); r != nil {
		_ = r.batch.Close() // Closing an uncommitted batch loses nothing.
		l.stager.run = nil
	}
}

// prefixOf reports whether entries, which follow the applied index, start with those of r. By the
// log matching property, it is enough to compare the last one.
func (r *run) prefixOf(entries []*pb.Entry) bool {
	last := len(r.entries) - 1
	return last < len(entries) && entries[last].GetIndex() == r.entries[last].GetIndex() &&
		entries[last].GetTerm() == r.entries[last].GetTerm()
}
