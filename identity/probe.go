package identity

import (
	"context"
	"errors"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func isSocket(addr string) bool { return strings.HasPrefix(addr, unixPrefix) }

// probe tests the store's certificate at the servers of a cluster. If the cluster gives no verdict,
// accepted is false and rejection is nil.
func (e *Enrolment) probe(ctx context.Context, servers []string) (accepted bool, rejection error) {
	for _, addr := range servers {
		if isSocket(addr) { // It ignores certificates, but knows an address that checks them.
			if addr = e.leaderOf(ctx, addr); addr == "" {
				continue
			}
		}
		connected, err := e.present(ctx, addr)
		// A follower learns of revocations and removed grants late.
		if remote, ok := errors.AsType[*wire.RemoteError](err); ok && remote.Leader != "" && remote.Leader != addr {
			_, err = e.present(ctx, remote.Leader)
		}
		if cfs.KindOf(err) == cfs.Denied {
			rejection = err
		} else if connected {
			return err == nil, nil
		}
	}
	return false, rejection
}

// present sends a query with the store's certificate, because a handshake does not reveal a removed
// grant. It reports whether the handshake succeeded.
func (e *Enrolment) present(ctx context.Context, addr string) (connected bool, err error) {
	conn, err := e.dialProbe(ctx, addr)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	if e.NodeID != 0 {
		return true, nil // A server has no grant, and its start must not wait for a leader.
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err = conn.Call(ctx, wire.OpQuery, &wirepb.Query{Kind: uint32(cfs.QueryStatfs)}, nil, &wirepb.Answer{}, nil)
	return true, err
}

// leaderOf returns the address of the leader that a server follows, or "".
func (e *Enrolment) leaderOf(ctx context.Context, addr string) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := e.dialProbe(ctx, addr)
	if err != nil {
		return ""
	}
	defer conn.Close()
	var status wirepb.StatusReply
	if _, err := conn.Call(ctx, wire.OpStatus, &wirepb.StatusRequest{Brief: true}, nil, &status, nil); err != nil {
		return ""
	}
	return status.LeaderAddr
}

func (e *Enrolment) dialProbe(ctx context.Context, addr string) (*wire.Conn, error) {
	return wire.Dial(ctx, addr, wire.DialConfig{
		Network: e.Network, Hello: wire.Identity{Name: e.Name}, DialTimeout: probeTimeout, TLS: TLSWithClock(e.Store, e.Now),
	})
}
