package admincmd

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// interruptFsck runs a check with a checkpoint, and cancels it at a stripe or after the last one.
// It returns the position at which the check began.
func (f *fake) interruptFsck(path string, stripes uint64) (began uint64) {
	f.t.Helper()
	ctx, cancel := context.WithCancel(f.t.Context())
	defer cancel()
	c, err := admin.Dial(ctx, admin.Config{Network: testNetwork, Servers: []string{f.addrs[1]}})
	if err != nil {
		f.t.Fatal(err)
	}
	defer c.Close()
	began = stripes
	_, err = fsck.Run(ctx, c, fsck.Options{Checkpoint: path, Progress: func(p admin.Progress) {
		if p.Text == "checking stripes" {
			began = min(began, p.Done)
		}
		if p.Done >= stripes || strings.HasPrefix(p.Text, "waiting for the voters") {
			cancel()
		}
	}})
	if !errors.Is(err, cfs.Canceled) {
		f.t.Fatalf("the interrupted check returned %v", err)
	}
	return began
}

// A check that is interrupted several times reports what an uninterrupted one does.
func TestFsckResumes(t *testing.T) { inBubble(t, testFsckResumes) }

func testFsckResumes(t *testing.T) {
	f, victim := fsckFake(t)
	f.drop(on("3/1", victim)) // the 16th of 31 stripes
	f.info[dev("3/0")].Unrepaired = 2
	_, want := f.fsck()
	path := filepath.Join(t.TempDir(), "checkpoint")
	for _, step := range []struct{ first, stop uint64 }{
		{1, 5}, {5, 12},
		{12, 20}, // This run saves nothing, because it has not confirmed the fault yet.
		{12, 32}, // This one is interrupted while it waits for the voters.
	} {
		if first := f.interruptFsck(path, step.stop); first != step.first {
			t.Errorf("the run up to stripe %d began at %d, want %d", step.stop, first, step.first)
		}
	}
	code, got := f.fsck("--checkpoint", path)
	if want.Resumed = true; code != 1 || !reflect.DeepEqual(got, want) {
		t.Errorf("exit %d\ngot  %+v\nwant %+v", code, got, want)
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the checkpoint of a finished check: %v", err)
	}
}

func TestFsckKeepsOtherFiles(t *testing.T) { inBubble(t, testFsckKeepsOtherFiles) }

func testFsckKeepsOtherFiles(t *testing.T) {
	f, _ := fsckFake(t)
	dir := t.TempDir()
	foreign, notes := filepath.Join(dir, "foreign"), filepath.Join(dir, "notes")
	f.interruptFsck(foreign, 5)
	f.m.ClusterID = "another"
	if err := os.WriteFile(notes, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		foreign: "belongs to another cluster", notes: "is not a checkpoint", dir: "not a regular file",
		filepath.Join(dir, "missing", "file"): "no such file",
	} {
		before, _ := os.ReadFile(path)
		code, _, stderr := runAdmin(t, "fsck", "--server", f.addrs[1], "--checkpoint", path)
		if after, _ := os.ReadFile(path); code == 0 || !strings.Contains(stderr, want) || string(after) != string(before) {
			t.Errorf("%s: exit %d, %q, content %q; want %q", path, code, stderr, after, want)
		}
	}
}

func TestFsckPollsALongReplicaCheck(t *testing.T) { inBubble(t, testFsckPollsALongReplicaCheck) }

func testFsckPollsALongReplicaCheck(t *testing.T) {
	f, _ := fsckFake(t)
	polls := 0
	f.onRequest = func(at cfs.NodeID, op wire.Op) error {
		if at == 3 && op == wire.OpCheckState {
			polls++
			f.checks[3] = &wirepb.CheckReply{Running: polls < 4, Inodes: uint64(1000 * polls)}
		}
		return nil
	}
	if code, doc := f.fsck(); code != 0 || doc.Replicas != 3 || doc.Inodes != 4000 {
		t.Errorf("exit %d after %d polls: %+v", code, polls, doc)
	}
}
