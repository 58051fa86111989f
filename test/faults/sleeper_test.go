package faults

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// sleepTime is longer than a session lives without a heartbeat.
const sleepTime = 13 * time.Second

// A mount stands still for longer than its session lives, in the middle of writing, and
// everything is reclaimed that it might have put. When it goes on it must say what it
// has lost, by EIO, and lose nothing else; whoever wrote meanwhile is not overwritten.
func TestSleepingMount(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) {
		s.ServerArgs = []string{"--reclaim-interval", "1s"}
		harness.EndSilentSessions(s)
	})
	mt, other := harness.Mount(t, c, "mnt"), harness.Mount(t, c, "other")
	m := newModel(t, mt.Point, harness.NewSeed(t))
	m.doubtful = true
	m.bearable = func(err error) bool { return errors.Is(err, unix.EIO) }

	old, data := posixcheck.Content(1, 3<<20), posixcheck.Content(2, 3<<20)
	path := filepath.Join(mt.Point, "slept-on")
	if err := posixcheck.WriteFile(path, old); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	m.run()
	time.Sleep(time.Second)
	if _, err := f.Write(data); err != nil {
		t.Fatal(err)
	}
	mt.Pause()
	taken := posixcheck.Content(3, 2<<20)
	begun := time.Now()
	if err := posixcheck.WriteFile(filepath.Join(other.Point, "meanwhile"), taken); err != nil {
		t.Fatal(err)
	}
	time.Sleep(sleepTime - time.Since(begun))
	mt.Resume()
	// A child drops its copy of the descriptor when it execs, which flushes the file: what that
	// is told must not be kept from us.
	if err := exec.Command("true").Run(); err != nil {
		t.Fatal(err)
	}
	serr := f.Sync()
	cerr := f.Close()
	t.Logf("fsync after a sleep of %v: %v, close: %v", sleepTime, serr, cerr)
	for _, err := range []error{serr, cerr} {
		if err != nil && !errors.Is(err, unix.EIO) {
			t.Errorf("after the sleep: %v, want EIO or nothing", err)
		}
	}
	time.Sleep(time.Second) // it works again
	m.stop()
	m.remount(mt)
	m.verify("after a sleep")
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if serr == nil && cerr == nil && !bytes.Equal(got, data) {
		t.Error("fsync and close said that all is well, and it is not")
	}
	for off := 0; off < len(old); off += cfs.BlockSize {
		if b := got[off:min(off+cfs.BlockSize, len(got))]; !bytes.Equal(b, old[off:off+len(b)]) && !bytes.Equal(b, data[off:off+len(b)]) {
			t.Fatalf("the block at %d is neither the old one nor the new", off)
		}
	}
	if got, err := os.ReadFile(filepath.Join(mt.Point, "meanwhile")); err != nil || !bytes.Equal(got, taken) {
		t.Errorf("what another mount wrote meanwhile is right: %v, %v", bytes.Equal(got, taken), err)
	}
	harness.Settle(t, c, mt)
}

// TestChaosSessions is what TestSleepingMount's mount wakes up to, several times a second: its session is gone.
func TestChaosSessions(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	mt, seed := harness.Mount(t, c, "mnt"), harness.NewSeed(t)
	m := newModel(t, mt.Point, seed)
	m.doubtful = true
	m.bearable = func(err error) bool { return errors.Is(err, unix.EIO) }
	rng := harness.NewRand(seed, modelWorkers)
	for end := time.Now().Add(harness.ChaosTime(4 * time.Second)); time.Now().Before(end) || !m.hasFailures(); {
		if time.Since(end) > testkit.Timeout {
			t.Fatal("nothing was lost")
		}
		m.run()
		for range 4 {
			time.Sleep(nemesis.Range{Max: 400 * time.Millisecond}.Pick(rng))
			endSessions(t, c)
		}
		m.stop()
		must(t, mt.Kill())
		m.crashed()
		mt = harness.Mount(t, c, "mnt")
		m.verify("after lost sessions")
	}
	harness.Settle(t, c, mt)
}

