package nfs4_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfstest"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

func TestOutageDelaysChangesAndKeepsState(t *testing.T) {
	env.Simulate(t, func(t *testing.T) {
		// Only the monitor's client is cut off, so a request that is not refused would succeed.
		watched, cut := env.ConnectCuttable(t, client.Config{})
		monitor := contact.Start(watched, slog.New(slog.DiscardHandler))
		defer monitor.Close()
		s := start(t, options{contact: monitor})
		c, root := s.mount("a")
		f := c.create(root, "f")
		var lock proto.StateID
		c.ok(f.put(), f.lock(proto.LockWrite, false, 0, 1, &lock))

		defer cut()()
		time.Sleep(contact.MaxSilence + 3*time.Second)
		c.want(nfsstat.ErrDelay, putFH(root), remove("f"))
		c.want(nfsstat.ErrDelay, f.put(), write(f.id, 0, "late", proto.Unstable, new(uint64)))
		c.ok(f.put(), unlock(&lock, 0, 1))
		c.ok(f.put(), f.close())
	})
}

func TestDataServerWithoutClusterSendsClientsBack(t *testing.T) {
	env.Simulate(t, func(t *testing.T) {
		s := start(t, options{gateways: oneGateway})
		c, root := s.mount("a")
		f := c.create(root, "f")
		var l layout
		c.ok(f.put(), layoutGet(f.id, proto.IOModeRW, 0, &l))

		cluster, cut := env.ConnectCuttable(t, client.Config{NoExclusiveLeases: true})
		g := value(nfs.Start(t.Context(), nfs.Config{
			Client: cluster, Key: []byte(nfstest.Key), Exports: []nfs.Export{nfs.Export(s.exports[0])},
			Listener: value(env.Listen("tcp", "127.0.0.1:0")),
		}))
		defer g.Close(context.Background())
		ds := nfsclient.New(env.DialFrom(t, "127.0.0.1", g.Addr().String()))
		value(ds.Write(t.Context(), nfsclient.Handle(l.handle), []byte("old"), 0, nfsclient.FileSync))
		time.Sleep(5 * time.Second) // The data server closes the file.

		heal := cut()
		for range 2 { // The first is in flight when the data server notices the outage.
			if _, err := ds.Write(t.Context(), nfsclient.Handle(l.handle), []byte("bad"), 0, nfsclient.FileSync); !errors.Is(err, nfsclient.ErrStale) {
				t.Errorf("WRITE returned %v, want a stale handle", err)
			}
		}
		c.ok(f.put(), write(f.id, 0, "new", proto.FileSync, new(uint64)))
		heal()
		time.Sleep(10 * time.Second)
		c.wantContent(f, "new")
	})
}
