package filebackup

import (
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
)

// relation says how a lost file relates to its copy in a backup.
type relation int

const (
	notInBackup relation = iota
	otherOwner           // the copy belonged to another user
	replaced             // the copy is of another file that had the same path
	changed              // the file may have been written since
	unchanged
)

// lostFile is a lost file with its copy in a backup.
type lostFile struct {
	treecopy.LostFile
	backup *Backup      // nil if no backup has the file
	copy   *restic.File // in backup
	// sameInode is set if copy is of this inode, and not only of its path.
	sameInode bool
	// copyPath is the exact path of the copy in the mounted repository. locateCopies sets it, unless
	// it cannot find the copy.
	copyPath string
}

// relation compares the file with its copy.
func (f *lostFile) relation(identity string) relation {
	a := &f.Attr
	switch {
	case f.backup == nil:
		return notInBackup
	case f.copy.UID != a.UID:
		return otherOwner
	case !f.sameInode:
		return replaced
	case f.copy.Size != a.Size || f.copy.Mtime.UnixNano() != a.MtimeNS:
		return changed
	// A program can reset the mtime, but not the ctime. That also changes with the mode or the links,
	// so the log index of the last write decides if the backup has recorded its own.
	case f.copy.Ctime.UnixNano() == a.CtimeNS, f.backup.Identity == identity && a.ContentVersion() <= f.backup.logIndex:
		return unchanged
	}
	return changed
}

// matcher finds the copies of lost files in one pass over the listing of a backup.
type matcher struct {
	backup  *Backup
	own     bool // the backup is of this cluster
	byInode map[cfs.Ino]*lostFile
	byPath  map[string][]*lostFile // by restic.File.Path
}

// newMatcher indexes the files that have no copy yet.
func newMatcher(b *Backup, identity string, files []*lostFile) *matcher {
	m := &matcher{backup: b, own: b.Identity == identity, byInode: map[cfs.Ino]*lostFile{}, byPath: map[string][]*lostFile{}}
	for _, f := range files {
		if f.backup != nil {
			continue
		}
		m.byInode[f.Attr.Ino] = f
		for _, name := range f.Paths {
			if rel, ok := dirsettings.Relative(b.Path, name); ok {
				key := restic.JSONName(dirsettings.Resolve("/"+filesName, rel))
				m.byPath[key] = append(m.byPath[key], f)
			}
		}
	}
	return m
}

// visit takes a file of the backup. A copy of the same inode wins over one with the same path, so a
// file is found after a rename.
func (m *matcher) visit(c *restic.File) {
	if !strings.HasPrefix(c.Path, "/"+filesName+"/") {
		return
	}
	if f := m.byInode[cfs.Ino(c.Inode)]; f != nil && !f.sameInode && m.isCopyOf(c, &f.Attr) {
		f.backup, f.copy, f.sameInode = m.backup, c, true
	}
	for _, f := range m.byPath[c.Path] {
		if f.backup == nil {
			f.backup, f.copy = m.backup, c
		}
	}
}

// isCopyOf reports whether a copy with the number of an inode is really of that inode. Another
// cluster uses the same numbers, and so does this one after a restore of its metadata.
func (m *matcher) isCopyOf(c *restic.File, a *cfs.Attr) bool {
	ctimeNS := c.Ctime.UnixNano()
	return ctimeNS == a.CtimeNS || m.own && a.BtimeNS <= max(ctimeNS, m.backup.started.UnixNano())
}
