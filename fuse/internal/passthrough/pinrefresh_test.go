package passthrough

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/filecache"
)

// changedFile is a cluster in which another mount has changed a file.
type changedFile struct {
	Files
	Rights
	Kernel
	onGetAttr func()
}

func (c changedFile) GetAttr(_ context.Context, ino cfs.Ino) (cfs.Attr, error) {
	c.onGetAttr()
	return cfs.Attr{Ino: ino, Gen: 2, Size: 1}, nil
}

func (changedFile) LeasedAttr(cfs.Ino) (cfs.Attr, client.Lease) { return cfs.Attr{}, client.Lease{} }

func (changedFile) CloseBacking(int32) error { return nil }

// The storeWatcher is no user of its pin, so the last mapping can end during a refresh.
func TestPinEndsDuringRefresh(t *testing.T) {
	cache, err := filecache.Open(filecache.Config{Dir: t.TempDir(), ClusterID: "c"})
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	backing, err := os.Create(filepath.Join(t.TempDir(), "backing"))
	if err != nil {
		t.Fatal(err)
	}
	var p *pin
	requests := 0
	cluster := changedFile{onGetAttr: func() {
		if requests++; requests == 1 {
			p.close()
		}
	}}
	m := New(Config{Cache: cache, Files: cluster, Rights: cluster, Logger: slog.New(slog.DiscardHandler)})
	m.Connect(cluster)
	defer m.Stop()
	p = m.newPin(2, 1, cache.Adopt(backing, filecache.Key{Ino: 2, Gen: 1}))
	if err := p.makeWritable(true); err != nil {
		t.Fatal(err)
	}

	if err := p.refresh(t.Context()); err != nil || requests != 1 {
		t.Errorf("refresh returned %v after %d requests, want nil after 1", err, requests)
	}
}
