package fsm

import (
	"cmp"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// BulkTree is a namespace that is made without commands, to be measured: Dirs
// directories of PerDir empty files each and one more, List, of Listed files. The
// names that Dir and File give must ascend, and List comes after all of Dir's.
type BulkTree struct {
	Dirs, PerDir, Listed int
	Dir, File            func(i int) string
	List                 string
}

// bulkIndex is the log index that a state made in bulk stands at.
const bulkIndex = 1

// dirIno is the inode of directory i; List comes after the others.
func (b *BulkTree) dirIno(i int) cfs.Ino {
	return cfs.MakeIno(cfs.RootIno.Site(), cfs.RootIno.Partition(), cfs.RootIno.Counter()+1+uint64(i))
}

// files is how many files directory i has.
func (b *BulkTree) files(i int) int {
	if i == b.Dirs {
		return b.Listed
	}
	return b.PerDir
}

// fileIno is the inode of file i of a directory.
func (b *BulkTree) fileIno(dir, i int) cfs.Ino { return b.dirIno(b.Dirs + 1 + dir*b.PerDir + i) }

// dirName is the name of directory i.
func (b *BulkTree) dirName(i int) string {
	if i == b.Dirs {
		return b.List
	}
	return b.Dir(i)
}

// BulkLoad gives a state that Bootstrap has made, and nothing else, the tree. All
// rows go to set, those of entries and inodes in the order of their keys. The state
// is then at the highest feature level and at log index 1, whose term is whatever the log says.
func BulkLoad(r Reader, b BulkTree, set func(key, val []byte) error) error {
	t := newTx(r, bulkIndex)
	root, ok := t.inode(cfs.RootIno)
	if t.Err() != nil {
		return t.Err()
	}
	if !ok || t.Counter(schema.Applied) != 0 {
		return cfs.Errorf("load a namespace", cfs.Conflict, "the state is not empty")
	}
	root.Nlink += uint32(b.Dirs + 1)
	t.putInode(root)
	inodes := uint64(b.Dirs + 1 + b.Dirs*b.PerDir + b.Listed)
	t.AddCounter(schema.Inodes, inodes)
	t.AddCounter(schema.NextIno, inodes)
	t.SetCounter(schema.Applied, bulkIndex)
	t.raiseLevel(cfs.MaxLevel)
	t.addVolumeUsage(0, 0, inodes)
	if t.Err() != nil {
		return t.Err()
	}
	for key, val := range t.Written {
		if err := set(key, val); err != nil {
			return err
		}
	}
	if err := b.entries(set); err != nil {
		return err
	}
	return b.inodes(set)
}

// entries sets the rows of all directory entries and of their index.
func (b *BulkTree) entries(set func(key, val []byte) error) error {
	entry := func(dir cfs.Ino, name string, d schema.Dirent) error {
		val := schema.EncodeDirent(d)
		return cmp.Or(set(schema.DirentKey(dir, name), val), set(schema.IndexKey(dir, name), val))
	}
	for i := range b.Dirs + 1 {
		if err := entry(cfs.RootIno, b.dirName(i), schema.Dirent{Ino: b.dirIno(i), Mode: cfs.ModeDir}); err != nil {
			return err
		}
	}
	for d := range b.Dirs + 1 {
		for i := range b.files(d) {
			if err := entry(b.dirIno(d), b.File(i), schema.Dirent{Ino: b.fileIno(d, i), Mode: cfs.ModeRegular}); err != nil {
				return err
			}
		}
	}
	return nil
}

// inodes sets the rows of all inodes but the root's.
func (b *BulkTree) inodes(set func(key, val []byte) error) error {
	for i := range b.Dirs + 1 {
		n := &schema.Inode{Parent: cfs.RootIno, Extended: true, Born: bulkIndex, Link: cfs.Link{Dir: cfs.RootIno, Name: b.dirName(i)}}
		n.Attr = cfs.Attr{Ino: b.dirIno(i), Mode: cfs.ModeDir | 0o755, Nlink: 2, Size: cfs.BlockSize, Map: 1, Gen: bulkIndex}
		if err := set(schema.InodeKey(n.Ino), schema.EncodeInode(n)); err != nil {
			return err
		}
	}
	for d := range b.Dirs + 1 {
		for i := range b.files(d) {
			n := &schema.Inode{Extended: true, Born: bulkIndex, Link: cfs.Link{Dir: b.dirIno(d), Name: b.File(i)}}
			n.Attr = cfs.Attr{Ino: b.fileIno(d, i), Mode: cfs.ModeRegular | 0o644, Nlink: 1, Map: 1, Gen: bulkIndex}
			if err := set(schema.InodeKey(n.Ino), schema.EncodeInode(n)); err != nil {
				return err
			}
		}
	}
	return nil
}
