package nfs4_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

// throttled makes a monitor see a low rate limit, which no request has to wait for.
type throttled struct{ *client.Client }

func (throttled) OpsLimit() uint64 { return 10 }

func TestOverloadDelaysOnlyChangesOfMetadata(t *testing.T) {
	env.Simulate(t, func(t *testing.T) {
		monitor := contact.Start(throttled{env.Connect(t, client.Config{})}, slog.New(slog.DiscardHandler))
		defer monitor.Close()
		s := start(t, options{contact: monitor})
		c, root := s.mount("a")
		f := c.create(root, "f")

		// These steps take all slots until their connection ends.
		var others sync.WaitGroup
		conn := monitor.Accept(t.Context(), func() {})
		for range 20 {
			others.Go(func() {
				_ = contact.Step(conn, func(ctx context.Context) error { return ctxtime.Sleep(ctx, time.Hour) })
			})
		}
		time.Sleep(time.Second)

		create := new(file).open("owner", proto.ShareBoth, 0, true, proto.CreateUnchecked, attr(proto.AttrMode, 0o666), proto.ClaimNull, "new")
		for _, change := range []op{create, mkdir("d"), remove("f")} {
			c.want(nfsstat.ErrDelay, putFH(root), change)
		}
		var lock proto.StateID
		c.ok(f.put(), f.reopen("owner", proto.ShareBoth, 0))
		c.ok(f.put(), write(f.id, 0, "data", proto.FileSync, new(uint64)))
		c.ok(f.put(), f.lock(proto.LockWrite, false, 0, 1, &lock))
		c.ok(f.put(), unlock(&lock, 0, 1))
		c.wantContent(f, "data")

		conn.End()
		others.Wait()
		c.ok(putFH(root), mkdir("d"))
		c.ok(putFH(root), remove("f"))
	})
}
