package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// maxPublished bounds the size of the whole inodes that one command puts into the outbox, in bytes.
// For the others the peer gets only the link, and asks for the rest.
const maxPublished = 1 << 20

// outgoing collects what a command adds to the outbox.
type outgoing struct {
	entries []repl.Entry
	entry   repl.Entry // of the current operation
	whole   int        // bytes that count against maxPublished
	// merging is set while an operation applies changes of the other site. They keep their
	// versions, and are not sent back.
	merging bool
}

// endEntry ends the entry of an operation.
func (t *tx) endEntry() {
	e := &t.out.entry
	if len(e.Inodes)+len(e.Hints)+len(e.Conflicts)+len(e.Retained) > 0 || e.Barrier != 0 || e.Ack != 0 {
		t.out.entries = append(t.out.entries, *e)
		*e = repl.Entry{}
	}
	t.out.merging = false
}

// delta returns the changes of an inode in the current entry. It is valid until the next call.
func (t *tx) delta(i cfs.Ino) *repl.Inode {
	e := &t.out.entry
	for j := range e.Inodes {
		if e.Inodes[j].Ino == i {
			return &e.Inodes[j]
		}
	}
	e.Inodes = append(e.Inodes, repl.Inode{Ino: i})
	return &e.Inodes[len(e.Inodes)-1]
}

func (t *tx) publishLink(i cfs.Ino, l repl.Link) {
	if t.recording() {
		d := t.delta(i)
		d.Links = append(d.Links, l)
	}
}

// publishEdit records a truncation or a write. publishChanged completes it.
func (t *tx) publishEdit(n *schema.Inode, cut uint64, xs []cfs.Extent) {
	if n.Nlink > 0 && t.recording() {
		t.retain(xs)
		t.delta(n.Ino).Content = &repl.Content{Cut: cut, Extents: xs}
	}
}

// retain takes the outbox's references to the stripes of extents.
func (t *tx) retain(xs []cfs.Extent) {
	for i := range xs {
		if xs[i].Kind == cfs.ExtentStripe {
			t.ref(&xs[i])
		}
	}
}

// publishChanged records the registers in which n differs from its stored row. A file without a
// name is not replicated until it gets one.
func (t *tx) publishChanged(n *schema.Inode) {
	if n.Nlink == 0 || !t.recording() {
		return
	}
	if n.Was.Nlink == 0 {
		t.publishInode(n)
		return
	}
	was, v := &n.Was.Versions, &n.Versions
	if v.Content != was.Content {
		d := t.delta(n.Ino)
		if d.Content == nil {
			d.Content = &repl.Content{Cut: repl.NoCut}
		}
		d.Content.Version, d.Content.Base, d.Content.Size = v.Content, was.Content, n.Size
	}
	if v.Permissions != was.Permissions {
		t.delta(n.Ino).Permissions = t.permissions(n)
	}
	if v.Times != was.Times {
		t.delta(n.Ino).Times = &repl.Times{Version: v.Times, MtimeNS: n.MtimeNS}
	}
}

// publishInode records all registers of an inode whose first link is in the current entry.
func (t *tx) publishInode(n *schema.Inode) {
	whole := t.registers(n)
	if !n.IsNew() {
		whole.Xattrs = t.xattrRegisters(n)
	}
	xs, more := t.extentPage(n, 0, cfs.MaxCommandExtents)
	size := extentBytes(xs)
	for i := range whole.Xattrs {
		size += len(whole.Xattrs[i].Name) + len(whole.Xattrs[i].Value)
	}
	if more || t.out.whole+size > maxPublished {
		return
	}
	t.out.whole += size
	t.retain(xs)
	d := t.delta(n.Ino)
	whole.Links, whole.Content.Extents = d.Links, xs
	*d = whole
}

// retainIfPinned keeps the stripe of an extent row that is about to change, if the peer is copying
// the file. The peer acknowledges nothing until it has finished.
func (t *tx) retainIfPinned(key []byte) {
	if !t.recording() || len(key) != schema.ExtentKeyBytes || t.outbox().Pinned != schema.InoAt(key, 1) {
		return
	}
	x, ok := load(t, key, func(v []byte) (cfs.Extent, bool) { return schema.DecodeExtentInPlace(schema.Uint64(key[13:]), v) })
	if ok && x.Kind == cfs.ExtentStripe {
		t.ref(&x)
		t.out.entry.Retained = append(t.out.entry.Retained, x)
	}
}
