package index

import (
	"fmt"
	"iter"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/claudefs/claudefs/cfs"
)

// Row is one name of an inode. Times are in nanoseconds since the epoch.
type Row struct {
	Ino       uint64 `parquet:"ino,delta"`
	Link      int32  `parquet:"link"` // numbers the inode's rows from 0
	Dir       uint64 `parquet:"dir"`  // 0 for the root
	NameBytes []byte `parquet:"name_bytes,plain"`
	Name      string `parquet:"name,plain"` // see Text
	Type      string `parquet:"type,dict"`
	Size      uint64 `parquet:"size"`
	Allocated uint64 `parquet:"allocated"`
	Nlink     uint32 `parquet:"nlink"`
	UID       uint32 `parquet:"uid"`
	GID       uint32 `parquet:"gid"`
	Mode      uint32 `parquet:"mode"` // without the type
	Atime     int64  `parquet:"atime,timestamp(nanosecond:local)"`
	Mtime     int64  `parquet:"mtime,timestamp(nanosecond:local)"`
	Ctime     int64  `parquet:"ctime,timestamp(nanosecond:local)"`
	Btime     int64  `parquet:"btime,timestamp(nanosecond:local)"`
	ACL       []byte `parquet:"acl,plain"` // the access ACL of a directory
	Seq       uint64 `parquet:"seq"`       // is higher in a newer file
	Deleted   bool   `parquet:"deleted"`
}

// blockBytes is the unit of cfs.Attr.Blocks.
const blockBytes = 512

// Text returns a name as valid UTF-8, with each invalid byte written as \xNN.
func Text(name string) string {
	if utf8.ValidString(name) {
		return name
	}
	var b strings.Builder
	for name != "" {
		r, n := utf8.DecodeRuneInString(name)
		if r == utf8.RuneError && n == 1 {
			fmt.Fprintf(&b, `\x%02x`, name[0])
		} else {
			b.WriteString(name[:n])
		}
		name = name[n:]
	}
	return b.String()
}

// TypeName returns the value of Row.Type for a mode.
func TypeName(mode uint32) string {
	switch mode & cfs.ModeType {
	case syscall.S_IFDIR:
		return "dir"
	case syscall.S_IFLNK:
		return "symlink"
	case syscall.S_IFIFO:
		return "fifo"
	case syscall.S_IFSOCK:
		return "socket"
	case syscall.S_IFCHR:
		return "char"
	case syscall.S_IFBLK:
		return "block"
	}
	return "file"
}

// yieldInode yields the rows of an inode. It returns false if yield does.
func yieldInode(n *cfs.ScannedInode, seq uint64, yield func(Row, error) bool) bool {
	a := &n.Attr
	r := Row{
		Ino: uint64(a.Ino), Type: TypeName(a.Mode), Size: a.Size, Allocated: a.Blocks * blockBytes,
		Nlink: a.Nlink, UID: a.UID, GID: a.GID, Mode: a.Mode &^ cfs.ModeType,
		Atime: a.AtimeNS, Mtime: a.MtimeNS, Ctime: a.CtimeNS, Btime: a.BtimeNS, Seq: seq,
	}
	for _, x := range n.Xattrs {
		if a.IsDir() && x.Name == cfs.XattrACLAccess {
			r.ACL = x.Value
		}
	}
	if a.Ino == cfs.RootIno {
		return yield(r, nil)
	}
	for i, l := range n.Links {
		r.Link, r.Dir, r.NameBytes, r.Name = int32(i), uint64(l.Dir), []byte(l.Name), Text(l.Name)
		if !yield(r, nil) {
			return false
		}
	}
	return true
}

// deltaRows yields the rows of the changed inodes, and a tombstone for each that is not among the
// current ones. Both inputs ascend.
func deltaRows(changed []cfs.Ino, current iter.Seq2[cfs.ScannedInode, error], seq uint64) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		rest := changed
		deleteUpTo := func(present cfs.Ino) bool {
			for ; len(rest) > 0 && rest[0] <= present; rest = rest[1:] {
				if rest[0] != present && !yield(Row{Ino: uint64(rest[0]), Seq: seq, Deleted: true}, nil) {
					return false
				}
			}
			return true
		}
		for n, err := range current {
			if err != nil {
				yield(Row{}, err)
				return
			}
			if !deleteUpTo(n.Attr.Ino) || !yieldInode(&n, seq, yield) {
				return
			}
		}
		deleteUpTo(^cfs.Ino(0))
	}
}
