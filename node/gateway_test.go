package node

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestGatewayKeysAndAnnouncements(t *testing.T) { inBubble(t, testGatewayKeysAndAnnouncements) }

func testGatewayKeysAndAnnouncements(t *testing.T) {
	c, ctx := startTLSCluster(t, 1), t.Context()
	connect := func(role cfs.Role) *client.Client {
		cl, err := client.New(ctx, client.Config{Network: testNetwork, Boot: testBoot, Servers: c.addrs, Name: role.String(), TLS: client.Secured(c.enrol(role), time.Now)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cl.Close(context.Background()) })
		return cl
	}
	key := func(cl *client.Client, purpose string) []byte {
		k, err := cl.GatewayKey(ctx, purpose)
		if err != nil || len(k) != 32 {
			t.Fatalf("a key of %d bytes, error %v", len(k), err)
		}
		return k
	}
	gateway, admin, mount := connect(cfs.RoleGateway), connect(cfs.RoleAdmin), connect(cfs.RoleClient)
	if nfs := key(gateway, "nfs"); !bytes.Equal(nfs, key(admin, "nfs")) || bytes.Equal(nfs, key(gateway, "s3")) {
		t.Error("a key must depend on its purpose, and not on the caller")
	}

	announced := cfs.Gateway{Protocol: "nfs", Addr: "127.0.0.1:2049"}
	if _, err := mount.GatewayKey(ctx, "nfs"); cfs.KindOf(err) != cfs.Denied {
		t.Errorf("a client reads the key: %v", err)
	}
	if err := mount.Announce(ctx, announced); cfs.KindOf(err) != cfs.Denied {
		t.Errorf("a client announces a gateway: %v", err)
	}
	raw := c.as(c.enrol(cfs.RoleClient), c.leader())
	beat := &wirepb.Heartbeat{Session: uint64(raw.openSession(cfs.Op{Kind: cfs.OpOpenSession})), Gateway: wire.GatewayToPB(announced)}
	if err := raw.call(wire.OpHeartbeat, beat, nil); cfs.KindOf(err) != cfs.Denied {
		t.Errorf("a client's heartbeat announces a gateway: %v", err)
	}
	if err := gateway.Announce(ctx, cfs.Gateway{Protocol: "nfs", Addr: "no port"}); cfs.KindOf(err) != cfs.BadRequest {
		t.Errorf("an invalid address: %v", err)
	}

	if err := gateway.Announce(ctx, announced); err != nil {
		t.Fatal(err)
	}
	announced.Session, announced.Name = gateway.Session(), "gateway"
	var list []cfs.Gateway
	testkit.Eventually(t, "the gateway is listed", func() bool {
		var err error
		list, err = admin.Gateways(ctx)
		check(t, err)
		return len(list) == 1 && list[0] == announced
	}, func() string { return fmt.Sprintf("%+v", list) })
	if err := gateway.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if list, err := admin.Gateways(ctx); err != nil || len(list) != 0 {
		t.Errorf("after the gateway has stopped: %+v, error %v", list, err)
	}
}
