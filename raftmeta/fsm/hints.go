package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// An inode's hints let its removal delete its rows without reading them. Every write of an
// extended attribute or an extent of a live inode must therefore pass through this file, and the
// caller must store the inode afterwards.

// birthHints returns the hints of a new inode.
func (t *tx) birthHints() schema.Hints {
	if t.features().contained {
		return schema.NoXattrs
	}
	return 0
}

// storeXattr writes an extended attribute of an inode.
func (t *tx) storeXattr(n *schema.Inode, name string, value []byte) {
	n.Hints &^= schema.NoXattrs
	t.set(schema.XattrKey(n.Ino, name), schema.EncodeBytes(value))
}

// storeExtent writes an extent row that lies on one side of the file's cut.
func (t *tx) storeExtent(n *schema.Inode, x *cfs.Extent) {
	n.Hints &^= schema.SoleInline
	if n.Stored == 0 && x.Off == 0 && x.Kind == cfs.ExtentInline && t.features().contained {
		n.Hints |= schema.SoleInline
	}
	t.set(schema.ExtentKey(n.Ino, n.MapAt(x.Off), x.End()), t.Encode().Extent(x))
	n.Stored += x.Len
}

// dropStaleHints clears what a truncation has made untrue.
func dropStaleHints(n *schema.Inode) {
	if n.Stored == 0 || n.Cut > 0 {
		n.Hints &^= schema.SoleInline
	}
}

// inodeHasXattrs is hasXattrs for a caller that has the inode.
func (vw *view) inodeHasXattrs(n *schema.Inode, last cfs.Ino) bool {
	return n.Hints&schema.NoXattrs == 0 && vw.hasXattrs(n.Ino, last)
}
