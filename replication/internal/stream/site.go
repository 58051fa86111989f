package stream

import (
	"context"
	"log/slog"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// site is what a Source and an Applier share.
type site struct {
	Config
	// pause waits for a request to be worth repeating. Tests replace it.
	pause func(ctx context.Context, d time.Duration) error
}

func newSite(cfg Config) site {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return site{cfg, ctxtime.Sleep}
}

// view calls fn with the local state, unless the pairing has ended.
func (s *site) view(fn func(fsm.Replica) error) error {
	return s.State.View(func(r fsm.Reader) error {
		replica := fsm.NewReplica(r)
		var err error
		if replica.Pairing() == s.Pairing {
			err = fn(replica)
		} else {
			err = cfs.Errorf("", cfs.NoLease, "the pairing has ended")
		}
		if broken := replica.Err(); broken != nil {
			return broken
		}
		return err
	})
}

func (s *site) controlOp(c repl.Control) cfs.Op {
	c.Pairing = s.Pairing
	return cfs.Op{Kind: cfs.OpReplicate, Value: repl.Encode(&c)}
}

func canceled(ctx context.Context) error { return cfs.E("replicate", cfs.Canceled, context.Cause(ctx)) }
