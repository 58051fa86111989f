package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/rowpack"
)

const (
	// isolateTimeout limits the work on one new stripe.
	isolateTimeout = time.Minute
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
	for pack := range rowpack.Split(rows, client.MaxPut) {
		switch err := isolateTogether(ctx, raw, pack); cfs.KindOf(err) {
		case cfs.KindOK, cfs.Stale, cfs.StaleEpoch, cfs.BelowFloor, cfs.NoSession:
		default:
			return cfs.E("separate the data from that of other volumes", cfs.KindOf(err), err)
		}
	}
	return nil
}

func isolateTogether(ctx context.Context, raw *client.Raw, pack rowpack.Pack) error {
	buf := make([]byte, pack.Bytes)
	ctx, cancel := context.WithTimeout(ctx, isolateTimeout)
	defer cancel()
	release, err := raw.Reserve(ctx, len(buf))
	if err != nil {
		return err
	}
	defer release()
	if err := raw.Read(ctx, pack.Extents(), buf); err != nil {
		return err
	}
	put, err := raw.Put(ctx, buf)
	if err != nil {
		return err
	}
	defer put.Release()
	reply, err := raw.Submit(ctx, pack.Ops(put.Extents, put.Epochs))
	if err == nil && reply.Kind != cfs.KindOK {
		err = cfs.E("relocate", reply.Kind, nil)
	}
	return err
}
