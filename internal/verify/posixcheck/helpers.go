package posixcheck

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// Must ends the test if err is not nil.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WantErrno fails the test unless err is the given error number.
func WantErrno(t *testing.T, what string, err error, want syscall.Errno) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}

// Open opens a file until the test ends.
func Open(t *testing.T, path string, flags int, mode uint32) *os.File {
	t.Helper()
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC, mode)
	if err != nil {
		t.Fatalf("open %s: %v", path, err)
	}
	f := os.NewFile(uintptr(fd), path)
	t.Cleanup(func() { f.Close() })
	return f
}

// Stat returns the result of lstat(2).
func Stat(t *testing.T, path string) unix.Stat_t {
	t.Helper()
	var st unix.Stat_t
	Must(t, unix.Lstat(path, &st))
	return st
}

// SameBytes fails the test unless the file holds exactly want.
func SameBytes(t *testing.T, what, path string, want []byte) {
	t.Helper()
	got, err := os.ReadFile(path)
	Must(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("%s: %d bytes that differ from the %d expected first at %d", what, len(got), len(want), FirstDifference(got, want))
	}
}

// FirstDifference returns the length of the common prefix.
func FirstDifference(got, want []byte) int {
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return i
		}
	}
	return min(len(got), len(want))
}

// AsUser runs fn on a thread whose file system user and group are id.
func AsUser(t *testing.T, id int, fn func() error) {
	t.Helper()
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		for _, call := range []struct{ nr, id uintptr }{{unix.SYS_SETFSGID, uintptr(id)}, {unix.SYS_SETFSUID, uintptr(id)}} {
			syscall.RawSyscall(call.nr, call.id, 0, 0)
		}
		done <- fn()
	}()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// DirFD opens a directory, for users who may not be able to reach it by its path.
func DirFD(t *testing.T, dir string) int {
	t.Helper()
	return int(Open(t, dir, unix.O_DIRECTORY|unix.O_RDONLY, 0).Fd())
}

// ACLBytes encodes an ACL of entries {tag, permissions, ID}. Only named entries use the ID.
func ACLBytes(entries ...[3]uint32) []byte {
	p := []byte{2, 0, 0, 0}
	for _, e := range entries {
		id := e[2]
		if e[0] != 2 && e[0] != 8 {
			id = 0xffffffff
		}
		p = append(p, byte(e[0]), 0, byte(e[1]), 0, byte(id), byte(id>>8), byte(id>>16), byte(id>>24))
	}
	return p
}

// Content returns n pseudorandom bytes, which depend on the low 24 bits of seed.
func Content(seed uint64, n int) []byte {
	var key [32]byte
	key[0], key[1], key[2] = byte(seed), byte(seed>>8), byte(seed>>16)
	p := make([]byte, n)
	rand.NewChaCha8(key).Read(p)
	return p
}

// WriteFile writes, syncs and closes a file.
func WriteFile(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}

// Aligned returns a page-aligned buffer that lasts until the test ends.
func Aligned(t *testing.T, n int) []byte {
	t.Helper()
	p, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Munmap(p) })
	return p
}

// Fallocate calls fallocate(2), and retries after EINTR.
func Fallocate(o *os.File, mode uint32, off, n int64) error {
	for {
		if err := unix.Fallocate(int(o.Fd()), mode, off, n); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
