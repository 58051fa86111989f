package faults

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestFrozenWriterKeepsOutOfNewerData freezes mounts that hold locks, dirty data and dirty mapped
// pages, and lets another mount overwrite the files. None of the older data may reappear.
func TestFrozenWriterKeepsOutOfNewerData(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	const size = 1 << 20
	c := harness.Start(t, harness.EndSilentSessions)
	next, plain, passing := harness.Mount(t, c, "next"), harness.Mount(t, c, "plain"), harness.PassthroughMount(t, c, "passing")
	older, newer := bytes.Repeat([]byte("o"), size), bytes.Repeat([]byte("N"), size)
	write := func(f *os.File) { _, err := f.WriteAt(older, 0); must(t, err) }
	lock := func(f *os.File) { must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX)) }
	store := func(f *os.File) {
		mem, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		t.Cleanup(func() { must(t, unix.Munmap(mem)) })
		copy(mem, older)
	}
	cases := []struct {
		name   string
		on     *cluster.Mount
		flags  int
		before func(*os.File)
	}{
		{"locked", plain, 0, lock},
		{"locked for appending", plain, os.O_APPEND, lock},
		{"written", plain, 0, write},
		{"mapped", plain, 0, store},
		{"passed through", passing, os.O_TRUNC, write},
	}
	files := make([]*os.File, len(cases))
	for i, k := range cases {
		must(t, posixcheck.WriteFile(filepath.Join(next.Point, k.name), make([]byte, size)))
		files[i] = posixcheck.Open(t, filepath.Join(k.on.Point, k.name), os.O_RDWR|k.flags, 0)
	}
	for i, k := range cases {
		k.before(files[i])
	}
	plain.Pause()
	passing.Pause()
	for _, k := range cases {
		f := posixcheck.Open(t, filepath.Join(next.Point, k.name), os.O_RDWR, 0)
		lock(f)
		_, err := f.Write(newer)
		must(t, errors.Join(err, f.Sync(), f.Close()))
	}
	testkit.Eventually(t, "the sessions expire", func() bool { return sessionEnded(t, c, plain) && sessionEnded(t, c, passing) })
	for _, m := range []*cluster.Mount{plain, passing} {
		m.Resume()
		testkit.Eventually(t, "the mount has a new session", func() bool {
			harness.ClearLosses(t, m.Point)
			return posixcheck.WriteFile(m.Point+"/probe", older) == nil
		})
	}
	for _, f := range files[:2] {
		for range 3 {
			_, err := f.Write(older[:10])
			posixcheck.WantErrno(t, "write after the lock was lost", err, unix.EIO)
			posixcheck.WantErrno(t, "ftruncate after the lock was lost", f.Truncate(1), unix.EIO)
		}
	}
	for i, k := range cases {
		// The written file may have been committed before the mount was frozen.
		if err := files[i].Sync(); err == nil && k.name != "written" {
			t.Errorf("%s: fsync succeeded", k.name)
		}
		files[i].Close()
		posixcheck.SameBytes(t, k.name, filepath.Join(next.Point, k.name), newer)
	}
	harness.ClearLosses(t, plain.Point)
	must(t, posixcheck.WriteFile(plain.Point+"/locked", older)) // A new descriptor works.
}

// TestBrieflyFrozenWriter freezes a mount with dirty data for longer than its leases, but not its
// session. Another writer's open must wait for that data.
func TestBrieflyFrozenWriter(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, nil)
	first, second := harness.TwoMounts(t, c)
	must(t, posixcheck.WriteFile(second.Point+"/file", []byte("initial")))
	must(t, posixcheck.WriteFile(second.Point+"/leased", nil))
	f := posixcheck.Open(t, first.Point+"/file", os.O_RDWR, 0)
	posixcheck.Stat(t, first.Point+"/leased")
	must(t, posixcheck.Open(t, first.Point+"/leased", os.O_RDONLY, 0).Close())
	_, err := f.WriteAt([]byte("older older"), 0)
	must(t, err)
	first.Pause()
	must(t, os.Chmod(second.Point+"/leased", 0o600)) // returns when the leases have expired
	done := make(chan error)
	go func() {
		g, err := os.OpenFile(second.Point+"/file", os.O_RDWR, 0)
		if err == nil {
			_, err = g.Write([]byte("newer"))
			err = errors.Join(err, g.Sync(), g.Close())
		}
		done <- err
	}()
	select {
	case err := <-done:
		t.Errorf("the second writer did not wait: %v", err)
		first.Resume()
	case <-time.After(time.Second):
		first.Resume()
		must(t, <-done)
	}
	must(t, f.Sync())
	posixcheck.SameBytes(t, "both writes in order", second.Point+"/file", []byte("newer older"))
}
