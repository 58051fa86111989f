package vfs

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// cluster is the cluster of the running test, so tests must not be parallel.
var cluster *testcluster.Cluster

// startCluster starts one server for the test. A nil world selects real sockets and files.
func startCluster(t *testing.T, w *simhost.World) {
	cluster = testcluster.New(t, testcluster.Options{World: w, Devices: 3})
	t.Cleanup(func() { cluster = nil })
}

// inBubble runs a test with a simulated cluster and clock.
func inBubble(t *testing.T, test func(*testing.T)) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		startCluster(t, w)
		test(t)
	})
}

var (
	root  = cfs.Cred{}
	alice = cfs.Cred{UID: 1000, GID: 1000}
	bob   = cfs.Cred{UID: 1001, GID: 1001}
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// value returns the result of a call that must succeed.
func value[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func errOf[T any](_ T, err error) error { return err }

func wantKind(t *testing.T, err error, want cfs.Kind) {
	t.Helper()
	if cfs.KindOf(err) != want {
		t.Errorf("error = %v, want %v", err, want)
	}
}

// connect returns a client with write-behind.
func connect(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	cfg.WriteBehind = true
	c, err := client.New(t.Context(), cluster.AdminHost.ClientConfig(cfg))
	must(t, err)
	t.Cleanup(func() { must(t, c.Close(context.Background())) })
	return c
}

// newDir creates a world-writable directory and returns its path.
func newDir(t *testing.T, c *client.Client) string {
	t.Helper()
	name := fmt.Sprintf("test-%x", rand.Uint64())
	must(t, errOf(c.Create(t.Context(), root, cfs.RootIno, name, cfs.ModeDir|0o777, 0, "", true)))
	return "/" + name
}

func export(t *testing.T, c *client.Client, e Export) *FS {
	t.Helper()
	fs, err := New(t.Context(), c, e)
	must(t, err)
	t.Cleanup(func() { must(t, fs.Close(context.Background())) })
	return fs
}

// newFS exports a new directory, without squashing, on a new client.
func newFS(t *testing.T) *FS {
	t.Helper()
	c := connect(t, client.Config{})
	return export(t, c, Export{Path: newDir(t, c), Squash: SquashNone})
}

// mkfile creates an empty file in the export's root.
func mkfile(t *testing.T, fs *FS, cred cfs.Cred, name string, mode uint32) cfs.Ino {
	t.Helper()
	r, err := fs.Mknod(t.Context(), cred, fs.Root(), name, cfs.ModeRegular|mode, 0)
	must(t, err)
	return r.Attr.Ino
}

func writeAt(t *testing.T, fs *FS, cred cfs.Cred, ino cfs.Ino, data string, off uint64) Verifier {
	t.Helper()
	n, verifier, err := fs.WriteAt(t.Context(), cred, ino, []byte(data), off)
	if n != len(data) || err != nil {
		t.Fatalf("WriteAt = %d, %v", n, err)
	}
	return verifier
}

func wantContent(t *testing.T, fs *FS, ino cfs.Ino, want string) {
	t.Helper()
	p := make([]byte, len(want)+1)
	if n, err := fs.ReadAt(t.Context(), root, ino, p, 0); err != nil || string(p[:n]) != want {
		t.Errorf("ReadAt = %.40q, %v; want %.40q", p[:n], err, want)
	}
}
