package control

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// Log is the replicated log and the state that it has produced. It is safe for concurrent use.
type Log interface {
	// Map returns the applied cluster map, which is immutable.
	Map() *cfs.Map
	// Roster returns the applied Raft membership, which is immutable.
	Roster() *Roster
	// View calls fn with a consistent view of the applied state. fn must not wait for a proposal.
	View(fn func(fsm.Reader) error) error
	// Propose commits ops as one command. The reply's Kind is the state machine's verdict.
	Propose(ctx context.Context, ops ...cfs.Op) (*cfs.Reply, error)
	// Confirm returns nil if this node leads, and later views include every command that was
	// committed before the call. op names the request in errors.
	Confirm(ctx context.Context, op string) error
}

// Commit is like Log.Propose, but returns a rejection as an error.
func Commit(ctx context.Context, log Log, ops ...cfs.Op) error {
	r, err := log.Propose(ctx, ops...)
	if err == nil && r.Kind != cfs.KindOK {
		err = cfs.Errorf("propose", r.Kind, "operation %d of %d was rejected: %v", r.Failed+1, len(ops), r.Kind)
	}
	return err
}

// CommitAs commits one operation. The error for a rejection names the request.
func CommitAs(ctx context.Context, log Log, request string, op cfs.Op) error {
	r, err := log.Propose(ctx, op)
	if err == nil && r.Kind != cfs.KindOK {
		err = cfs.E(request, r.Kind, nil)
	}
	return err
}

// Read returns the result of fn on a view of the applied state.
func Read[T any](log Log, fn func(fsm.Reader) (T, error)) (result T, err error) {
	err = log.View(func(r fsm.Reader) (err error) {
		result, err = fn(r)
		return err
	})
	return result, err
}

// Query evaluates q on the applied state. It returns a rejection as an error.
func Query(log Log, q *cfs.Query) (*cfs.Answer, error) {
	a, err := Read(log, func(r fsm.Reader) (*cfs.Answer, error) { return fsm.Read(r, q) })
	if err == nil && a.Kind != cfs.KindOK {
		return nil, cfs.E(q.Kind.String(), a.Kind, nil)
	}
	return a, err
}

// KeyStatus returns the applied status of a certificate's key.
func KeyStatus(log Log, key string) (fsm.KeyStatus, error) {
	return Read(log, func(r fsm.Reader) (fsm.KeyStatus, error) { return fsm.ReadKeyStatus(r, key) })
}
