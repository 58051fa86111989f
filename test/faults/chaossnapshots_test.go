package faults

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	cfsadmin "github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/sdk"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	// keptSnapshots is how many snapshots a snapshotter has at a time.
	keptSnapshots = 2
	snapshotPause = 700 * time.Millisecond
)

// startChaos starts an encrypted cluster.
func (h hardware) startChaos(t *testing.T, serverArgs ...string) *cluster.Cluster {
	t.Helper()
	return harness.Start(t, func(s *cluster.Spec) {
		s.Nodes, s.Devices, s.ServerArgs, s.Encrypt = h.nodes, h.devices, serverArgs, true
	})
}

// digests holds the SHA-256 of each file in a tree.
type digests map[string][sha256.Size]byte

func digestTree(tree fs.FS, root string) (digests, error) {
	all := digests{}
	return all, fs.WalkDir(tree, root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var data []byte
			data, err = fs.ReadFile(tree, path)
			all[strings.TrimPrefix(path, root+"/")] = sha256.Sum256(data)
		}
		return err
	})
}

// snapshotter takes, verifies and deletes snapshots of the root while a test injects faults. Each
// must contain a file that was closed just before it, and must never change.
type snapshotter struct {
	admin *cfsadmin.Client
	fs    *sdk.Client
	kept  map[int]digests
	taken int
	stop  func()
}

func startSnapshotter(t *testing.T, c *cluster.Cluster) *snapshotter {
	t.Helper()
	s, ctx := &snapshotter{kept: map[int]digests{}}, context.WithoutCancel(t.Context())
	var err error
	s.admin, err = cfsadmin.Dial(ctx, cfsadmin.Config{Servers: c.Addrs(), Timeout: testkit.Timeout})
	must(t, err)
	s.fs, err = sdk.Dial(ctx, sdk.Config{Servers: c.Addrs(), DisableTLS: true, WriteBehind: true, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			ctx, cancel := context.WithTimeout(ctx, 2*testkit.Timeout)
			err := s.step(ctx)
			if cancel(); err != nil {
				t.Errorf("snapshot %d: %v", s.taken, err)
				return
			}
			select {
			case <-stopped:
				return
			case <-time.After(snapshotPause):
			}
		}
	})
	s.stop = sync.OnceFunc(func() {
		close(stopped)
		wg.Wait()
		ctx, cancel := context.WithTimeout(ctx, testkit.Timeout)
		defer cancel()
		if err := errors.Join(s.fs.Close(ctx), s.admin.Close()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(s.stop)
	return s
}

func (s *snapshotter) step(ctx context.Context) error {
	n := s.taken
	witness := posixcheck.Content(uint64(n), []int{700, 100 << 10}[n%2])
	if err := s.fs.WriteFile(ctx, "witness", witness, 0o644); err != nil {
		return err
	}
	if _, err := s.admin.CreateSnapshot(ctx, "/", fmt.Sprint(n)); err != nil {
		return err
	}
	files, err := digestTree(s.fs.FS(ctx), fmt.Sprint(".snapshots/", n))
	if err != nil {
		return err
	}
	if s.kept[n], s.taken = files, n+1; files["witness"] != sha256.Sum256(witness) {
		return errors.New("it lacks a file that was closed before it")
	}
	if n < keptSnapshots {
		return nil
	}
	oldest := n - keptSnapshots
	if err := s.verify(s.fs.FS(ctx), oldest); err != nil {
		return err
	}
	delete(s.kept, oldest)
	_, err = s.admin.DeleteSnapshot(ctx, "/", fmt.Sprint(oldest))
	return err
}

func (s *snapshotter) verify(tree fs.FS, n int) error {
	files, err := digestTree(tree, fmt.Sprint(".snapshots/", n))
	if err == nil && !maps.Equal(files, s.kept[n]) {
		err = fmt.Errorf("snapshot %d has changed from %x to %x", n, s.kept[n], files)
	}
	return err
}

// finish stops the snapshotter, and verifies the remaining snapshots through a mount.
func (s *snapshotter) finish(t *testing.T, m *cluster.Mount) {
	t.Helper()
	s.stop()
	t.Logf("%d snapshots were taken", s.taken)
	for n := range s.kept {
		must(t, s.verify(os.DirFS(m.Point), n))
	}
}

// leaveToSnapshot takes a snapshot of a directory from fill, and deletes every other file. The
// record then names the snapshot's copies, until the returned function deletes the snapshot.
func leaveToSnapshot(t *testing.T, r *harness.Manifest, c *cluster.Cluster, point, dir string) (release func()) {
	t.Helper()
	harness.Admin(t, c, "snapshot", "create", "/"+dir, "held")
	entries, err := os.ReadDir(filepath.Join(point, dir))
	must(t, err)
	remaining := digests{}
	for i, e := range entries {
		live, saved := filepath.Join(dir, e.Name()), filepath.Join(dir, ".snapshots/held", e.Name())
		if i%2 == 0 {
			must(t, os.Remove(filepath.Join(point, live)))
		} else {
			remaining[live] = r.Files[live]
		}
		r.Files[saved], r.Sizes[saved] = r.Files[live], r.Sizes[live]
		if i != 1 { // One shared file is read under both names.
			delete(r.Files, live)
		}
	}
	return func() {
		harness.Admin(t, c, "snapshot", "delete", "/"+dir, "held")
		r.Files = remaining
	}
}
