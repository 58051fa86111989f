package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The defaults of a [TraceFilter].
const (
	DefaultTraceAge   = time.Hour
	DefaultTraceLimit = 20
)

// TraceFilter selects slow operations. Zero fields select the defaults.
type TraceFilter struct {
	ID     string        // one operation; Kind and Since are then ignored
	Kind   string        // such as "create" or "put_shard"; empty for all but background work
	Since  time.Duration // the longest time since an operation ended
	Limit  int           // at most wire.MaxSlowest
	Newest bool          // with the Kind TraceReplication, the newest instead of the slowest
}

// Traces is the result of [Client.Traces].
type Traces struct {
	Operations []Trace     `json:"operations"` // the slowest first
	Failed     []NodeError `json:"silent"`
	PeerError  string      `json:"peer_error,omitempty"` // why the other site is missing
}

// Trace describes an operation of a mount, or a request to a server that no mount has reported.
type Trace struct {
	ID      string       `json:"id"`
	Kind    string       `json:"kind"`
	Mount   string       `json:"mount,omitempty"` // set for an operation of a mount
	Node    cfs.NodeID   `json:"node,omitempty"`  // set for a request to a server
	Ino     cfs.Ino      `json:"ino,omitempty"`
	Start   time.Time    `json:"start"`
	TookNS  int64        `json:"took_ns"`
	Outcome string       `json:"outcome"` // "ok", or the name of a cfs.Kind
	Longest LongestStage `json:"most"`
	Root    Span         `json:"spans"`
	// Change is set if Kind is TraceReplication.
	Change *ReplicatedChange `json:"change,omitempty"`
}

// LongestStage is the stage in which an operation spent the most time.
type LongestStage struct {
	Name   string     `json:"name"`
	Node   cfs.NodeID `json:"node,omitempty"` // 0 for the mount
	TookNS int64      `json:"took_ns"`        // excluding nested stages
}

// Span is an interval of an operation.
type Span struct {
	Name     string     `json:"name"`
	Node     cfs.NodeID `json:"node,omitempty"`  // where it ran; 0 for the mount
	Site     string     `json:"site,omitempty"`  // where it ran, for a replicated change
	Callee   cfs.NodeID `json:"asked,omitempty"` // set if the span is a request to that server
	FromNS   int64      `json:"from_ns"`         // since the operation's start
	TookNS   int64      `json:"took_ns"`
	Children []Span     `json:"spans,omitempty"`
	// Process is set if the span is a process's whole part of the operation, not a stage of it.
	Process bool `json:"-"`
}

// Traces returns the slowest operations that the servers have recorded in about the last hour. If
// the filter names an ID that no server knows, the error is of kind cfs.NotFound.
func (c *Client) Traces(ctx context.Context, f TraceFilter) (*Traces, error) {
	id, ok := optrace.ParseID(f.ID)
	switch {
	case f.ID != "" && !ok:
		return nil, cfs.Errorf("", cfs.Usage, "invalid operation ID %q: want up to 16 hex digits", f.ID)
	case f.Limit < 0 || f.Limit > wire.MaxSlowest:
		return nil, cfs.Errorf("", cfs.Usage, "invalid limit %d: want 1 to %d", f.Limit, wire.MaxSlowest)
	case f.Since < 0:
		return nil, cfs.Errorf("", cfs.Usage, "invalid age %v: want a positive duration", f.Since)
	}
	if f.Kind == TraceReplication && id == 0 {
		return c.replicationTraces(ctx, f, 0)
	}
	s, err := c.conn().BriefState(ctx)
	if err != nil {
		return nil, err
	}
	limit := cmp.Or(f.Limit, DefaultTraceLimit)
	req := &wirepb.Trace{Id: id, Kind: f.Kind, WithinMs: uint64(cmp.Or(f.Since, DefaultTraceAge).Milliseconds()), Limit: uint32(limit)}
	byNode, failed, err := callAll(s.Map.Nodes, func(n cfs.Node) ([]optrace.Trace, error) {
		reply := &wirepb.Slow{}
		if err := c.conn().Call(ctx, n.Addr, wire.OpTrace, req, reply); err != nil {
			return nil, err
		}
		return wire.SlowFromPB(reply)
	})
	if err != nil {
		return nil, err
	}
	var ops []optrace.Trace
	for _, n := range s.Map.Nodes {
		ops = append(ops, byNode[n.ID]...)
	}
	if ops = optrace.Join(ops); id != 0 && len(ops) == 0 {
		if s.Map.Settings.Replicated {
			if traces, err := c.replicationTraces(ctx, f, id); err == nil && len(traces.Operations) > 0 {
				return traces, nil
			}
		}
		return nil, cfs.Errorf("", cfs.NotFound, "operation %s not found: servers keep only the newest operations and the slowest of the last hour", f.ID)
	}
	traces := &Traces{Operations: []Trace{}, Failed: failed}
	for i := range min(len(ops), limit) {
		traces.Operations = append(traces.Operations, newTrace(&ops[i]))
	}
	return traces, nil
}

func newTrace(o *optrace.Trace) Trace {
	tree := o.Tree()
	longest, took := tree.Longest()
	return Trace{
		ID: optrace.FormatID(o.ID), Kind: o.Kind.String(), Mount: o.Client, Node: cfs.NodeID(o.Node), Ino: cfs.Ino(o.Ino),
		Start: time.Unix(0, o.StartNS).UTC(), TookNS: int64(o.Took), Outcome: o.Outcome.String(),
		Longest: LongestStage{Name: longest.Name, Node: cfs.NodeID(longest.Node), TookNS: int64(took)},
		Root:    newSpan(&tree),
	}
}

func newSpan(s *optrace.Span) Span {
	span := Span{Name: s.Name, Node: cfs.NodeID(s.Node), Callee: cfs.NodeID(s.Asked), FromNS: int64(s.From), TookNS: int64(s.Took), Process: s.Part}
	for i := range s.Below {
		span.Children = append(span.Children, newSpan(&s.Below[i]))
	}
	return span
}
