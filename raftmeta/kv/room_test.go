package kv

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// Pebble finds no room for what it writes by itself: nobody waits for it, everybody is told which
// disk it is, and what was flushed before is there when there is room.
func TestPebbleWithoutRoom(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=4m"); err != nil {
		testkit.Missing(t, "no small disk: %v", err)
	}
	defer func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) }()
	told := make(chan error, 2)
	s, err := OpenPebble(dir, Options{CacheBytes: 1 << 20, OnFull: func(err error) { told <- err }})
	must(t, err)
	put(t, s, "a", "1")
	must(t, s.Flush())

	noise := rand.NewChaCha8([32]byte{})
	write := func(i int) error {
		val := make([]byte, 64<<10)
		_, _ = noise.Read(val)
		b := s.NewBatch()
		return errors.Join(b.Set([]byte(fmt.Sprint("b", i)), val), b.Commit(), b.Close())
	}
	for i := 0; err == nil; i++ {
		if err = write(i); i > 16*memtableBytes>>16 {
			t.Fatal("it takes everything")
		}
	}
	v := s.View()
	_, _, viewErr := v.Get([]byte("a"))
	must(t, v.Close())
	for what, err := range map[string]error{"commit": err, "told": <-told, "flush": s.Flush(), "view": viewErr, "close": s.Close()} {
		if !errors.Is(err, cfs.NoSpace) || !strings.Contains(err.Error(), dir+": no space left") {
			t.Errorf("%s: %v", what, err)
		}
	}
	if len(told) > 0 {
		t.Errorf("told again: %v", <-told)
	}
	if _, err := OpenPebble(dir, Options{}); !errors.Is(err, cfs.NoSpace) {
		t.Errorf("opened without room: %v", err)
	}

	must(t, unix.Mount("tmpfs", dir, "tmpfs", unix.MS_REMOUNT, "size=64m"))
	s = openPebble(t, dir)
	v = s.View()
	equal(t, get(t, v, "a"), "1")
	must(t, v.Close())
	must(t, s.Close())
}

func TestPebbleStopsIfItsDirectoryIsDeleted(t *testing.T) {
	dir, reported := t.TempDir(), make(chan error, 1)
	s, err := OpenPebble(dir, Options{CacheBytes: 1 << 20, OnFull: func(err error) { reported <- err }})
	must(t, err)
	put(t, s, "a", "1")
	must(t, os.RemoveAll(dir))
	for _, err := range []error{s.Flush(), <-reported, s.Close()} {
		if !errors.Is(err, os.ErrNotExist) || !strings.Contains(err.Error(), dir) {
			t.Errorf("got %v, want an error that names the missing directory", err)
		}
	}
}
