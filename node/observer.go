package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/node/internal/events"
	"github.com/claudefs/claudefs/node/internal/presence"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// historyFile, in the data directory, holds the events and the roster.
	historyFile = "history"
	// observeInterval is the time between two looks at the map and the clients.
	observeInterval = 250 * time.Millisecond
	// historyInterval is the time between two saves of a changed history, and between two copies from
	// another voter. slowCopyInterval applies to other servers, and to slow or older ones.
	historyInterval  = time.Second
	slowCopyInterval = 5 * time.Second
	// rosterGrace is how long a new leader waits for a newer roster before it changes its own.
	rosterGrace = 2 * historyInterval
)

// observer records the history of a server and, while that leads, tracks the clients.
type observer struct {
	id      cfs.NodeID
	history *events.History
	tap     *events.LogTap
	clients presence.Table
	roster  presence.Roster
	// ownsRoster is set while this server is the one that updates the roster.
	ownsRoster atomic.Bool
}

func newObserver(id cfs.NodeID, log slog.Handler) *observer {
	h := events.NewHistory(id)
	h.Add(wire.EventChange, "node %d has started with version %s", id, version.String())
	return &observer{id: id, history: h, tap: events.NewLogTap(log, h)}
}

// Elected implements raftmeta.Observer.
func (o *observer) Elected(term uint64) {
	o.history.Add(wire.EventElection, "node %d became the leader in term %d", o.id, term)
}

// Heartbeat implements raftmeta.Observer.
func (o *observer) Heartbeat(m *wirepb.Heartbeat, from *wire.Peer) {
	if o.clients.Heartbeat(m, from, time.Now()) {
		o.history.Add(wire.EventFailure, "client %q removes files before it has stored earlier closed ones, because the cluster is full", from.Name)
	}
	if m.Loss != nil && from != nil {
		text, summary := loss.Describe(from.Name, m.Loss)
		o.history.Record(&wirepb.Event{Kind: wire.EventFailure, Text: text, Summary: summary})
	}
	switch r := o.clients.Recovery(m); {
	case r == nil:
	case r.LostInodes == 0 && r.LostLocks == 0:
		o.history.Add(wire.EventFailure, "client %q was recovered from a crash, and may have lost unsynced changes", from.Name)
	default:
		o.history.Add(wire.EventFailure, "client %q lost work with its daemon (files and directories with unsynced changes: %d, locked files: %d); its log names them",
			from.Name, r.LostInodes, r.LostLocks)
	}
}

// watch records changes of the map, of the clients and of the contact with the leader, until ctx
// ends. contactNS is the time of the last such contact, and unreachable the result of watchLinks.
func (o *observer) watch(ctx context.Context, r *replica, contactNS *atomic.Int64, unreachable *atomic.Pointer[[]uint32]) {
	last, leaderless := r.Map(), false
	lastRound, listeningSince := time.Now(), time.Now()
	for running := true; running; {
		running = ctxtime.Sleep(ctx, observeInterval) == nil
		now, m, leads := time.Now(), r.Map(), r.Leads()
		if leads && m.Version > last.Version {
			o.history.AddMapChanges(last, m)
		}
		stalled := now.Sub(lastRound) > rosterGrace
		if !leads || stalled {
			listeningSince = now
		}
		last, lastRound = m, now
		owns := now.Sub(listeningSince) > rosterGrace
		if owned := o.ownsRoster.Swap(owns); owns || owned {
			o.roster.Update(o.clients.Sightings(now), listeningSince, now, o.history.Add)
		} else if !leads {
			o.clients.Sightings(now)
		}
		lost := now.Sub(time.Unix(0, contactNS.Load())) > leaderLostAfter
		switch {
		case lost == leaderless || r.raft.Load() == nil:
		case lost:
			causes := ""
			for _, id := range *cmp.Or(unreachable.Load(), new([]uint32)) {
				causes += fmt.Sprint("; it cannot reach node ", id)
			}
			o.history.Add(wire.EventFailure, "node %d has no contact with a leader%s", o.id, causes)
		default:
			o.history.Add(wire.EventChange, "node %d has contact with a leader again", o.id)
		}
		leaderless = lost
	}
	o.history.Add(wire.EventChange, "node %d is stopping", o.id)
}

// copyHistories copies the other servers' events and rosters while this one has a replica.
func (o *observer) copyHistories(ctx context.Context, r *replica, pool *wire.Pool) {
	type cursor struct {
		history, next uint64
		due           time.Time
	}
	cursors := map[cfs.NodeID]cursor{}
	for ctxtime.Sleep(ctx, historyInterval) == nil {
		for _, n := range r.Map().Nodes {
			c := cursors[n.ID]
			if n.ID == o.id || n.State != cfs.StateUp || r.raft.Load() == nil || time.Now().Before(c.due) {
				continue
			}
			req, reply := &wirepb.Monitor{History: c.history, After: c.next, RosterVersion: new(o.roster.Version())}, &wirepb.MonitorReply{}
			attempt, cancel := context.WithTimeout(ctx, monitorTimeout)
			_, err := pool.Call(attempt, n.Addr, wire.OpMonitor, req, nil, reply, nil)
			cancel()
			if err == nil {
				o.history.Merge(reply.Events)
				o.roster.Adopt(reply.Roster, o.ownsRoster.Load())
				c = cursor{history: reply.History, next: reply.Next}
			}
			if !n.Voter || errors.Is(err, cfs.Timeout) || errors.Is(err, cfs.Unsupported) {
				c.due = time.Now().Add(slowCopyInterval)
			}
			cursors[n.ID] = c
		}
	}
}

// load reads the history file. A server runs without one that is damaged.
func (o *observer) load(path string) {
	var saved wirepb.MonitorReply
	raw, err := hostfs.ReadFile(path)
	if err == nil {
		err = proto.Unmarshal(raw, &saved)
	}
	if err == nil {
		o.history.Merge(saved.Events)
		o.roster.Adopt(saved.Roster, false)
	} else if !errors.Is(err, fs.ErrNotExist) {
		slog.New(o.tap).Warn("cannot read the history of events; starting a new one", "path", path, "err", err)
	}
}

// keepSaved writes the history file after each change, and for the last time when ctx ends.
func (o *observer) keepSaved(ctx context.Context, path string) {
	saved, failing := &wirepb.MonitorReply{}, false
	for running := true; running; {
		running = ctxtime.Sleep(ctx, historyInterval) == nil
		if o.history.Since(saved.History, saved.Next).Next == saved.Next && o.roster.Version() == saved.Roster.GetVersion() {
			continue
		}
		state := o.history.Since(0, 0)
		state.Roster = o.roster.Copy()
		raw, err := proto.Marshal(state)
		if err == nil {
			err = durable.Replace(path, raw)
		}
		if err == nil {
			saved = state
		} else if !failing {
			slog.New(o.tap).Warn("cannot save the history of events; will retry", "err", err)
		}
		failing = err != nil
	}
}

// start loads the history and starts the observer's goroutines among those of its server.
func (o *observer) start(ctx context.Context, n *Node) {
	path := n.dir.file(historyFile)
	o.load(path)
	watching, done := context.WithCancel(context.Background())
	n.group.Go(func() {
		defer done()
		o.watch(ctx, n.raft, &n.heardNS, &n.unreachable)
	})
	n.group.Go(func() { o.keepSaved(watching, path) })
	n.group.Go(func() { o.watchFileBackups(ctx, n.raft) })
	n.group.Go(func() { o.copyHistories(ctx, n.raft, n.pools[0]) })
}
