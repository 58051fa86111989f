package costs

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
)

// testClient is a front end whose requests pass through a link to a server that echoes them.
type testClient struct {
	meter   meter
	conn    net.Conn
	busy    atomic.Int32 // goroutines that are computing
	lastID  atomic.Uint64
	replies sync.Map // a channel for each ID
}

// atDelay is where a test's request holds the time that the server takes, in milliseconds.
const atDelay = 24

func newTestClient(t *testing.T) *testClient {
	near, peer := net.Pipe()
	server, far := net.Pipe()
	c := &testClient{conn: near}
	l := &link{peer: peer, server: server, meter: &c.meter, depths: map[uint64]int{}}
	go l.forwardRequests()
	go l.forwardReplies(func() {})
	var timers []*time.Timer
	served := make(chan struct{})
	go func() {
		defer close(served)
		for f, err := readFrame(far); err == nil; f, err = readFrame(far) {
			if f.flags() == flagsRequest {
				delay := time.Duration(binary.LittleEndian.Uint32(f[atDelay:])) * time.Millisecond
				timers = append(timers, time.AfterFunc(delay, func() { _, _ = far.Write(f) }))
			}
		}
	}()
	go func() {
		for f, err := readFrame(near); err == nil; f, err = readFrame(near) {
			done, _ := c.replies.Load(f.id())
			close(done.(chan struct{}))
		}
	}()
	t.Cleanup(func() {
		near.Close()
		far.Close()
		<-served
		for _, timer := range timers {
			timer.Stop()
		}
	})
	return c
}

func (c *testClient) send(op wire.Op, flags uint16, id uint64, serverTime time.Duration) <-chan struct{} {
	f, done := make(frame, wire.HeaderSize), make(chan struct{})
	f[atOp] = byte(op)
	binary.LittleEndian.PutUint16(f[atFlags:], flags)
	binary.LittleEndian.PutUint64(f[atID:], id)
	binary.LittleEndian.PutUint32(f[atDelay:], uint32(serverTime.Milliseconds()))
	c.replies.Store(id, done)
	_, _ = c.conn.Write(f) // After a failure, the bubble reports a deadlock.
	return done
}

// call computes for a time, makes a request and waits for its reply.
func (c *testClient) call(op wire.Op, clientTime, serverTime time.Duration) {
	c.busy.Add(1)
	time.Sleep(clientTime)
	done := c.send(op, flagsRequest, c.lastID.Add(1), serverTime)
	c.busy.Add(-1)
	<-done
}

func together(n int, f func(i time.Duration)) {
	var group sync.WaitGroup
	for i := range time.Duration(n) {
		group.Go(func() { f(i) })
	}
	group.Wait()
}

func TestMeter(t *testing.T) {
	const slow = 50 * time.Millisecond
	for _, test := range []struct {
		name string
		work func(c *testClient)
		want Cost
	}{
		{"serial", func(c *testClient) {
			for _, op := range []wire.Op{wire.OpQuery, wire.OpPutShard, wire.OpPutShard, wire.OpCommand} {
				c.call(op, 0, 0)
			}
		}, Cost{Queries: 1, Entries: 1, Puts: 2, Trips: 4}},
		{"parallel on a slow client", func(c *testClient) {
			together(8, func(i time.Duration) { c.call(wire.OpGetShard, i*slow, 0) })
		}, Cost{Gets: 8, Trips: 1}},
		{"parallel chains on a slow server", func(c *testClient) {
			together(8, func(i time.Duration) {
				c.call(wire.OpGetShard, 0, i*slow)
				c.call(wire.OpQuery, 0, 0)
			})
		}, Cost{Queries: 8, Gets: 8, Trips: 2}},
		{"heartbeats", func(c *testClient) {
			c.send(wire.OpWatch, flagsRequest, c.lastID.Add(1), time.Hour)
			c.call(wire.OpHeartbeat, 0, 0)
			c.call(wire.OpQuery, 0, 0)
		}, Cost{Queries: 1, Trips: 1}},
		{"canceled request", func(c *testClient) {
			id := c.lastID.Add(1)
			c.send(wire.OpGetShard, flagsRequest, id, time.Hour)
			c.send(wire.OpGetShard, flagCancel, id, 0)
			c.call(wire.OpGetShard, 0, 0)
		}, Cost{Gets: 2, Trips: 1}},
		{"request after the work", func(c *testClient) {
			c.busy.Add(1)
			go func() {
				c.call(wire.OpCommand, slow, slow)
				c.busy.Add(-1)
			}()
		}, Cost{Entries: 1}},
	} {
		t.Run(test.name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				c, start := newTestClient(t), time.Now()
				idle := func() (bool, error) { return c.busy.Load() == 0, nil }
				got, err := c.meter.measure(t.Context(), idle, func() error { test.work(c); return nil })
				if took := time.Since(start); got != test.want || err != nil || took >= maxHold {
					t.Errorf("got %+v, %v after %v; want %+v within %v", got, err, took, test.want, maxHold)
				}
			})
		})
	}
}

func TestMeterNeverBlocksTheWork(t *testing.T) {
	for name, idleErr := range map[string]error{"never idle": nil, "front end gone": os.ErrNotExist} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				c := newTestClient(t)
				var working atomic.Bool
				idle := func() (bool, error) {
					if working.Load() {
						return false, idleErr
					}
					return true, nil
				}
				_, err := c.meter.measure(t.Context(), idle, func() error {
					working.Store(true)
					defer working.Store(false)
					c.call(wire.OpQuery, 0, 0)
					return nil
				})
				if !errors.Is(err, idleErr) {
					t.Errorf("got %v, want %v", err, idleErr)
				}
			})
		})
	}
}

func TestIdle(t *testing.T) {
	// Both scripts end with this process, even if it panics.
	for script, want := range map[string]bool{"echo; read line": true, "echo; while kill -0 $PPID; do :; done": false} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
		_, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() }) // The context kills it.
		if _, err := out.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		// The shell needs a moment to get from its echo to the next command.
		for deadline := time.Now().Add(time.Minute); ; {
			got, err := idle(cmd.Process.Pid)
			if err != nil || time.Now().After(deadline) {
				t.Fatalf("%s: got %v, %v; want %v", script, got, err, want)
			}
			if got == want {
				break
			}
		}
	}
}

func FuzzReadFrame(f *testing.F) {
	f.Add(make([]byte, wire.HeaderSize))
	f.Add(append(binary.LittleEndian.AppendUint64(make([]byte, atBodyLen), 1<<32|2), make([]byte, 15)...))
	f.Fuzz(func(t *testing.T, data []byte) {
		if got, err := readFrame(bytes.NewReader(data)); err == nil && !bytes.HasPrefix(data, got) {
			t.Errorf("read %x from %x", got, data)
		}
	})
}
