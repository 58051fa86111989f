package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// eventPathTime limits the search for the paths of all events in a result.
const eventPathTime = time.Second

// Event is an entry in the cluster's history.
type Event struct {
	Time   time.Time  `json:"time"` // by the clock of Node
	Node   cfs.NodeID `json:"node"` // the server that recorded it
	Kind   string     `json:"kind"` // one of wire.EventKinds
	Text   string     `json:"text"`
	Caller string     `json:"caller,omitempty"` // the program, address and key that sent a command
	// Dir is the directory that a command applied to. Path is its present path, if that was found.
	Dir  cfs.Ino `json:"dir,omitempty"`
	Path string  `json:"path,omitempty"`
	// Summary is set if Text names files. It is Text without them.
	Summary string `json:"-"`
}

// EventFilter selects events. The zero value selects all.
type EventFilter struct {
	Kinds []string
	Since time.Duration // the greatest age
	Limit int           // the number of the newest events to return
}

// Events is the result of [Client.ListEvents].
type Events struct {
	Events []Event     `json:"events"` // the newest first
	Failed []NodeError `json:"silent"`
}

// ListEvents merges the histories of the voters. If none responds, it asks the other servers, which
// have only their own events. It needs no quorum.
func (c *Client) ListEvents(ctx context.Context, f EventFilter) (*Events, error) {
	for _, kind := range f.Kinds {
		if !slices.Contains(wire.EventKinds(), kind) {
			return nil, cfs.Errorf("", cfs.Usage, "invalid kind %q: want one of %s", kind, strings.Join(wire.EventKinds(), ", "))
		}
	}
	if f.Since < 0 || f.Limit < 0 {
		return nil, cfs.Errorf("", cfs.Usage, "the age and the limit must not be negative")
	}
	s, err := c.conn().BriefState(ctx)
	if err != nil {
		return nil, err
	}
	voters := slices.DeleteFunc(slices.Clone(s.Map.Nodes), func(n cfs.Node) bool { return !n.Voter })
	replies, failed, err := c.monitorAll(ctx, voters, wirepb.Monitor_EVENTS)
	if err != nil && len(voters) < len(s.Map.Nodes) {
		replies, failed, err = c.monitorAll(ctx, s.Map.Nodes, wirepb.Monitor_EVENTS)
	}
	if err != nil {
		return nil, err
	}
	events := f.merge(replies)
	if s.FromLeader {
		ctx, cancel := context.WithTimeout(ctx, eventPathTime)
		defer cancel()
		paths := map[cfs.Ino]string{0: ""}
		for i, e := range events {
			if _, known := paths[e.Dir]; !known && ctx.Err() == nil {
				paths[e.Dir] = c.dirPath(ctx, e.Dir)
			}
			events[i].Path = paths[e.Dir]
		}
	}
	return &Events{events, failed}, nil
}

func (f EventFilter) merge(replies map[cfs.NodeID]*wirepb.MonitorReply) []Event {
	events := []Event{}
	for _, r := range replies {
		for _, e := range r.Events {
			at := time.Unix(0, e.TimeNs).UTC()
			if (len(f.Kinds) == 0 || slices.Contains(f.Kinds, e.Kind)) && (f.Since == 0 || time.Since(at) <= f.Since) {
				events = append(events, Event{Time: at, Node: cfs.NodeID(e.Node), Kind: e.Kind, Text: e.Text, Caller: e.Caller, Dir: cfs.Ino(e.Dir), Summary: e.Summary})
			}
		}
	}
	slices.SortFunc(events, func(a, b Event) int { return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(b.Node, a.Node)) })
	events = slices.Compact(events)
	return events[:min(len(events), cmp.Or(f.Limit, len(events)))]
}

func (c *Client) monitorAll(ctx context.Context, nodes []cfs.Node, action wirepb.Monitor_Action) (map[cfs.NodeID]*wirepb.MonitorReply, []NodeError, error) {
	return callAll(nodes, func(n cfs.Node) (*wirepb.MonitorReply, error) {
		reply := &wirepb.MonitorReply{}
		return reply, explainOldServer(c.conn().Call(ctx, n.Addr, wire.OpMonitor, &wirepb.Monitor{Action: action}, reply))
	})
}

func explainOldServer(err error) error {
	if cfs.KindOf(err) == cfs.Unsupported {
		return cfs.Errorf("", cfs.Unsupported, "the server's version is too old for this request: upgrade it")
	}
	return err
}

// Diagnostics returns each server's recent log, settings, metrics and goroutines, by file name. The
// files hold no secrets or file contents, but a log may name files. It needs no quorum.
func (c *Client) Diagnostics(ctx context.Context) (map[cfs.NodeID]map[string][]byte, []NodeError, error) {
	s, err := c.conn().BriefState(ctx)
	if err != nil {
		return nil, nil, err
	}
	replies, failed, err := c.monitorAll(ctx, s.Map.Nodes, wirepb.Monitor_DIAGNOSTICS)
	files := map[cfs.NodeID]map[string][]byte{}
	for id, r := range replies {
		files[id] = r.Files
	}
	return files, failed, err
}
