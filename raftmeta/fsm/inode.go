package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

func (vw *view) inode(i cfs.Ino) (*schema.Inode, bool) {
	return txn.Load(&vw.View, schema.InodeKey(i), schema.DecodeInode)
}

// putInode stores a changed inode under a new generation. A file's content keeps its version,
// unless the caller has set ContentGen to the command's index.
func (t *tx) putInode(n *schema.Inode) {
	if n.ContentGen = n.ContentVersion(); n.ContentGen == t.Index || !n.IsRegular() || !t.features().delegates {
		n.ContentGen = 0
	}
	n.Gen = t.Index
	if t.features().replicated && !t.merging {
		t.versions.advanceChanged(n)
		t.outbox.publishChanged(n)
	}
	t.storeInode(n)
}

// storeInode stores an inode without changing its generation.
func (t *tx) storeInode(n *schema.Inode) {
	if t.features().volumes {
		t.images.preserveInode(n)
		t.owners.charge(n)
		t.charge(n)
	}
	dropStaleHints(n)
	n.MarkStored()
	t.set(schema.InodeKey(n.Ino), t.Encode().Inode(n))
}

// touch stores a changed inode with a new ctime.
func (t *tx) touch(n *schema.Inode) {
	n.CtimeNS = t.Now
	t.putInode(n)
}

// touchQueued is touch for a change of a file's names. If the client has queued that, its commit of
// a later change to the file may have overtaken it.
func (t *tx) touchQueued(n *schema.Inode, queued bool) {
	if !queued {
		n.CtimeNS = t.Now
	}
	n.CtimeNS = max(n.CtimeNS, t.Now)
	t.putInode(n)
}

// touchDir stores a directory whose entries have changed.
func (t *tx) touchDir(n *schema.Inode) {
	n.MtimeNS = t.Now
	t.touch(n)
}

// changedDir is touchDir for an operation that changes one directory, and fills in its result.
func (t *tx) changedDir(n *schema.Inode, res *cfs.Result) {
	res.DirWas = n.Gen
	t.touchDir(n)
	res.Dir = n.Attr
}
