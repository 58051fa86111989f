package wal

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/internal/masterkey"
)

const marker = "plain-text-marker"

func randomKey(t testing.TB) *masterkey.Key {
	key, err := masterkey.Parse([]byte(rand.Text() + rand.Text()))
	must(t, err)
	return key
}

func withKeys(keys *masterkey.Ring) Options {
	opt := options
	opt.Keys = keys
	return opt
}

// appendMarkers opens the log, appends n entries of various sizes and returns what it recovered.
func appendMarkers(t testing.TB, dir string, keys *masterkey.Ring, n int) *Recovered {
	t.Helper()
	l, r, err := Open(dir, withKeys(keys))
	must(t, err)
	for i := len(r.Entries) + 1; i <= len(r.Entries)+n; i++ {
		e := ent(uint64(i), 1, strings.Repeat(marker, i*i%300))
		must(t, l.Append(hard(1, 1, uint64(i)), nil, []*pb.Entry{e}, false))
	}
	must(t, l.Close())
	return r
}

func readFiles(t testing.TB, dir string) (all []byte) {
	entries, err := os.ReadDir(dir)
	must(t, err)
	for _, e := range entries {
		b, err := os.ReadFile(filepath.Join(dir, e.Name()))
		must(t, err)
		all = append(all, b...)
	}
	return all
}

func TestOpenRekeysLog(t *testing.T) {
	dir, plain := t.TempDir(), t.TempDir()
	first, second := randomKey(t), randomKey(t)
	for i, keys := range []*masterkey.Ring{nil, masterkey.NewRing(first), masterkey.NewRing(second, first), masterkey.NewRing(second)} {
		if got, want := describe(appendMarkers(t, dir, keys, 12)), describe(appendMarkers(t, plain, nil, 12)); got != want {
			t.Fatalf("step %d: the log differs from one in plain text", i)
		}
		if found := bytes.Contains(readFiles(t, dir), []byte(marker)); found != (keys == nil) {
			t.Errorf("step %d: marker found: %v", i, found)
		}
	}
	for want, keys := range map[error]*masterkey.Ring{masterkey.ErrMissing: nil, masterkey.ErrWrong: masterkey.NewRing(first)} {
		if _, _, err := Open(dir, withKeys(keys)); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestRekeyResumesAfterCrash(t *testing.T) {
	dir, done, keys := t.TempDir(), t.TempDir(), masterkey.NewRing(randomKey(t))
	appendMarkers(t, dir, nil, 20)
	must(t, os.CopyFS(done, os.DirFS(dir)))
	want := describe(appendMarkers(t, done, keys, 0))
	must(t, os.Rename(filepath.Join(done, segName(1)), filepath.Join(dir, segName(1))))
	must(t, os.WriteFile(filepath.Join(dir, spareName), []byte(marker), 0o600))
	if got := describe(appendMarkers(t, dir, keys, 0)); got != want || bytes.Contains(readFiles(t, dir), []byte(marker)) {
		t.Error("a partly converted log was not converted to the same entries")
	}
}

func TestCopiesOfALogShareNoKeyStream(t *testing.T) {
	a, b, keys := t.TempDir(), t.TempDir(), masterkey.NewRing(randomKey(t))
	appendMarkers(t, a, keys, 0)
	must(t, os.CopyFS(b, os.DirFS(a)))
	appendMarkers(t, a, keys, 1)
	appendMarkers(t, b, keys, 1)
	const nonceBytes = 12
	const body = segHeaderBytes + recHeaderBytes + hardStateBytes + recHeaderBytes + nonceBytes
	if x, y := readFiles(t, a)[body:][:len(marker)], readFiles(t, b)[body:][:len(marker)]; bytes.Equal(x, y) {
		t.Errorf("both copies encrypted an entry as %x", x)
	}
}

func FuzzEncryptedSegment(f *testing.F) {
	key, err := masterkey.Parse([]byte("a fixed key, so that the corpus stays valid"))
	must(f, err)
	dir, keys := f.TempDir(), masterkey.NewRing(key)
	appendMarkers(f, dir, keys, 3)
	f.Add(readFiles(f, dir))
	f.Fuzz(func(t *testing.T, b []byte) {
		p, _, _, err := decodeSegHeader("fuzz", b)
		if err != nil || p.findKey(keys) != nil {
			return
		}
		var r replay
		b, s := bytes.Clone(b), &segment{place: p}
		for rec, ok := p.decode(b, segHeaderBytes); ok && r.add(rec, s) == nil; rec, ok = p.decode(b, rec.next) {
		}
		for _, e := range r.Entries {
			if s.aead != nil && !bytes.HasPrefix(e.GetData(), []byte(marker)) {
				t.Errorf("accepted the forged entry %q", e.GetData())
			}
		}
	})
}
