package session

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// listen starts a server and returns its address.
func listen(t *testing.T, serve serveFunc) string {
	t.Helper()
	ln, err := wire.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := wire.NewServer(wire.ServerConfig{Hello: wire.Identity{ClusterID: "lab"}, Handler: serve})
	go srv.Serve(ln)
	t.Cleanup(func() { srv.Close() })
	return ln.Addr().String()
}

// TestDeniedByOne checks that a request fails with cfs.Denied only if every server denies it.
func TestDeniedByOne(t *testing.T) {
	denied := cfs.Errorf("", cfs.Denied, "not you")
	var asked atomic.Int32
	refuse := serveFunc(func(context.Context, *wire.Request) (wire.Response, error) {
		asked.Add(1)
		return wire.Response{}, denied
	})
	var good atomic.Bool
	last := listen(t, func(ctx context.Context, r *wire.Request) (wire.Response, error) {
		if !good.Load() {
			return refuse(ctx, r)
		}
		return wire.Response{Body: &wirepb.Answer{}}, nil
	})
	servers := []string{listen(t, refuse), listen(t, refuse), last}
	c := NewConn(t.Context(), Config{Servers: servers})
	defer c.Close()
	if _, err := c.Call(t.Context(), wire.OpQuery, &wirepb.Query{}, &wirepb.Answer{}); cfs.KindOf(err) != cfs.Denied || asked.Load() != 3 {
		t.Errorf("refused by all: %v after %d servers", err, asked.Load())
	}
	good.Store(true)
	if _, err := c.Call(t.Context(), wire.OpQuery, &wirepb.Query{}, &wirepb.Answer{}); err != nil {
		t.Errorf("refused by two of three: %v", err)
	}
}

type serveFunc func(ctx context.Context, r *wire.Request) (wire.Response, error)

func (f serveFunc) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	return f(ctx, r)
}
