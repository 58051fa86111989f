package kv

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/claudefs/claudefs/internal/masterkey"
)

const marker = "Zq7xK2mW9vB4nR6t"

func randomKey(t testing.TB) *masterkey.Key {
	key, err := masterkey.Parse([]byte(rand.Text() + rand.Text()))
	must(t, err)
	return key
}

func holdsMarker(t *testing.T, dir string) bool {
	entries, err := os.ReadDir(dir)
	must(t, err)
	for _, e := range entries {
		b, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if must(t, err); bytes.Contains(b, []byte(marker)) {
			return true
		}
	}
	return false
}

func TestRekey(t *testing.T) {
	const rowsPerStep = 2000
	first, second, root := randomKey(t), randomKey(t), t.TempDir()
	dir := filepath.Join(root, "plain")
	for step, keys := range []*masterkey.Ring{nil, masterkey.NewRing(first), masterkey.NewRing(second, first)} {
		if keys != nil {
			next := filepath.Join(root, fmt.Sprint("rekeyed", step))
			must(t, Rekey(dir, next, keys))
			dir, keys = next, masterkey.NewRing(keys.Current())
		}
		s, err := OpenPebble(dir, Options{Keys: keys})
		must(t, err)
		v, rows := s.View(), 0
		must(t, v.Scan(nil, nil, func(k, v []byte) (bool, error) {
			rows++
			return bytes.Equal(k, v), nil
		}))
		if must(t, v.Close()); rows != step*rowsPerStep {
			t.Fatalf("step %d: read %d rows", step, rows)
		}
		b := s.NewBatch()
		for range rowsPerStep {
			row := []byte(marker + rand.Text())
			must(t, b.Set(row, row))
		}
		checkpoint := filepath.Join(root, fmt.Sprint("checkpoint", step))
		must(t, errors.Join(b.Commit(), b.Close(), s.Checkpoint(checkpoint), s.Close()))
		for _, d := range []string{dir, checkpoint} {
			if key, err := KeyOf(d); err != nil || key != keys.Current().Fingerprint() || holdsMarker(t, d) != (keys == nil) {
				t.Errorf("%s: key %v, %v; marker found: %v", d, key, err, holdsMarker(t, d))
			}
		}
		dir = checkpoint
	}
	for want, keys := range map[error]*masterkey.Ring{masterkey.ErrMissing: nil, masterkey.ErrWrong: masterkey.NewRing(first)} {
		if _, err := OpenPebble(dir, Options{Keys: keys}); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func writeFile(t testing.TB, f vfs.File, err error, data []byte) {
	must(t, err)
	_, err = f.Write(data)
	must(t, errors.Join(err, f.Close()))
}

func readFile(fs vfs.FS, name string) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

func TestRewrittenFileGetsNewKeyStream(t *testing.T) {
	mem := vfs.NewMem()
	fs, seen := withKeys(mem, masterkey.NewRing(randomKey(t))), map[string]bool{}
	create := func() (vfs.File, error) { return fs.Create("f", "") }
	reuse := func() (vfs.File, error) { return fs.ReuseForWrite("f", "f", "") }
	for _, open := range []func() (vfs.File, error){create, create, reuse} {
		f, err := open()
		writeFile(t, f, err, []byte(marker))
		raw, err := readFile(mem, "f")
		must(t, err)
		seen[string(raw[fileHeaderBytes:])] = true
	}
	if len(seen) != 3 {
		t.Errorf("3 writes gave %d cipher texts", len(seen))
	}
}

func FuzzEncryptedFile(f *testing.F) {
	key, err := masterkey.Parse([]byte("a fixed key, so that the corpus stays valid"))
	must(f, err)
	mem := vfs.NewMem()
	fs := withKeys(mem, masterkey.NewRing(key))
	file, err := fs.Create("f", "")
	writeFile(f, file, err, []byte(marker))
	raw, err := readFile(mem, "f")
	must(f, err)
	f.Add(raw)
	f.Add(raw[:fileHeaderBytes-1])
	f.Add(make([]byte, 100))
	f.Fuzz(func(t *testing.T, raw []byte) {
		file, err := mem.Create("f", "")
		writeFile(t, file, err, bytes.Clone(raw))
		if got, err := readFile(fs, "f"); err == nil && len(got) > 0 && len(got) != len(raw)-fileHeaderBytes {
			t.Errorf("read %d bytes from a file of %d", len(got), len(raw))
		}
	})
}
