package conduit

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/claudefs/claudefs/replication/internal/relay"
)

// exchange joins the streams of the two sites. Two joined streams end together, and a stream is
// never joined twice, because it carries one TLS session.
type exchange struct {
	sites   [2]Site
	monitor *monitor

	mu   sync.Mutex
	ends [2][relay.LaneLimit]*end // by site and lane; each buffers at most relay.WindowBytes
}

// end is a site's stream on one lane.
type end struct {
	site   int
	claim  relay.Claim
	stream grpc.ServerStream
	stop   context.CancelCauseFunc // The cause is the stream's status.
	joined chan struct{}           // closed once other is set
	other  *end
}

func newExchange(sites [2]Site, m *monitor) *exchange {
	x := &exchange{sites: sites, monitor: m}
	for site := range sites {
		for _, lane := range []relay.Lane{relay.Changes, relay.Bulk} {
			m.addLane(sites[site].Name, lane, func() bool {
				x.mu.Lock()
				defer x.mu.Unlock()
				return x.ends[site][lane] != nil
			})
		}
	}
	return x
}

// serve handles one stream.
func (x *exchange) serve(_ any, stream grpc.ServerStream) error {
	ctx, stop := context.WithCancelCause(stream.Context())
	defer stop(nil)
	from, _ := peer.FromContext(ctx)
	v := from.AuthInfo.(verdict)
	if v.refusal != nil {
		return v.refusal.status()
	}
	e := &end{site: v.site, stream: stream, stop: stop, joined: make(chan struct{})}
	if r := x.attach(ctx, e); r != nil {
		x.monitor.refused(from.Addr, r)
		return r.status()
	}
	header := metadata.Pairs(relay.PeerKey, x.sites[1-e.site].Name, relay.BulkLanesKey, strconv.Itoa(relay.MaxBulkLanes))
	if e.claim.Lane == relay.Probe {
		return stream.SendHeader(header)
	}
	defer x.detach(e)
	if err := stream.SendHeader(header); err != nil {
		return err
	}
	name := x.sites[e.site].Name
	x.monitor.connected(name, e.claim, from.Addr)
	if e.awaitOther(ctx) {
		// The goroutine ends with the streams, which end when their handlers return.
		go x.forward(e.other, e, x.monitor.relayed(x.sites[1-e.site].Name, e.claim.Lane))
		<-ctx.Done()
	}
	x.monitor.disconnected(name, e.claim, context.Cause(ctx))
	return context.Cause(ctx)
}

// attach reads the claim of e, replaces the site's older streams with e, and joins e to the other
// site if that is waiting.
func (x *exchange) attach(ctx context.Context, e *end) *refusal {
	var err error
	if e.claim, err = relay.ParseClaim([]byte(strings.Join(metadata.ValueFromIncomingContext(ctx, relay.ClaimKey), ""))); err != nil {
		return &refusal{reasonProtocol, err.Error()}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if r := x.conflict(e); r != nil || e.claim.Lane == relay.Probe {
		return r
	}
	// A site opens the changes lane first, so a new one also makes its bulk lanes obsolete.
	for _, old := range x.ends[e.site] {
		if old != nil && (old.claim.Lane == e.claim.Lane || e.claim.Lane == relay.Changes) {
			old.stop(status.Errorf(codes.Aborted, "replaced by a newer connection of %s", x.sites[e.site].Name))
			x.detachLocked(old)
		}
	}
	x.ends[e.site][e.claim.Lane] = e
	if other := x.ends[1-e.site][e.claim.Lane]; other != nil {
		e.other, other.other = other, e
		close(e.joined)
		close(other.joined)
	}
	return nil
}

// conflict returns the reason why e may not replace the site's streams, or nil. The caller holds
// x.mu.
func (x *exchange) conflict(e *end) *refusal {
	name := x.sites[e.site].Name
	for _, old := range x.ends[e.site] {
		switch {
		case old == nil:
		case old.claim.Cluster != e.claim.Cluster:
			return &refusal{reasonSameSite, fmt.Sprintf("another cluster is connected with the same site id %q: "+
				"each site needs its own --site-id and conduit token", name)}
		case old.claim.Term > e.claim.Term && e.claim.Lane != relay.Probe:
			return &refusal{reasonStaleLeader, fmt.Sprintf("a newer leader of %s is connected (term %d, not %d)", name, old.claim.Term, e.claim.Term)}
		}
	}
	return nil
}

// detach removes e, and ends the stream that it is joined to.
func (x *exchange) detach(e *end) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.detachLocked(e)
}

func (x *exchange) detachLocked(e *end) {
	if x.ends[e.site][e.claim.Lane] != e {
		return
	}
	x.ends[e.site][e.claim.Lane] = nil
	if e.other != nil {
		x.ends[e.other.site][e.claim.Lane] = nil
		e.other.stop(status.Errorf(codes.Aborted, "%s disconnected", x.sites[e.site].Name))
	}
}

// awaitOther sends heartbeats until e is joined or ctx ends, and reports whether e is joined. A
// failed send ends the stream and so ctx.
func (e *end) awaitOther(ctx context.Context) bool {
	heartbeat := time.NewTicker(heartbeatInterval)
	defer heartbeat.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-heartbeat.C:
			_ = e.stream.SendMsg(new(mem.BufferSlice))
		case <-e.joined:
			_ = e.stream.SendMsg(&mem.BufferSlice{mem.SliceBuffer(relay.Joined)})
			return true
		}
	}
}

// forward passes messages on without copying them, until either stream ends. Sending blocks if the
// receiver is slow, and flow control then stops the sender.
func (x *exchange) forward(from, to *end, relayed prometheus.Counter) {
	var message mem.BufferSlice
	for from.stream.RecvMsg(&message) == nil {
		relayed.Add(float64(message.Len()))
		if to.stream.SendMsg(&message) != nil {
			return // The failure ends the handler of to.
		}
	}
	from.stop(status.Error(codes.Aborted, "connection closed"))
}
