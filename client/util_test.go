package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

var me = cfs.Cred{UID: 1, GID: 1}

// randomBytes are n bytes that depend on seed alone.
func randomBytes(seed uint64, n int) []byte {
	var key [32]byte
	key[0], key[1], key[2] = byte(seed), byte(seed>>8), byte(seed>>16)
	p := make([]byte, n)
	rand.NewChaCha8(key).Read(p)
	return p
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantKind(t testing.TB, err error, k cfs.Kind) {
	t.Helper()
	if !errors.Is(err, k) {
		t.Fatalf("error %v, want %v", err, k)
	}
}

// create makes a file in the root and opens it for reading and writing.
func create(t testing.TB, c *client.Client, name string, flags ...int) *client.File {
	t.Helper()
	a, err := c.Create(t.Context(), me, cfs.RootIno, name, cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	mode := unix.O_RDWR
	for _, f := range flags {
		mode |= f
	}
	return c.OpenNew(a, mode)
}

func open(t testing.TB, c *client.Client, name string, flags int) *client.File {
	t.Helper()
	a, err := c.Lookup(t.Context(), cfs.RootIno, name)
	must(t, err)
	f, err := c.Open(t.Context(), a.Ino, flags)
	must(t, err)
	return f
}

func write(t testing.TB, f *client.File, p []byte, off uint64) {
	t.Helper()
	if n, err := f.Write(t.Context(), p, off); err != nil || n != len(p) {
		t.Fatalf("write of %d bytes at %d: %d, %v", len(p), off, n, err)
	}
}

// writeIn writes p in pieces, as the kernel does.
func writeIn(t testing.TB, f *client.File, p []byte, off uint64, piece int) {
	t.Helper()
	for len(p) > 0 {
		n := min(piece, len(p))
		write(t, f, p[:n], off)
		p, off = p[n:], off+uint64(n)
	}
}

// readAll is the whole file, read in pieces.
func readAll(t testing.TB, f *client.File, piece int) []byte {
	t.Helper()
	var out []byte
	buf := make([]byte, piece)
	for {
		n, err := f.Read(t.Context(), buf, uint64(len(out)))
		must(t, err)
		if len(out)+n > cap(out) {
			out = slices.Grow(out, len(out)+n) // append would copy a large file many more times.
		}
		if out = append(out, buf[:n]...); n < piece {
			return out
		}
	}
}

func same(t testing.TB, what string, got, want []byte) {
	t.Helper()
	if bytes.Equal(got, want) {
		return
	}
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	t.Fatalf("%s: %d bytes, want %d; the first difference is at %d", what, len(got), len(want), at)
}

func put(t testing.TB, c *client.Client, name string, data []byte) cfs.Ino {
	t.Helper()
	f := create(t, c, name)
	writeIn(t, f, data, 0, 128<<10)
	must(t, f.Sync(t.Context())) // tests look at the state
	must(t, f.Close(t.Context()))
	return inoOf(f)
}

func check(t testing.TB, c *client.Client, name string, want []byte) {
	t.Helper()
	f := open(t, c, name, unix.O_RDONLY)
	defer f.Close(context.Background())
	buf := make([]byte, min(len(want)+1, 1<<20))
	for off := 0; off <= len(want); off += len(buf) {
		n, err := f.Read(t.Context(), buf, uint64(off))
		must(t, err)
		same(t, fmt.Sprint(name, " from offset ", off), buf[:n], want[off:min(off+len(buf), len(want))])
	}
}

func inoOf(f *client.File) cfs.Ino { return f.State().Ino }

// allocs returns the allocations of one call of fn.
func allocs(t *testing.T, fn func()) float64 {
	t.Helper()
	noRace(t)
	return testing.AllocsPerRun(200, fn)
}

// noticeExpiry makes a client find out that its session has expired, and waits for the new one.
func noticeExpiry(t testing.TB, c *client.Client) {
	t.Helper()
	_, err := c.Raw().Submit(t.Context(), nil)
	wantKind(t, err, cfs.NoSession)
}

func names(t testing.TB, c *client.Client, dir cfs.Ino) (all []string) {
	t.Helper()
	d, err := c.OpenDir(t.Context(), dir)
	must(t, err)
	for at := uint64(0); ; at++ {
		e, ok, err := d.At(t.Context(), at)
		must(t, err)
		if !ok {
			return all
		}
		all = append(all, e.Name)
	}
}

func withTimeout(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// unclaimed returns the context of a create without O_EXCL, which is buffered even in a directory
// that another client has changed.
func unclaimed(t testing.TB) context.Context {
	return context.WithValue(t.Context(), client.Unclaimed{}, true)
}

// untar creates a file as tar does, without an fsync.
func untar(t *testing.T, c *client.Client, dir cfs.Ino, name string, data []byte) cfs.Ino {
	t.Helper()
	ctx := t.Context()
	a, err := c.Create(ctx, me, dir, name, cfs.ModeRegular|0o600, 0, "", true)
	must(t, err)
	f := c.OpenNew(a, unix.O_WRONLY)
	write(t, f, data, 0)
	_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetUID|cfs.SetGID|cfs.SetKillPriv, cfs.Attr{UID: 7, GID: 8})
	must(t, err)
	_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetMode, cfs.Attr{Mode: 0o4751})
	must(t, err)
	_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetAtime|cfs.SetMtime, cfs.Attr{AtimeNS: 11, MtimeNS: 12})
	must(t, err)
	must(t, f.Flush(ctx))
	must(t, f.Close(ctx))
	return a.Ino
}

// wantUntarred checks the attributes that untar sets.
func wantUntarred(t *testing.T, what string, a cfs.Attr, size uint64) {
	t.Helper()
	if a.Mode != cfs.ModeRegular|0o4751 || a.UID != 7 || a.GID != 8 || a.AtimeNS != 11 || a.MtimeNS != 12 || a.Size != size {
		t.Errorf("%s: %+v", what, a)
	}
}
