package simkernel

import (
	"context"
	"encoding/binary"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Values of linux/fuse.h.
const (
	notifyInvalInode = 2
	notifyInvalEntry = 3
	notifyStore      = 4
	expireOnly       = 1
	storeBytes       = 24 // struct fuse_notify_store_out
)

// Notify implements fusehost.Kernel.
func (k *Kernel) Notify(code int32, body []byte) error {
	u64, u32 := binary.LittleEndian.Uint64, binary.LittleEndian.Uint32
	return k.run(context.Background(), cfs.Cred{}, func(t *thread) error {
		id := cfs.Ino(u64(body))
		switch n := k.inodes[id]; {
		case n == nil:
			return syscall.ENOENT
		case code == notifyInvalInode:
			t.invalidateInode(n, int64(u64(body[8:])), int64(u64(body[16:])))
		case code == notifyInvalEntry:
			return t.invalidateEntry(n, string(body[16:][:u32(body[8:])]), u32(body[12:]))
		case code == notifyStore && len(body) == storeBytes: // The data is unreadable.
			t.failStore(n, u64(body[8:]), uint64(u32(body[16:])))
			return syscall.EFAULT
		case code == notifyStore && u64(body[8:])%pageBytes == 0:
			t.store(n, u64(body[8:]), body[storeBytes:][:u32(body[16:])])
		default:
			panic("simkernel: the notification is not modelled")
		}
		return nil
	})
}

func (t *thread) invalidateInode(n *inode, off, length int64) {
	t.trace("INVAL_INODE", n.id, "offset", off)
	t.supersede(n, attrAll)
	n.acl = nil
	switch {
	case off < 0:
	case length <= 0:
		t.dropPages(n, uint64(off), endOfFile)
	default:
		t.dropPages(n, uint64(off), uint64(off+length))
	}
}

func (t *thread) invalidateEntry(dir *inode, name string, flags uint32) error {
	defer t.lock(dir)()
	t.trace("INVAL_ENTRY", dir.id, "name", name)
	d := dir.entries[name]
	if d == nil {
		return syscall.ENOENT
	}
	if dir.invalid, d.expires = attrAll, (time.Time{}); flags&expireOnly == 0 || t.cfg.Old {
		d.unhash()
	}
	return nil
}

// store fills pages of a file, from the start of one.
func (t *thread) store(n *inode, off uint64, data []byte) {
	end := off + uint64(len(data))
	t.trace("STORE", n.id, "size", end)
	if end > n.attr.Size {
		t.extend(n, end)
	}
	for at, size := off, n.attr.Size; at < end; at += pageBytes {
		pg := t.grabPage(n, at)
		if pg.data == nil && (at+pageBytes <= end || end == size) {
			pg.data = make([]byte, pageBytes)
		}
		copy(pg.data, data[at-off:])
	}
}

// failStore is a STORE whose copy fails. The size has grown by then, and the first page exists.
func (t *thread) failStore(n *inode, off, size uint64) {
	t.trace("STORE without data", n.id, "size", off+size)
	if off+size > n.attr.Size {
		t.extend(n, off+size)
	}
	t.grabPage(n, pageStart(off))
}
