package client

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/ops"
)

// lossPolicy returns whom a loss stops, unless a mount names its callers.
func (cfg *Config) lossPolicy() loss.Policy {
	if cfg.WriteBehind {
		return loss.StopClient
	}
	return loss.StopNobody
}

// Losses returns the client's ledger. A mount adds what its previous daemon has lost, and checks
// the calls that need its knowledge of processes.
func (c *Client) Losses() *loss.Ledger { return c.ledger }

// ClearLosses lets a client with Config.WriteBehind make changes again after it has lost one. Until
// then they fail with cfs.IO, so that a program cannot publish incomplete results.
func (c *Client) ClearLosses() {
	c.ledger.Clear(cfs.AnyUser, func(loss.Writer) bool { return true })
}

// ContinueAfterLosses keeps a loss from stopping a client with Config.WriteBehind. It is for a
// server of many callers, whose protocol reports losses. It must precede the first loss.
func (c *Client) ContinueAfterLosses() { c.ledger.SetPolicy(loss.StopNobody) }

// NamesLost returns the error of a change to an inode's name or entries that was lost since a time,
// even if it has been reported. An fsync of a descriptor that was open then must fail. After very
// many losses it may report one that did not affect the inode.
func (c *Client) NamesLost(i cfs.Ino, since time.Time) error {
	return c.ledger.NamesLost(cfs.AnyUser, i, since)
}

// lossSettled marks an inode's write-back error as reported, because its loss has been cleared or
// its content replaced. The next rename or fsync would otherwise still fail for it. The handles
// that were open during the loss keep their errors.
func (c *Client) lossSettled(i cfs.Ino) {
	n := c.inodes.find(i)
	if n == nil {
		return
	}
	n.mu.Lock()
	n.errs.reported = n.errs.reported || n.errs.lost.err != nil
	n.mu.Unlock()
	c.inodes.settle(n)
}

// checkStopped returns an error if a command has a change that the caller's job may not make,
// because it has lost an earlier one.
func (c *core) checkStopped(ctx context.Context, command []cfs.Op) error {
	if c.ledger.Version() == 0 || !slices.ContainsFunc(command, stopsWithJob) {
		return nil
	}
	return c.checkCaller(ctx)
}

// checkCaller returns an error if the caller's job is stopped.
func (c *core) checkCaller(ctx context.Context) error {
	// A front end writes deferred data back during any request, and that data may be another job's.
	if c.ledger.Version() == 0 || isDeferred(ctx) {
		return nil
	}
	return c.ledger.Check(loss.CallerOf(ctx))
}

// stopsWithJob reports whether a stopped job may not send an operation. It may still write through
// its open descriptors, record its reads, and lock and unlock.
func stopsWithJob(op cfs.Op) bool {
	switch op.Kind {
	case cfs.OpSetAttr:
		return op.Mask != cfs.SetRelatime
	case cfs.OpSetXattr, cfs.OpRemoveXattr:
		return true
	}
	return ops.Names(&op) != ops.KeepsNames
}

// recordLostOp enters a queued operation that will never be committed into the ledger.
func (wb *writeBehind) recordLostOp(p *queuedOp, cause error) {
	in := loss.Incident{Kind: loss.Names, Inodes: slices.Clone(p.Inodes), Writers: []loss.Writer{p.by.Writer}, Cause: cause}
	if p.Renamed != 0 {
		in.Inodes = append(in.Inodes, p.Renamed)
	}
	// Its first effect is on a directory that the client has leased, and so knows.
	dir := p.effects[0].n
	dir.mu.Lock()
	volume, _ := dir.volumeLocked(0)
	dir.mu.Unlock()
	in.Volumes = []cfs.VolumeID{volume}
	wb.ledger.Record(in)
}
