package farm

import (
	"context"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The proxy makes the sweep endless, with ten minutes between its pages.
func TestOverwriteIsCompactedDuringASweep(t *testing.T) {
	testkit.Slow(t)
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		f := &farm{t: t, Cluster: testcluster.New(t, testcluster.Options{World: w, Servers: voters})}
		var pages atomic.Uint64
		proxy, err := f.NewProxy(func(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
			var q wirepb.Query
			if call.Op != wire.OpQuery || call.Decode(&q) != nil || q.Scan.GetKind() != uint32(cfs.ScanRestripe) {
				return call.Forward(ctx, nil, nil)
			}
			next := &wirepb.Window{Ino: pages.Add(1), End: 1}
			return wire.Response{Body: &wirepb.Answer{More: true, Next: next, PauseUs: uint64(10 * time.Minute / time.Microsecond)}}, nil
		})
		f.must(err)
		cfg := proxy.Direct.ClientConfig(clientConfig)
		cfg.Network = proxy
		ctx, stop := context.WithCancel(t.Context())
		c, err := client.New(ctx, cfg)
		f.must(err)
		done := make(chan error)
		go func() { done <- c.Restripe(ctx, client.RestripeConfig{}) }()

		time.Sleep(20 * time.Second)
		f.must(put(ctx, c, cfs.RootIno, "f", 4<<20))
		a, err := c.Lookup(ctx, cfs.RootIno, "f")
		f.must(err)
		file, err := c.Open(ctx, a.Ino, os.O_WRONLY)
		f.must(err)
		_, err = file.Write(ctx, make([]byte, 3<<20), 0)
		f.must(err)
		f.must(file.Close(ctx))
		time.Sleep(time.Minute)
		if n := c.Stats().RestripedWindows(); n != 1 || pages.Load() != 1 {
			t.Errorf("%d windows were rewritten, and the sweep has read %d pages", n, pages.Load())
		}
		f.must(c.Close(ctx))
		stop()
		<-done
	})
}
