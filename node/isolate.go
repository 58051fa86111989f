package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const (
	// isolateTimeout limits the work on one new stripe.
	isolateTimeout = time.Minute
	// maxIsolated bounds the rows of that stripe, which share a command.
	maxIsolated = 128
	// isolateWorkers bounds the calls of one isolator that work at once.
	isolateWorkers = 2
)

// isolator reads or copies extents out of stripes that they share with other volumes.
type isolator struct {
	config  func() client.Config
	workers *semaphore.Weighted
	log     *slog.Logger
}

func newIsolator(n *Node) *isolator {
	return &isolator{log: n.log, workers: semaphore.NewWeighted(isolateWorkers), config: func() client.Config {
		cfg := n.ClientConfig()
		cfg.Name, cfg.MemoryBytes, cfg.Logger = fmt.Sprint(cfs.RestriperName, n.cfg.NodeID), client.MinMemoryBytes, n.log.With("part", "restriper")
		return cfg
	}}
}

// isolate implements raftmeta.Config.Isolate.
func (is *isolator) isolate(ctx context.Context, rows []cfs.MixedRow) error {
	err := is.withClient(ctx, func(raw *client.Raw) error { return isolateRows(ctx, raw, rows) })
	if err != nil {
		is.log.Warn("cannot copy data out of shared stripes; confined clients read it through the leader", "err", err)
	}
	return err
}

// read implements raftmeta.Config.ReadExtents.
func (is *isolator) read(ctx context.Context, extents []cfs.Extent, p []byte) error {
	return is.withClient(ctx, func(raw *client.Raw) error { return raw.Read(ctx, extents, p) })
}

func (is *isolator) withClient(ctx context.Context, fn func(*client.Raw) error) error {
	if is.workers.Acquire(ctx, 1) != nil {
		return cfs.ContextError(ctx, "isolate")
	}
	defer is.workers.Release(1)
	c, err := client.New(ctx, is.config())
	if err != nil {
		return err
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), restriperClose)
		defer cancel()
		_ = c.Close(closing) // It has no dirty data, and its session would time out.
	}()
	return fn(c.Raw())
}

// isolateRows leaves out the rows of a stripe that meets a concurrent change.
func isolateRows(ctx context.Context, raw *client.Raw, rows []cfs.MixedRow) error {
	for len(rows) > 0 {
		n, size := 1, rows[0].Extent.Len
		for ; n < min(len(rows), maxIsolated) && rows[n].Volume == rows[0].Volume && size+rows[n].Extent.Len <= client.MaxPut; n++ {
			size += rows[n].Extent.Len
		}
		switch err := isolateTogether(ctx, raw, rows[:n], make([]byte, size)); cfs.KindOf(err) {
		case cfs.KindOK, cfs.Stale, cfs.StaleEpoch, cfs.BelowFloor, cfs.NoSession:
		default:
			return cfs.E("separate the data from that of other volumes", cfs.KindOf(err), err)
		}
		rows = rows[n:]
	}
	return nil
}

// isolateTogether packs rows of one volume, whose bytes fill buf.
func isolateTogether(ctx context.Context, raw *client.Raw, rows []cfs.MixedRow, buf []byte) error {
	ctx, cancel := context.WithTimeout(ctx, isolateTimeout)
	defer cancel()
	release, err := raw.Reserve(ctx, len(buf))
	if err != nil {
		return err
	}
	defer release()
	old := make([]cfs.Extent, len(rows))
	for i := range rows {
		old[i] = rows[i].Extent
	}
	if err := raw.Read(ctx, old, buf); err != nil {
		return err
	}
	put, err := raw.Put(ctx, buf)
	if err != nil {
		return err
	}
	defer put.Release()
	ops, at := make([]cfs.Op, len(rows)), uint64(0)
	for i, row := range rows {
		op, end := &ops[i], at+row.Extent.Len
		*op = cfs.Op{Kind: cfs.OpRelocate, Exclusive: true, Ino: row.Ino, Flags: row.Map, Expect: old[i : i+1], Epochs: put.Epochs, Attr: cfs.Attr{Volume: row.Volume}}
		for _, x := range put.Extents {
			if x.Off < end && x.End() > at {
				piece := x.Slice(max(x.Off, at), min(x.End(), end))
				piece.Off += uint64(row.Extent.StripeOff) - at
				op.Extents = append(op.Extents, piece)
			}
		}
		at = end
	}
	reply, err := raw.Submit(ctx, ops)
	if err == nil && reply.Kind != cfs.KindOK {
		err = cfs.E("relocate", reply.Kind, nil)
	}
	return err
}
