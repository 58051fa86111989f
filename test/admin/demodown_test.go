package admin

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/demo"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// Down removes a cluster whose mount holds dirty data that no server can commit.
func TestDemoDownWithServersDead(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	dir := filepath.Join(harness.TempDir(t), "up")
	t.Cleanup(func() {
		if c, err := cluster.Load(dir, nil); err == nil {
			c.Destroy()
		}
	})
	opt := demo.Options{Dir: dir, Binary: harness.Binary(t), Nodes: 3, Devices: 2, DeviceSizeBytes: 256 << 20, Out: t.Output()}
	if err := demo.Up(t.Context(), opt); err != nil {
		t.Fatal(err)
	}
	f, err := os.Create(filepath.Join(dir, demo.MountName, "dirty"))
	if err != nil {
		t.Fatal(err)
	}
	// A write blocks until the mount has a space grant, so get one while the servers run.
	_, err = f.WriteString("synced")
	must(t, errors.Join(err, f.Sync()))
	for node := 1; node <= opt.Nodes; node++ {
		if err := demo.Kill(dir, node, nil); err != nil {
			t.Fatal(err)
		}
	}
	_, err = f.WriteString("content")
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	if err := demo.Down(t.Context(), dir, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the cluster's directory remains: %v", err)
	}
}
