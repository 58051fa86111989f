package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// maxPublished bounds the size of the whole inodes that one command puts into the outbox, in bytes.
// For the others the peer gets only the link, and asks for the rest.
const maxPublished = 1 << 20

// endEntry ends the entry of an operation.
func (ow *outboxWriter) endEntry() {
	e := &ow.current
	if len(e.Inodes)+len(e.Hints)+len(e.Conflicts)+len(e.Retained) > 0 || e.Barrier != 0 || e.Ack != 0 {
		ow.entries = append(ow.entries, *e)
		*e = repl.Entry{}
	}
	ow.merging = false
}

// delta returns the changes of an inode in the current entry. It is valid until the next call.
func (ow *outboxWriter) delta(i cfs.Ino) *repl.Inode {
	e := &ow.current
	for j := range e.Inodes {
		if e.Inodes[j].Ino == i {
			return &e.Inodes[j]
		}
	}
	e.Inodes = append(e.Inodes, repl.Inode{Ino: i})
	return &e.Inodes[len(e.Inodes)-1]
}

func (ow *outboxWriter) publishLink(i cfs.Ino, l repl.Link) {
	if ow.recording() {
		d := ow.delta(i)
		d.Links = append(d.Links, l)
	}
}

// publishEdit records a truncation or a write. publishChanged completes it.
func (ow *outboxWriter) publishEdit(n *schema.Inode, cut uint64, xs []cfs.Extent) {
	if n.Nlink > 0 && ow.recording() {
		ow.retain(xs)
		ow.delta(n.Ino).Content = &repl.Content{Cut: cut, Extents: xs}
	}
}

// retain takes the outbox's references to the stripes of extents.
func (ow *outboxWriter) retain(xs []cfs.Extent) {
	for i := range xs {
		if xs[i].Kind == cfs.ExtentStripe {
			ow.stripes.ref(&xs[i])
		}
	}
}

// publishChanged records the registers in which n differs from its stored row. A file without a
// name is not replicated until it gets one.
func (ow *outboxWriter) publishChanged(n *schema.Inode) {
	if n.Nlink == 0 || !ow.recording() {
		return
	}
	if n.Was.Nlink == 0 {
		ow.publishInode(n)
		return
	}
	was, v := &n.Was.Versions, &n.Versions
	if v.Content != was.Content {
		d := ow.delta(n.Ino)
		if d.Content == nil {
			d.Content = &repl.Content{Cut: repl.NoCut}
		}
		d.Content.Version, d.Content.Base, d.Content.Size = v.Content, was.Content, n.Size
	}
	if v.Permissions != was.Permissions {
		ow.delta(n.Ino).Permissions = ow.permissions(n)
	}
	if v.Times != was.Times {
		ow.delta(n.Ino).Times = &repl.Times{Version: v.Times, MtimeNS: n.MtimeNS}
	}
}

// publishInode records all registers of an inode whose first link is in the current entry.
func (ow *outboxWriter) publishInode(n *schema.Inode) {
	whole := ow.registers(n)
	if !n.IsNew() {
		whole.Xattrs = ow.xattrRegisters(n)
	}
	xs, more := ow.extentPage(n, 0, cfs.MaxCommandExtents)
	size := extentBytes(xs)
	for i := range whole.Xattrs {
		size += len(whole.Xattrs[i].Name) + len(whole.Xattrs[i].Value)
	}
	if more || ow.whole+size > maxPublished {
		return
	}
	ow.whole += size
	ow.retain(xs)
	d := ow.delta(n.Ino)
	whole.Links, whole.Content.Extents = d.Links, xs
	*d = whole
}

// retainIfPinned keeps the stripe of an extent row that is about to change, if the peer is copying
// the file. The peer acknowledges nothing until it has finished.
func (ow *outboxWriter) retainIfPinned(key []byte) {
	if !ow.recording() || len(key) != schema.ExtentKeyBytes || ow.outboxState().Pinned != schema.InoAt(key, 1) {
		return
	}
	x, ok := txn.Load(&ow.View, key, func(v []byte) (cfs.Extent, bool) { return schema.DecodeExtentInPlace(schema.Uint64(key[13:]), v) })
	if ok && x.Kind == cfs.ExtentStripe {
		ow.stripes.ref(&x)
		ow.current.Retained = append(ow.current.Retained, x)
	}
}

// publishStep adds the values that this site has written to the outbox.
func (ow *outboxWriter) publishStep(n *schema.Inode, s *repl.Step) {
	if !ow.recording() {
		return
	}
	if s.PublishLink && len(s.Links) > 0 {
		ow.publishLink(s.Ino, s.Links[0])
	}
	switch {
	case s.PublishInode:
		ow.publishInode(n)
	case s.PublishPermissions && s.Permissions != nil:
		ow.delta(s.Ino).Permissions = ow.permissions(n)
	}
	if s.Hint {
		ow.current.Hints = append(ow.current.Hints, s.Ino)
	}
}
