package fuse

import (
	"cmp"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
)

// The cookies of "." and "..". Other entries have cfs.Cookie of their names.
const (
	dotCookie    = 1
	dotDotCookie = 2
)

// openDir is a directory that a process has open.
type openDir struct {
	ino cfs.Ino
	// kept: the kernel keeps what this one reads, and gives it what it has kept.
	kept  bool
	names syncedNames

	mu      sync.Mutex
	listing directory // nil until the first read
}

// OpenDir opens a directory. The kernel caches the listing until the directory changes.
//
// The kernel has one cached listing for all streams, and checks it only at the start of a stream. So
// only one stream at a time may use it, and a stream that may start with a seek gets it only if the
// directory has not changed here either.
func (fs *fileSystem) OpenDir(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	r := fs.begin(opOpenDir, cancel, &in.InHeader)
	d := &openDir{ino: cfs.Ino(in.NodeId), names: syncedNames{until: r.start}}
	a, err := fs.inodes.GetAttr(r, d.ino)
	if err != nil {
		return r.end(gone(err))
	}
	keep := true
	if _, taken := fs.lists.LoadOrStore(d.ino, d); !taken {
		d.kept = true
		out.OpenFlags |= gofuse.FOPEN_CACHE_DIR
		ctime, _ := fs.listed.swap(d.ino, uint64(a.CtimeNS))
		keep = fs.pagesOf(&a) && ctime == uint64(a.CtimeNS)
	}
	if keep {
		out.OpenFlags |= gofuse.FOPEN_KEEP_CACHE
	}
	if out.Fh, err = fs.dirs.add(d); err != nil {
		fs.endList(d)
	}
	return r.end(err)
}

// ReadDir lists names.
func (fs *fileSystem) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	r := fs.begin(opReadDir, cancel, &in.InHeader)
	return r.end(fs.list(r, in, func(e *gofuse.DirEntry, _ *cfs.Attr) bool { return out.AddDirEntry(*e) }))
}

// ReadDirPlus lists names with their attributes, which saves a lookup of each.
// An entry with node 0 is a name alone: the kernel learns nothing else from it.
func (fs *fileSystem) ReadDirPlus(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	r := fs.begin(opReadDirPlus, cancel, &in.InHeader)
	return r.end(fs.list(r, in, func(e *gofuse.DirEntry, a *cfs.Attr) bool {
		entry := out.AddDirLookupEntry(*e)
		if entry != nil && a != nil {
			fs.fillEntry(r, entry, entryKey{r.node, e.Name}, a)
		}
		return entry != nil
	}))
}

// list calls add for each entry after the cookie in.Offset, until add returns false.
func (fs *fileSystem) list(r *request, in *gofuse.ReadIn, add func(*gofuse.DirEntry, *cfs.Attr) bool) error {
	d, ok := fs.dirs.get(in.Fh)
	if !ok {
		return cfs.Errorf("readdir", cfs.Closed, "handle %d", in.Fh)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.listing == nil {
		d.listing = fs.inodes.OpenDir(d.ino)
	} else if in.Offset == 0 {
		d.listing.Rewind() // rewinddir(3)
	}
	added := false
	yield := func(e cfs.Dirent, cookie uint64) bool {
		fits := add(&gofuse.DirEntry{Name: e.Name, Ino: uint64(e.Ino), Mode: e.Mode, Off: cookie}, e.Attr)
		added = added || fits
		return fits
	}
	// A directory that another client has removed fails with ENOENT, like one on a local file system.
	if in.Offset < dotDotCookie {
		parent, err := d.listing.Parent(r)
		if err != nil {
			return err
		}
		if in.Offset < dotCookie && !yield(cfs.Dirent{Name: ".", Ino: d.ino, Mode: cfs.ModeDir}, dotCookie) ||
			!yield(cfs.Dirent{Name: "..", Ino: parent, Mode: cfs.ModeDir}, dotDotCookie) {
			return nil
		}
	}
	if err := d.listing.Read(r, in.Offset, r.op == opReadDirPlus, yield); !added {
		return err
	}
	return nil // If there was an error, the next request meets it again.
}

// ReleaseDir closes a directory.
func (fs *fileSystem) ReleaseDir(in *gofuse.ReleaseIn) {
	r := fs.begin(opReleaseDir, nil, &in.InHeader)
	if d, ok := fs.dirs.remove(in.Fh); ok {
		fs.endList(d)
	}
	r.end(nil)
}

// endList lets another have the list that the kernel keeps.
func (fs *fileSystem) endList(d *openDir) {
	if d.kept {
		fs.lists.Delete(d.ino)
	}
}

// FsyncDir makes what was done to the names of a directory durable.
func (fs *fileSystem) FsyncDir(cancel <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	r := fs.begin(opFsyncDir, cancel, &in.InHeader)
	d, ok := fs.dirs.get(in.Fh)
	if !ok {
		return r.end(cfs.Errorf("fsyncdir", cfs.Closed, "handle %d", in.Fh))
	}
	return r.end(gone(cmp.Or(fs.SyncDir(r, d.ino), d.names.lost(r, d.ino))))
}

// syncedNames is until when a handle has told of changes of names that were lost: no other handle's fsync does that for it.
type syncedNames struct {
	mu    sync.Mutex
	until time.Time
}

// lost is what the handle of an inode has not told of. It has then, unless r was given up.
func (s *syncedNames) lost(r *request, i cfs.Ino) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	since := s.until
	if r.Err() == nil {
		s.until = time.Now()
	}
	return r.fs.NamesLost(i, since)
}
