package nfsclient

import (
	"context"

	"github.com/claudefs/claudefs/internal/xdr"
)

// ACLProc returns the procedure of NFSv3's ACL protocol with a number.
func ACLProc(number uint32) Proc { return Proc{100227, 3, number} }

const (
	procGetACL, procSetACL = 1, 2
	// The bits of a request's mask for the entries of each ACL, and for everything.
	accessEntries, defaultEntries, allACLParts = 0x1, 0x4, 0xf

	defaultFlag   = 0x1000
	maxACLEntries = 1024
)

// ACLs holds the entries of a file's ACLs, each as its tag, permissions and ID.
type ACLs struct{ Access, Default [][3]uint32 }

// GetACL returns a file's ACLs.
func (c *Client) GetACL(ctx context.Context, h Handle) (acls ACLs, err error) {
	err = c.Call(ctx, ACLProc(procGetACL), func(w *xdr.Writer) {
		h.put(w)
		w.Uint32(allACLParts)
	}, results(func(r *xdr.Reader) {
		readPostOp(r)
		r.Uint32()
		acls.Access = readACL(r, 0)
		acls.Default = readACL(r, defaultFlag)
	}, skipPostOp))
	return acls, err
}

func readACL(r *xdr.Reader, flag uint32) (entries [][3]uint32) {
	count := r.Uint32()
	for range r.Count(maxACLEntries) {
		tag, id, perm := r.Uint32(), r.Uint32(), r.Uint32()
		entries = append(entries, [3]uint32{tag ^ flag, perm, id})
	}
	if int(count) != len(entries) {
		r.Fail()
	}
	return entries
}

// SetACL replaces both ACLs of a file.
func (c *Client) SetACL(ctx context.Context, h Handle, acls ACLs) error {
	return c.Call(ctx, ACLProc(procSetACL), func(w *xdr.Writer) {
		h.put(w)
		w.Uint32(accessEntries | defaultEntries)
		putACL(w, acls.Access, 0)
		putACL(w, acls.Default, defaultFlag)
	}, results(skipPostOp, skipPostOp))
}

func putACL(w *xdr.Writer, entries [][3]uint32, flag uint32) {
	put(w, uint32(len(entries)), uint32(len(entries)))
	for _, e := range entries {
		put(w, e[0]|flag, e[2], e[1])
	}
}
