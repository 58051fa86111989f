package simnet

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/nettest"

	"github.com/claudefs/claudefs/internal/testkit"
)

const clientIP, serverIP = "127.1.0.1", "127.1.0.2"

func connect(client, server *Host) (near, far net.Conn, err error) {
	ln, err := server.Listen(server.IP() + ":0")
	if err != nil {
		return nil, nil, err
	}
	defer ln.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if near, err = client.Dial(ctx, ln.Addr().String()); err == nil {
		far, err = ln.Accept()
	}
	return near, far, err
}

func TestConnConforms(t *testing.T) {
	nettest.TestConn(t, func() (near, far net.Conn, stop func(), err error) {
		n := New(1)
		near, far, err = connect(n.Host(clientIP), n.Host(serverIP))
		return near, far, func() { near.Close(); far.Close() }, err
	})
}

// Each case sends 4 MiB from the client to the server.
func TestFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault   func(n *Network, client *Host)
		seconds time.Duration
		err     error
	}{
		"short block":        {func(n *Network, _ *Host) { time.AfterFunc(2*time.Second, n.Block(clientIP, serverIP)) }, 2, nil},
		"long block":         {func(n *Network, _ *Host) { n.Block(clientIP, serverIP) }, 5, syscall.ETIMEDOUT},
		"overlapping blocks": {func(n *Network, _ *Host) { n.Block(clientIP, serverIP); n.Block(clientIP, serverIP)() }, 5, syscall.ETIMEDOUT},
		"reverse block":      {func(n *Network, _ *Host) { n.Block(serverIP, clientIP) }, 0, nil},
		"filter":             {func(n *Network, _ *Host) { n.Filter(clientIP, serverIP) }, 5, syscall.ETIMEDOUT},
		"narrow link":        {func(n *Network, _ *Host) { n.Narrow(serverIP, 512<<10) }, 8, nil},
		"reset":              {func(n *Network, _ *Host) { n.Reset(clientIP) }, 0, syscall.ECONNRESET},
		"kill":               {func(_ *Network, client *Host) { client.Kill() }, 0, syscall.ECONNRESET},
		"power off":          {func(_ *Network, client *Host) { client.PowerOff() }, 5, syscall.ETIMEDOUT},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				n := New(1)
				client := n.Host(clientIP)
				near, far, err := connect(client, n.Host(serverIP))
				if err != nil {
					t.Fatal(err)
				}
				start := time.Now()
				c.fault(n, client)
				go near.Write(make([]byte, 4<<20))
				_, err = io.CopyN(io.Discard, far, 4<<20)
				if took := time.Since(start).Round(time.Second); took != c.seconds*time.Second || !errors.Is(err, c.err) {
					t.Errorf("got %v after %s, want %v after %d s", err, took, c.err, c.seconds)
				}
			})
		})
	}
}

func TestFilterAffectsOneSide(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := New(1)
		a, b := n.Host(clientIP), n.Host(serverIP)
		n.Filter(a.IP(), b.IP())
		if _, _, err := connect(a, b); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the filtered side: %v, want a timeout", err)
		}
		if _, _, err := connect(b, a); err != nil {
			t.Errorf("the other side: %v", err)
		}
	})
}
