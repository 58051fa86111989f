package fuse

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// requireOverlap makes the backend's calls of one kind fail unless n of them run at once.
func requireOverlap(m *memFS, kind string, n int32) {
	var arrived atomic.Int32
	all := make(chan struct{})
	m.before.Store(new(func(_ context.Context, call string, _ cfs.Ino) error {
		if call != kind {
			return nil
		}
		if arrived.Add(1) == n {
			close(all)
		}
		select {
		case <-all:
			return nil
		case <-time.After(10 * time.Second):
			return fmt.Errorf("only %d of %d calls of %s have started", arrived.Load(), n, kind)
		}
	}))
}

func TestPartsOfOneDirectCallOverlap(t *testing.T) {
	const parts, partBytes = 4, 1 << 20
	for _, tc := range []struct {
		name, call string
		flags      int
	}{
		{"read-only", "read", os.O_RDONLY},
		{"read-write", "read", os.O_RDWR},
		{"synced write", "write", os.O_WRONLY | unix.O_DSYNC},
	} {
		t.Run(tc.name, func(t *testing.T) {
			m := newMemFS()
			m.alone = true
			dir, _ := mounted(t, m)
			want := pattern(1, parts*partBytes)
			check(t, os.WriteFile(dir+"/f", want, 0o644))
			f, err := os.OpenFile(dir+"/f", tc.flags|unix.O_DIRECT, 0)
			check(t, err)
			defer f.Close()
			buf, err := unix.Mmap(-1, 0, len(want), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
			check(t, err)
			defer unix.Munmap(buf)

			requireOverlap(m, tc.call, parts)
			if tc.call == "read" {
				_, err = f.ReadAt(buf, 0)
			} else {
				want = pattern(2, len(want))
				copy(buf, want)
				_, err = f.WriteAt(buf, 0)
			}
			check(t, err)
			got, err := os.ReadFile(f.Name())
			check(t, err)
			if !bytes.Equal(buf, want) || !bytes.Equal(got, want) {
				t.Error("wrong content")
			}
		})
	}
}
