package fsm

import "github.com/claudefs/claudefs/cfs"

// accessed keeps the time of a reading. Change time and generation stay as they are: nothing that anybody keeps of
// the inode's content is old by it, and the journal does not tell of it.
func (t *tx) accessed(op *cfs.Op, res *cfs.Result) cfs.Kind {
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.KindOK
	}
	atNS := op.Attr.AtimeNS
	if t.scope != nil && t.scope.Mode(n.Ino) == cfs.GrantReadOnly {
		atNS = min(atNS, t.Now) // A reader must not keep the file from a purge by a date in the future.
	}
	if n.AtimeDue(atNS) {
		n.AtimeNS = atNS
		t.storeInode(n)
	}
	res.Attr = n.Attr
	return cfs.KindOK
}
