package raftmeta

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Below the level that stores keys, a session is bound in the leader's memory when it is opened.
func TestSessionKeyAtBaseLevel(t *testing.T) { inBubble(t, testSessionKeyAtBaseLevel) }

func testSessionKeyAtBaseLevel(t *testing.T) {
	c, _ := clusterAtBaseLevel(t, nil)
	n := c.leader().node
	owner, other := strings.Repeat("a", cfs.KeyDigits), strings.Repeat("b", cfs.KeyDigits)
	serve := func(key string, op wire.Op, req proto.Message) (proto.Message, error) {
		body, err := proto.Marshal(req)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := n.Serve(t.Context(), &wire.Request{Op: op, Body: body, Peer: &wire.Peer{Role: cfs.RoleClient, Key: key}})
		return resp.Body, err
	}
	reply, err := serve(owner, wire.OpCommand, wire.CommandToPB(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpOpenSession}}}))
	if err != nil {
		t.Fatal(err)
	}
	end := &wirepb.Heartbeat{Session: reply.(*wirepb.Reply).Results[0].Session, Last: true}
	_, err = serve(other, wire.OpHeartbeat, end)
	wantError(t, err, cfs.Denied, "belongs to another key")

	// Storage servers learn the key from this query.
	if a, err := c.query(&cfs.Query{Kind: cfs.QuerySessions}); err != nil || a.Sessions[0].Key != owner {
		t.Errorf("listed sessions: %+v, %v", a, err)
	}
	err = n.state.view(func(v kv.View) error {
		stored, err := fsm.Sessions(v)
		if len(stored) != 1 || stored[0].Key != "" {
			t.Errorf("stored sessions: %+v", stored)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := serve(owner, wire.OpHeartbeat, end); err != nil {
		t.Errorf("the owner ends its session: %v", err)
	}
}

// A command that the followers cannot decode would stop them.
func TestUndecodableCommandIsNotProposed(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := newCluster(t, 1, nil).leader().node
		_, err := n.auth.RemoveToken(t.Context(), &wirepb.Admin{Text: strings.Repeat("x", 300)})
		if !errors.Is(err, cfs.BadRequest) || !strings.Contains(err.Error(), "300 bytes") {
			t.Errorf("RemoveToken with an oversized ID = %v", err)
		}
	})
}