// endSessions ends all sessions at once, by a last heartbeat in their name: `cfs admin session expire` waits for their leases.
func endSessions(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	var all struct{ Sessions []struct{ ID uint64 } }
	must(t, json.Unmarshal([]byte(harness.Admin(t, c, "sessions", "--json")), &all))
	for _, s := range all.Sessions {
		leader, err := c.Leader(t.Context())
		if err == nil {
			err = harness.Call(t, c, leader, wire.OpHeartbeat, &wirepb.Heartbeat{Session: s.ID, Last: true}, new(wirepb.HeartbeatReply))
		}
		if err != nil {
			t.Logf("session %d goes on: %v", s.ID, err)
		}
	}
}

// sessionEnded reports whether the leader lists no session of m. It does not run cfs admin: a child
// process would block on the files that it inherits from a paused mount.
func sessionEnded(t *testing.T, c *cluster.Cluster, m *cluster.Mount) bool {
	var reply wirepb.Answer
	leader, err := c.Leader(t.Context())
	if err != nil || harness.Call(t, c, leader, wire.OpQuery, wire.QueryToPB(&cfs.Query{Kind: cfs.QuerySessions}), &reply) != nil {
		return false
	}
	for _, s := range reply.Sessions {
		if strings.Contains(string(s.Name), m.Point) {
			return false
		}
	}
	return true
}

// TestLostWritesAreTold: whatever a program does between the loss of a write and the call that would vouch for it, that call fails.
func TestLostWritesAreTold(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) {
		s.Proxies = true
		harness.EndSilentSessions(s)
	})
	blockCommands := harness.RequestBlocker(c, func(r proxy.Request) bool { return r.Op == wire.OpCommand })
	plain, passing, other := harness.Mount(t, c, "plain"), harness.PassthroughMount(t, c, "passing"), harness.Mount(t, c, "other")
	data := posixcheck.Content(1, 200_000)
	// The job cannot open a file for writing after the loss.
	copied := posixcheck.Open(t, plain.Point+"/copy", os.O_WRONLY|os.O_CREATE, 0o644)
	must(t, copied.Sync())
	copyFrom := func(f *os.File) {
		unix.CopyFileRange(int(f.Fd()), new(int64), int(copied.Fd()), nil, 1, 0)
	}
	cases := []struct {
		name  string
		on    *cluster.Mount
		vouch func(f *os.File) error
	}{
		{"fsync after a write", plain, func(f *os.File) error { f.Write(data); return f.Sync() }},
		{"fsync after a copy from it", plain, func(f *os.File) error { copyFrom(f); return f.Sync() }},
		{"close after a copy from it", plain, func(f *os.File) error { copyFrom(f); return f.Close() }},
		{"rename over an old version", plain, func(f *os.File) error { return os.Rename(f.Name(), plain.Point+"/old") }},
		{"fsync of the same bytes again", passing, func(f *os.File) error { f.Sync(); f.WriteAt(data, 1); return f.Sync() }},
	}
	must(t, posixcheck.WriteFile(other.Point+"/old", data))
	var files []*os.File
	for _, k := range cases {
		f := posixcheck.Open(t, filepath.Join(k.on.Point, k.name), os.O_RDWR|os.O_CREATE, 0o644)
		_, err := f.Write([]byte{1})
		must(t, errors.Join(err, f.Sync()))
		files = append(files, f)
	}
	blockCommands.Store(true) // no background commit can save the writes below
	for _, f := range files {
		_, err := f.Write(data)
		must(t, err)
		fd, err := unix.Dup(int(f.Fd()))
		must(t, errors.Join(err, unix.Close(fd))) // the daemon has it now, of a local file too
	}
	plain.Pause()
	passing.Pause()
	testkit.Eventually(t, "the sessions expire", func() bool { return sessionEnded(t, c, plain) && sessionEnded(t, c, passing) })
	blockCommands.Store(false)
	for _, m := range []*cluster.Mount{plain, passing} {
		m.Resume()
		testkit.Eventually(t, "the mount has a new session", func() bool { return !sessionEnded(t, c, m) })
	}
	for i, k := range cases {
		t.Run(k.name, func(t *testing.T) {
			if size := posixcheck.Stat(t, filepath.Join(other.Point, k.name)).Size; size != 1 {
				t.Fatalf("file has %d bytes, want 1: the write was not lost", size)
			}
			if err := k.vouch(files[i]); !errors.Is(err, unix.EIO) {
				t.Errorf("%v, want EIO", err)
			}
		})
	}
}
