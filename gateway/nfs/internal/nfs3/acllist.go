package nfs3

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/perm"
)

const (
	// maxACLEntries is the protocol's limit for one ACL.
	maxACLEntries  = 1024
	wireEntryBytes = 12
	defaultFlag    = 0x1000

	// The layout of an ACL's extended attribute; see linux/posix_acl_xattr.h.
	xattrHeaderBytes, xattrEntryBytes = 4, 8
	noID                              = math.MaxUint32
)

// The tags of entries, which are the same on the wire and in the extended attribute.
const (
	tagOwner = 1 << iota
	tagUser
	tagOwningGroup
	tagGroup
	tagMask
	tagOther
)

type aclEntry struct{ tag, id, perm uint32 }

// aclList is an ACL in a canonical form: its entries are sorted, and only named ones have an ID.
// The protocol always has a mask, so a list that is equivalent to a mode has that of its group.
type aclList []aclEntry

// canonical brings a list into that form, in place if it can.
func (l aclList) canonical() aclList {
	for i := range l {
		if l[i].tag != tagUser && l[i].tag != tagGroup {
			l[i].id = noID
		}
	}
	slices.SortStableFunc(l, func(a, b aclEntry) int { return cmp.Or(cmp.Compare(a.tag, b.tag), cmp.Compare(a.id, b.id)) })
	if len(l) == 3 {
		l = slices.Insert(l, 2, aclEntry{tagMask, noID, l[1].perm})
	}
	return l
}

// listOf decodes a valid extended attribute. An empty one gives an empty list.
func listOf(value []byte) (l aclList) {
	le := binary.LittleEndian
	for e := range slices.Chunk(value[min(xattrHeaderBytes, len(value)):], xattrEntryBytes) {
		l = append(l, aclEntry{tag: uint32(le.Uint16(e)), perm: uint32(le.Uint16(e[2:])), id: le.Uint32(e[4:])})
	}
	return l.canonical()
}

// xattr returns the value of the list's extended attribute.
func (l aclList) xattr() []byte {
	le, value := binary.LittleEndian, perm.ACL(nil).Encode()
	isMode := len(l) == 4 && l[1].tag == tagOwningGroup && l[1].perm == l[2].perm
	for _, e := range l {
		if e.tag != tagMask || !isMode {
			value = le.AppendUint32(le.AppendUint16(le.AppendUint16(value, uint16(e.tag)), uint16(e.perm)), e.id)
		}
	}
	return value
}

// isValid reports whether the list is empty or an ACL that Linux would accept.
func (l aclList) isValid() bool {
	overflows := func(e aclEntry) bool { return e.tag > tagOther || e.perm > 7 }
	_, kind := perm.ParseACL(l.xattr())
	return kind == cfs.KindOK && !slices.ContainsFunc(l, overflows)
}

// readACLList decodes a count and the entries that follow it.
func readACLList(r *xdr.Reader) (l aclList) {
	count, n := r.Uint32(), r.Count(maxACLEntries)
	// A count without its entries would remove the ACL.
	if int64(count) != int64(n) {
		r.Fail()
	}
	for i := 0; i < n && r.Err() == nil; i++ {
		l = append(l, aclEntry{tag: r.Uint32() &^ defaultFlag, id: r.Uint32(), perm: r.Uint32()})
	}
	return l.canonical()
}

// put writes the entries of an ACL of the inode a, with flag in their types.
func (l aclList) put(w *xdr.Writer, a *cfs.Attr, flag uint32) {
	w.Uint32(uint32(len(l)))
	for _, e := range l {
		switch e.tag {
		case tagOwner:
			e.id = a.UID
		case tagOwningGroup:
			e.id = a.GID
		case tagMask, tagOther:
			e.id = 0
		}
		w.Uint32(e.tag | flag)
		w.Uint32(e.id)
		w.Uint32(e.perm)
	}
}
