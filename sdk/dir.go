package sdk

import (
	"cmp"
	"io"
	"io/fs"
	"path"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// dirBatch is the number of entries that ReadDir fetches at a time.
const dirBatch = 1024

// ReadDir implements fs.ReadDirFile. It returns the entries in name order.
func (f *File) ReadDir(n int) ([]fs.DirEntry, error) {
	switch {
	case f.closed.Load():
		return nil, pathError("readdir", f.name, fs.ErrClosed)
	case f.dir == 0:
		return nil, pathError("readdir", f.name, syscall.ENOTDIR)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	entries := []fs.DirEntry{}
	for n <= 0 || len(entries) < n {
		if len(f.pending) == 0 {
			if err := f.fetchEntries(); err != nil {
				return entries, pathError("readdir", f.name, err)
			}
			if len(f.pending) == 0 {
				break
			}
		}
		entries, f.pending = append(entries, &dirEntry{f, f.pending[0]}), f.pending[1:]
	}
	if n > 0 && len(entries) == 0 {
		return entries, io.EOF
	}
	return entries, nil
}

// fetchEntries appends the next batch to f.pending. The caller holds f.mu.
func (f *File) fetchEntries() error {
	for e, err := range f.c.vfs.ReadDir(f.ctx, f.c.cred, f.dir, f.after) {
		if err != nil {
			return err
		}
		if f.pending, f.after = append(f.pending, e), e.Name; len(f.pending) == dirBatch {
			break
		}
	}
	return nil
}

// syncDir commits the directory's entries, and reports changes lost since the last call.
func (f *File) syncDir() error {
	err := f.c.conn.SyncDir(f.ctx, f.dir)
	f.mu.Lock()
	defer f.mu.Unlock()
	since := f.synced
	f.synced = time.Now()
	return cmp.Or(err, f.c.conn.NamesLost(f.dir, since))
}

// dirEntry implements fs.DirEntry. It stays usable after its directory is closed.
type dirEntry struct {
	dir   *File
	entry cfs.Dirent
}

func (d *dirEntry) Name() string      { return d.entry.Name }
func (d *dirEntry) IsDir() bool       { return d.Type().IsDir() }
func (d *dirEntry) Type() fs.FileMode { return fileMode(d.entry.Mode).Type() }
func (d *dirEntry) String() string    { return fs.FormatDirEntry(d) }

func (d *dirEntry) Info() (fs.FileInfo, error) {
	if d.entry.Attr != nil {
		return &fileInfo{d.Name(), *d.entry.Attr}, nil
	}
	c := d.dir.c
	a, err := c.vfs.Lookup(d.dir.ctx, c.cred, d.dir.dir, d.Name())
	if err != nil {
		return nil, pathError("lstat", path.Join(d.dir.name, d.Name()), err)
	}
	return &fileInfo{d.Name(), a}, nil
}
