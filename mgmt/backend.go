package mgmt

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/mgmt/internal/deleted"
	"github.com/claudefs/claudefs/mgmt/internal/index"
	"github.com/claudefs/claudefs/mgmt/internal/load"
)

// connectPause is the wait after a failure of Config.Connect.
const connectPause = time.Second

// backend owns the parts that need a client of the cluster. Choosing the identity for that client
// may need a server's response, so they start after the listeners.
type backend struct {
	cfg     Config
	sampler load.Sampler

	mu     sync.Mutex
	client *admin.Client
	idx    *index.Index
	log    *deleted.Log
	err    error // why client, idx and log are nil
}

func newBackend(cfg Config) *backend {
	return &backend{cfg: cfg, err: cfs.Errorf("", cfs.Unavailable, "no server has responded yet")}
}

func (b *backend) cluster() (*admin.Client, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.client, b.err
}

func (b *backend) index() (*index.Index, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.idx, b.err
}

func (b *backend) deleted() (*deleted.Log, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.log, b.err
}

func (b *backend) set(client *admin.Client, idx *index.Index, log *deleted.Log, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.client, b.idx, b.log, b.err = client, idx, log, err
}

// run connects, and then runs the indexer and the sampler until ctx ends.
func (b *backend) run(ctx context.Context) error {
	client, err := b.connect(ctx)
	if client == nil {
		return err
	}
	log := deleted.New(deleted.Config{
		Dir: filepath.Join(b.cfg.StateDir, "deleted"), MaxBytes: b.cfg.DeletedBytes, Logger: b.cfg.Logger.With("part", "deleted"),
		TrustedTime: func() (time.Time, error) { return client.TrustedTime(ctx) },
	})
	idx, err := index.Open(index.Config{
		Dir: filepath.Join(b.cfg.StateDir, "index"), Admin: client, Rescan: b.cfg.Rescan, Recorder: log, Logger: b.cfg.Logger.With("part", "index"),
	})
	if err != nil {
		return errors.Join(err, client.Close())
	}
	// The index's lock also keeps a second process away from these files.
	if err := log.Load(); err != nil {
		return errors.Join(err, idx.Close(), client.Close())
	}
	b.set(client, idx, log, nil)
	var sampling sync.WaitGroup
	sampling.Go(func() { b.sampler.Run(ctx, client, b.cfg.SampleInterval) })
	idx.Run(ctx)
	sampling.Wait()
	return nil
}

// connect returns neither a client nor an error if ctx ends first.
func (b *backend) connect(ctx context.Context) (*admin.Client, error) {
	for logged := false; ; logged = true {
		client, err := b.cfg.Connect(ctx)
		switch kind := cfs.KindOf(err); {
		case err == nil:
			return client, nil
		case ctx.Err() != nil:
			return nil, nil
		case kind == cfs.Usage || kind == cfs.Denied:
			return nil, err
		case !logged:
			b.cfg.Logger.Warn("cannot reach the cluster; retrying", "err", err)
		}
		b.set(nil, nil, nil, err)
		if ctxtime.Sleep(ctx, connectPause) != nil {
			return nil, nil
		}
	}
}

// close releases the client and the index after run has returned.
func (b *backend) close() error {
	if b.client == nil {
		return nil
	}
	return errors.Join(b.idx.Close(), b.client.Close())
}
