package node

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// newestOps is how many of the newest requests a node knows the stages of, in some 6 MB: all of the last second, in which mounts
// tell what was slow, at 8,000 requests a second.
const newestOps = 8192

// trace answers which operations took long, or what is known of one.
func (n *Node) trace(r *wire.Request) (wire.Response, error) {
	var m wirepb.Trace
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if m.Limit > wire.MaxSlowest {
		return wire.Response{}, cfs.Errorf("trace", cfs.BadRequest, "%d operations requested, the limit is %d", m.Limit, wire.MaxSlowest)
	}
	var ops []optrace.Trace
	if m.Id != 0 {
		ops = n.traces.Find(m.Id)
		ops = ops[:min(len(ops), wire.MaxSlowest)]
	} else {
		ops = n.traces.Slowest(m.Kind, time.Duration(m.WithinMs)*time.Millisecond, int(m.Limit))
	}
	return wire.Response{Body: wire.SlowToPB(ops)}, nil
}

// slow keeps what a mount tells of.
func (n *Node) slow(r *wire.Request) (wire.Response, error) {
	var m wirepb.Slow
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	ops, err := wire.SlowOfClient(&m)
	if err != nil {
		return wire.Response{}, err
	}
	n.traces.Keep(pki.Printable(r.Peer.Name), ops) // shown on terminals
	return wire.Response{}, nil
}
