package admin_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// lossyRelay forwards requests to a server, and loses every other reply to a change of volumes.
type lossyRelay struct {
	server  *wire.Conn
	changes atomic.Int64
}

func (l *lossyRelay) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var req, reply proto.Message = &wirepb.Command{}, &wirepb.Reply{}
	switch r.Op {
	case wire.OpStatus:
		req, reply = &wirepb.Empty{}, &wirepb.StatusReply{}
	case wire.OpQuery:
		req, reply = &wirepb.Query{}, &wirepb.Answer{}
	}
	err := r.Decode(req)
	if err == nil {
		_, err = l.server.Call(ctx, r.Op, req, nil, reply, nil)
	}
	if status, ok := reply.(*wirepb.StatusReply); ok && err == nil {
		status.Map.Nodes = nil // The client must not find the server itself.
	}
	if r.Op == wire.OpVolumes && l.changes.Add(1)%2 == 1 {
		err = cfs.Errorf("relay", cfs.Unavailable, "the reply was lost")
	}
	return wire.Response{Body: reply}, err
}

func TestVolumeChangesSurviveLostReplies(t *testing.T) {
	withCluster(t, testVolumeChangesSurviveLostReplies)
}

func testVolumeChangesSurviveLostReplies(t *testing.T, cluster *testcluster.Cluster) {
	ctx, network := t.Context(), cluster.AdminHost.Network()
	server, err := wire.Dial(ctx, cluster.Addrs[0], wire.DialConfig{Network: network})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	ln, err := network.Listen("0.0.0.0:0")
	if err != nil {
		t.Fatal(err)
	}
	lossy := &lossyRelay{server: server}
	relay := wire.NewServer(wire.ServerConfig{Hello: wire.Identity{ClusterID: cluster.Options.Name, NodeID: 1}, Handler: lossy})
	go relay.Serve(ln)
	defer relay.Close()
	c, err := admin.New(admin.Config{Servers: []string{ln.Addr().String()}, Timeout: time.Minute, Network: network})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	errOf := func(_ any, err error) error { return err }
	for i, step := range []struct{ got, want error }{
		{errOf(c.CreateVolume(ctx, "/v", cfs.Quota{}, admin.Options{})), nil},
		{errOf(c.CreateVolume(ctx, "/v", cfs.Quota{}, admin.Options{})), cfs.Exists},
		{errOf(c.CreateSnapshot(ctx, "/v", "s")), nil},
		{errOf(c.CreateSnapshot(ctx, "/v", "s")), cfs.Exists},
		{errOf(c.DeleteSnapshot(ctx, "/v", "s")), nil},
		{errOf(c.DeleteSnapshot(ctx, "/v", "s")), cfs.NotFound},
		{errOf(c.RemoveVolume(ctx, "/v", admin.Options{})), nil},
		{errOf(c.RemoveVolume(ctx, "/v", admin.Options{})), cfs.Invalid},
	} {
		if !errors.Is(step.got, step.want) {
			t.Errorf("step %d: got %v, want %v", i, step.got, step.want)
		}
	}
	if n := lossy.changes.Load(); n != 8 {
		t.Errorf("the relay saw %d changes, want each of 4 twice", n)
	}
}

// The links of one inode span several answers, and the conversion takes several steps.
func TestScanAndConvertManyLinks(t *testing.T) { withCluster(t, testScanAndConvertManyLinks) }

func testScanAndConvertManyLinks(t *testing.T, cluster *testcluster.Cluster) {
	ctx := t.Context()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	fs := cluster.NewClient(t, client.Config{})
	dir, err := fs.Create(ctx, cfs.Cred{}, cfs.RootIno, "d", cfs.ModeDir|0o755, 0, "", true)
	check(nil, err)
	file, err := fs.Create(ctx, cfs.Cred{}, dir.Ino, "f", cfs.ModeRegular|0o644, 0, "", true)
	check(nil, err)
	const links = 1100
	errs := make(chan error)
	for i := range links - 1 {
		go func() {
			_, err := fs.Link(ctx, cfs.Cred{}, file.Ino, dir.Ino, fmt.Sprint(i))
			errs <- err
		}()
	}
	for range links - 1 {
		check(nil, <-errs)
	}
	v, err := cluster.Admin.CreateVolume(ctx, "/d", cfs.Quota{}, admin.Options{Wait: true})
	if check(nil, err); v.State != "ready" || v.UsedInodes != 2 {
		t.Errorf("volume = %+v", v)
	}
	s, err := cluster.Admin.CreateSnapshot(ctx, "/d", "s")
	check(nil, err)
	check(nil, fs.Unlink(ctx, cfs.Cred{}, dir.Ino, "f"))
	for opt, want := range map[admin.ScanOptions]string{
		{}: fmt.Sprint([]int{0, 1, links - 1}), {AboveGen: s.ID}: fmt.Sprint([]int{1, links - 1}), {Snapshot: s.ID}: fmt.Sprint([]int{0, links}),
	} {
		var got []int
		for n, err := range cluster.Admin.Scan(ctx, opt) {
			check(nil, err)
			got = append(got, len(n.Links))
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%+v: links of each inode = %v, want %v", opt, got, want)
		}
	}
}
