package wire

import (
	"bytes"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// trickle is a socket that times out after every 1,000 bytes.
type trickle struct {
	net.Conn
	due bool
}

func (c *trickle) Read(p []byte) (int, error) {
	if c.due = !c.due; !c.due {
		return 0, os.ErrDeadlineExceeded
	}
	return c.Conn.Read(p[:min(len(p), 1000)])
}

// receiveAll calls Receive until the call ends.
func receiveAll(k *SerialCall) (n, calls int, err error) {
	for done := false; !done; calls++ {
		if n, done, err = k.Receive(); !done {
			k.conn.socket.await(unix.POLLIN, time.Now().Add(time.Millisecond))
		}
	}
	return n, calls, err
}

func TestReceiveDoesNotBlock(t *testing.T) {
	ca := newAuthority(t)
	for name, sides := range map[string][2]*TLS{"plain": {}, "tls": {identified(t, ca, storageOf(1)), identified(t, ca, clientOf())}} {
		t.Run(name, func(t *testing.T) {
			_, addr := serve(t, "tcp", ServerConfig{Handler: gated(t, nil), TLS: sides[0]})
			p := serialPool(t, sides[1])
			k := startGet(t, p, addr, 1, MaxVectorBytes)
			c := k.conn
			c.nc = replaceSocket(c.nc, &trickle{Conn: c.socket})
			c.r.conn = c.nc
			if n, calls, err := receiveAll(k); err != nil || calls < 100 || !bytes.Equal(k.Into[:n], patterned(1, MaxVectorBytes)) {
				t.Errorf("wrong reply of %d bytes after %d calls: %v", n, calls, err)
			}
			if _, _, err := receiveAll(startGet(t, p, addr, 98, 1)); cfs.KindOf(err) != cfs.NotFound {
				t.Errorf("a rejected request: %v", err)
			}
			if _, _, err := receiveAll(startGet(t, p, addr, 2, 2*MaxVectorBytes)); cfs.KindOf(err) != cfs.Unavailable {
				t.Errorf("an oversized reply: %v", err)
			}

			k = startGet(t, p, addr, 99, 1)
			if _, done, _ := k.Receive(); done {
				t.Fatal("a held request has ended")
			}
			k.Abort()
			if _, done, err := k.Receive(); !done || cfs.KindOf(err) != cfs.Unavailable {
				t.Errorf("an aborted request: done %v, %v", done, err)
			}
			testkit.Eventually(t, "no connection is in use", func() bool {
				all, idle := serialCounts(p, addr)
				return all == idle
			})
		})
	}
}
