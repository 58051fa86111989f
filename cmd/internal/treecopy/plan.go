package treecopy

import (
	"crypto/sha256"
	"fmt"
	"path"

	"github.com/claudefs/claudefs/cfs"
)

// maxPlanned bounds the changes of a plan. Each level of new directories in a plan costs a command
// or two, so a larger plan needs fewer for each file.
const maxPlanned = 8192

// plan is a set of changes. The writer applies them in the order of the fields.
type plan struct {
	removals []*entry // children first; these come first because they make room under a quota
	resets   []*entry // existing directories that get the attributes of their source
	dirs     []*entry // new directories
	files    []*entry // new inodes of all other types
	links    []*entry // further names of files
	times    []*entry // directories whose entries are complete
}

func (p *plan) size() int {
	return len(p.removals) + len(p.resets) + len(p.dirs) + len(p.files) + len(p.links) + len(p.times)
}

// entry is a name in the destination.
type entry struct {
	parent *entry
	path   string
	src    *inode // what it should resolve to, or nil
	old    *inode // what it resolved to before the job, or nil
	equal  bool   // old equals src
	linkTo *entry // an earlier name of the same copy, or nil
	// displaced is an inode of another type that has the name until the copy is published. Only one
	// of old and displaced is set.
	displaced *inode
	standIn   bool // src only provides the attributes of a missing parent
	wasVolume bool // see Directory
	stays     bool // old cannot be removed, because it is or contains a scratch volume
	// ino is the inode that has the name in the end. It is 0 until the writer has published a new one.
	ino cfs.Ino

	checked bool  // Job.CheckDir has decided on the directory
	refusal error // its decision

	unreadable error  // why old could not be compared with src, or nil
	frees      *inode // the old inode, if publishing the copy deletes it
	counted    Action // what the result has counted for the name, or empty
	failure    error  // why the job has given up on the name, or nil
}

func (e *entry) name() string { return path.Base(e.path) }

func (e *entry) child(name string, src, old *inode) *entry {
	return &entry{parent: e, path: path.Join(e.path, name), src: src, old: old}
}

// volume returns the volume that contains the name.
func (e *entry) volume() cfs.VolumeID {
	dir := e.parent
	for dir.old == nil {
		dir = dir.parent
	}
	return dir.old.Volume
}

// mayInherit reports whether a new inode may get an ACL or a group from its directory.
func (e *entry) mayInherit() bool {
	passesOn := func(dir *inode) bool { return dir != nil && (!dir.noXattrs || dir.Mode&cfs.ModeSetgid != 0) }
	return passesOn(e.parent.old) || passesOn(e.parent.src)
}

// needsStaging reports whether it takes more than one operation to create the copy.
func (e *entry) needsStaging() bool {
	return e.src.IsRegular() || !e.src.noXattrs || e.old != nil || e.displaced != nil || e.mayInherit()
}

// stagingName returns the temporary name of a copy that is not a regular file. It is predictable,
// so that the next job finds what a killed one has left.
func (e *entry) stagingName() string {
	return fmt.Sprintf(".cfs-restore-%.12x", sha256.Sum256([]byte(e.name())))
}
