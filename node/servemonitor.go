package node

import (
	"context"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/node/internal/events"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Serve implements wire.Handler. It records administrative commands at the first server that they
// reach, which knows the caller.
func (d *dispatch) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	resp, err := d.serve(ctx, r)
	switch r.Op {
	case wire.OpAdmin, wire.OpVolumes, wire.OpKeys, wire.OpAccessKeys, wire.OpReplication, wire.OpBackup, wire.OpMonitor, wire.OpUse:
		if r.Peer.NodeID == 0 {
			d.recordCommand(ctx, r, resp, err)
		}
	case wire.OpTop:
		if host, ok := strings.CutPrefix(r.Peer.Name, wire.ManagementName); ok {
			d.node.observer.clients.Polled(host, time.Now())
		}
	}
	return resp, err
}

func (d *dispatch) recordCommand(ctx context.Context, r *wire.Request, resp wire.Response, err error) {
	if cfs.KindOf(err) == cfs.Denied { // Other roles must not be able to evict commands.
		return
	}
	lookup := func(dir cfs.Ino, name string) cfs.Ino {
		a, err := d.node.ask(ctx, &cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: name})
		if err != nil {
			return 0
		}
		return a.Attr.Ino
	}
	if e := events.Command(r, resp.Body, err, lookup); e != nil {
		for _, part := range events.Split(e) {
			d.node.observer.history.Record(part)
		}
	}
}

// serveMonitor serves wire.OpMonitor.
func (d *dispatch) serveMonitor(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var m wirepb.Monitor
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	o, reply := d.node.observer, &wirepb.MonitorReply{}
	switch leads := d.raft.Leads(); {
	case m.Action == wirepb.Monitor_EVENTS:
		if reply = o.history.Since(m.History, m.After); m.RosterVersion != nil && *m.RosterVersion < o.roster.Version() {
			reply.Roster = o.roster.Copy()
		}
	case m.Action == wirepb.Monitor_DIAGNOSTICS:
		reply.Files = diagnostics(&d.node.cfg, d.node.devices.windows, d.node.registry, o.tap.Tail())
	case !leads && d.node.fromHere(r):
		return d.node.passOn(ctx, r)
	case !leads:
		return wire.Response{}, wire.NotLeaderError(r.Op.String(), d.node.leader.believed())
	case !o.ownsRoster.Load():
		return wire.Response{}, cfs.Errorf("", cfs.Unavailable, "the new leader is waiting for the clients' heartbeats")
	case m.Action == wirepb.Monitor_CLIENTS:
		reply = o.clients.Page(m.After, time.Duration(m.WindowMs)*time.Millisecond, time.Now())
	case m.Action != wirepb.Monitor_FORGET:
		return wire.Response{}, cfs.Errorf(r.Op.String(), cfs.Unsupported, "unknown action %d", m.Action)
	case !o.roster.Forget(m.Name):
		return wire.Response{}, cfs.Errorf("", cfs.NotFound, `no part named %q has vanished: see "cfs admin status"`, m.Name)
	}
	return wire.Response{Body: reply}, nil
}
