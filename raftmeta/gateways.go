package raftmeta

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// gatewaySilence is how long a gateway is listed after its last heartbeat. It is shorter than a
	// session's timeout, so that pNFS soon stops sending clients to a dead one.
	gatewaySilence = 3 * time.Second
	// maxGateways bounds the gateways of a cluster.
	maxGateways = 1024
)

// gatewayTable lists the gateways that have announced themselves. It is the leader's soft state:
// every heartbeat repeats the announcement. The zero value is empty.
type gatewayTable struct {
	mu   sync.Mutex
	live map[cfs.SessionID]announcement
}

type announcement struct {
	cfs.Gateway
	at time.Time
}

// note records an announcement. It calls name only for a session that is not listed yet.
func (t *gatewayTable) note(g cfs.Gateway, now time.Time, name func() (string, error)) (err error) {
	t.mu.Lock()
	old, known := t.live[g.Session]
	t.mu.Unlock()
	if g.Name = old.Name; !known {
		if g.Name, err = name(); err != nil {
			return err
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.live == nil {
		t.live = map[cfs.SessionID]announcement{}
	}
	if known || len(t.live) < maxGateways {
		t.live[g.Session] = announcement{g, now}
	}
	return nil
}

// forget removes the gateways of sessions that have ended.
func (t *gatewayTable) forget(changes []sessionChange) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range changes {
		if c.ended {
			delete(t.live, c.id)
		}
	}
}

// list returns the live gateways by protocol and address. If a gateway has restarted, only its
// newest session is listed.
func (t *gatewayTable) list(now time.Time) (list []*wirepb.Gateway) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, g := range t.live {
		if now.Sub(g.at) > gatewaySilence {
			delete(t.live, id)
			continue
		}
		list = append(list, wire.GatewayToPB(g.Gateway))
	}
	slices.SortFunc(list, func(a, b *wirepb.Gateway) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Addr, b.Addr), cmp.Compare(b.Session, a.Session))
	})
	return slices.CompactFunc(list, func(a, b *wirepb.Gateway) bool { return a.Protocol == b.Protocol && a.Addr == b.Addr })
}

func mayServeGateway(r cfs.Role) bool {
	return r == cfs.RoleGateway || r == cfs.RoleAdmin || r == cfs.RoleStorage
}

// recordGateway records the announcement in a session's heartbeat.
func (ls *leaderState) recordGateway(id cfs.SessionID, m *wirepb.Gateway, from *wire.Peer) error {
	if err := auth.CheckRole(ls.host.Map(), from, "announce gateway", mayServeGateway); err != nil {
		return err
	}
	g, err := wire.GatewayFromPB(m)
	if err != nil {
		return err
	}
	g.Session = id
	return ls.gateways.note(g, time.Now(), func() (name string, err error) {
		err = ls.host.View(func(v fsm.Reader) error {
			name, err = fsm.SessionName(v, id)
			return err
		})
		return name, err
	})
}

func (n *Node) serveGateways(r *wire.Request) (wire.Response, error) {
	const op = "list gateways"
	var m wirepb.Gateways
	if err := cmp.Or(auth.CheckRole(n.Map(), r.Peer, op, mayServeGateway), r.Decode(&m)); err != nil {
		return wire.Response{}, err
	}
	ls := n.leading.Load()
	if ls == nil {
		return wire.Response{}, n.notLeader(op)
	}
	reply := &wirepb.GatewaysReply{Gateways: ls.gateways.list(time.Now())}
	var err error
	if m.KeyPurpose != "" {
		reply.Key, err = n.auth.GatewayKey(m.KeyPurpose)
	}
	return wire.Response{Body: reply}, err
}
