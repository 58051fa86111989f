package kv

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/masterkey"
)

// KeyOf returns the fingerprint of the master key that encrypts the store in dir. It is zero if
// the store is in plain text or does not exist.
func KeyOf(dir string) (masterkey.Fingerprint, error) {
	entries, err := hostfs.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return masterkey.Fingerprint{}, cfs.E("read "+dir, cfs.KindOf(err), err)
	}
	var damaged error
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "MANIFEST-") && !strings.HasPrefix(e.Name(), "OPTIONS-") {
			continue
		}
		path := filepath.Join(dir, e.Name())
		switch h, err := peekFileHeader(path); {
		case err != nil:
			return masterkey.Fingerprint{}, cfs.E("read "+path, cfs.KindOf(err), err)
		case h == nil:
		case h.valid():
			return h.key(), nil
		case h.hasMagic():
			damaged = errBadHeader(path)
		}
	}
	return masterkey.Fingerprint{}, damaged
}

func peekFileHeader(path string) (*fileHeader, error) {
	f, err := hostfs.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readFileHeader(f)
}

// keysFor returns the keys that read the store in dir, or nil if it is in plain text.
func keysFor(dir string, keys *masterkey.Ring) (*masterkey.Ring, error) {
	key, err := KeyOf(dir)
	if err != nil || key.IsZero() {
		return nil, err
	}
	if _, err := keys.Find(key); err != nil {
		return nil, cfs.E("open state "+dir, cfs.Denied, err)
	}
	return keys, nil
}

// Rekey makes a durable copy of the closed store in src, encrypted with the current key. The store
// may be in plain text or under any of the keys. After an error, dst may hold a partial copy.
func Rekey(src, dst string, keys *masterkey.Ring) error {
	srcKeys, err := keysFor(src, keys)
	if err != nil {
		return err
	}
	names, err := fileSystemOf(src).List(src)
	if err == nil {
		err = hostfs.Mkdir(dst, 0o700)
	}
	from, to := withKeys(fileSystemOf(src), srcKeys), withKeys(fileSystemOf(dst), keys)
	for _, name := range names {
		if err == nil {
			err = vfs.CopyAcrossFS(from, filepath.Join(src, name), to, filepath.Join(dst, name))
		}
	}
	if err == nil {
		err = errors.Join(durable.SyncDir(dst), durable.SyncDir(filepath.Dir(dst)))
	}
	return wrap("encrypt state", src, err)
}
