package node

import (
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// During an election, the last attempt to forward a request may go to the dead leader. The client
// must still learn that the request was not executed.
func TestForwardingDuringElectionIsRetryable(t *testing.T) {
	addrs := freeAddrs(t, 2)
	ln, err := wire.Listen(addrs[1])
	check(t, err)
	var requests atomic.Int32
	srv := wire.NewServer(wire.ServerConfig{Hello: wire.Identity{ClusterID: "one"}, Handler: countHandler{cfs.NotLeader, &requests}})
	go srv.Serve(ln)
	defer srv.Close()
	pool := wire.NewPool(wire.DialConfig{}, 1)
	defer pool.Close()

	err = newLeader(pool, addrs, "").callOnce(t.Context(), wire.OpAdmin, &wirepb.Admin{}, &wirepb.AdminReply{})
	if cfs.KindOf(err) != cfs.NotLeader || requests.Load() != 1 {
		t.Errorf("got %v of kind %v after %d requests, want NotLeader after 1", err, cfs.KindOf(err), requests.Load())
	}
}
