package nfs3

import (
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/perm"
)

// ACLProgram is the RPC program through which NFSv3 clients read and set POSIX ACLs. Its version is
// Version too.
const ACLProgram = 100227

// aclProcedures is indexed by procedure number.
var aclProcedures = [...]procedure{
	{"null", nil, "", repeatable},
	{"getacl", (*request).getACL, "a", repeatable},
	{"setacl", (*request).setACL, "a", once},
}

// aclKind is one of the two ACLs of an inode.
type aclKind struct {
	xattr          string
	entries, count uint32 // the bits that select its parts in a request's mask
	flag           uint32 // in the type of each entry
}

// aclKinds has the order of the lists in a message.
var aclKinds = [...]aclKind{
	{cfs.XattrACLAccess, 0x1, 0x2, 0},
	{cfs.XattrACLDefault, 0x4, 0x8, defaultFlag},
}

const validACLMask = 0xf

// ACL returns the handler of ACLProgram.
func (s *Server) ACL() rpc.Handler { return aclServer{s} }

type aclServer struct{ server *Server }

// ServeRPC implements rpc.Handler.
func (a aclServer) ServeRPC(ctx context.Context, c *rpc.Call) error {
	return a.server.serve(ctx, c, a.server.acl, aclProcedures[:])
}

// loadACL returns an ACL in the form that a client sees. Without a stored one, the access ACL is
// that of the mode, and the default ACL is empty.
func (r *request) loadACL(o export.Object, a *cfs.Attr, kind aclKind) (aclList, error) {
	var (
		value []byte
		err   error
	)
	if a.IsDir() || kind.xattr == cfs.XattrACLAccess {
		value, err = o.FS.GetXattr(r.ctx, r.cred, o.Ino, kind.xattr)
	}
	switch {
	case err != nil && !errors.Is(err, cfs.NoAttr):
		return nil, err
	case len(value) == 0 && kind.xattr == cfs.XattrACLAccess:
		value = perm.ModeACL(a.Mode).Encode()
	}
	return listOf(value), nil
}

func (r *request) getACL() error {
	handle, mask := r.handle(), r.args.Uint32()
	o, a, err := r.resolveAttr(handle)
	if err != nil {
		return err
	}
	if mask&^validACLMask != 0 {
		return nfsstat.ErrInval
	}
	r.putPostOp(&a)
	r.reply.Uint32(mask)
	for _, kind := range aclKinds {
		var list aclList
		if mask&(kind.entries|kind.count) != 0 {
			if list, err = r.loadACL(o, &a, kind); err != nil {
				return err
			}
		}
		// After any other error, Linux would refuse to create files in such a directory.
		if len(list) > maxACLEntries {
			return nfsstat.ErrNotSupp
		}
		r.reply.Uint32(uint32(len(list)))
		if mask&kind.entries == 0 {
			list = nil
		}
		// The reserve also covers the counts of the next list.
		if err := r.call.Reserve(r.ctx, 12+len(list)*wireEntryBytes); err != nil {
			return err
		}
		list.put(r.reply, &a, kind.flag)
	}
	return nil
}

func (r *request) setACL() error {
	handle, mask := r.handle(), r.args.Uint32()
	var lists [len(aclKinds)]aclList
	valid := mask&^validACLMask == 0
	for i := range lists {
		lists[i] = readACLList(r.args)
		valid = valid && lists[i].isValid()
	}
	o, a, err := r.resolveAttr(handle)
	switch {
	case err != nil:
		return err
	case !valid:
		return nfsstat.ErrInval
	case !a.IsDir() && len(lists[1]) > 0: // Refuse it before the access ACL has changed.
		return nfsstat.ErrAccess
	case !perm.ActsAsOwner(r.cred, &a):
		return nfsstat.ErrPerm
	}
	// This changes nothing, but fails on a read-only export even if the ACLs stay the same.
	if _, err := o.SetAttr(r.ctx, r.cred, export.Change{}); err != nil {
		return err
	}
	for i, kind := range aclKinds {
		if mask&kind.entries == 0 {
			continue
		}
		if err := r.storeACL(o, &a, kind, lists[i]); err != nil {
			return err
		}
	}
	a, _ = r.attr(o) // The attributes are optional.
	r.putPostOp(&a)
	return nil
}

// storeACL replaces an ACL. An empty list removes it.
func (r *request) storeACL(o export.Object, a *cfs.Attr, kind aclKind, list aclList) error {
	if len(list) == 0 && kind.xattr == cfs.XattrACLAccess {
		// A plain removal would give the mask's permissions to the file's group.
		shown, err := o.FS.PlainMode(r.ctx, a)
		if err != nil {
			return err
		}
		list = listOf(perm.ModeACL(shown).Encode())
	}
	// After each create, Linux sends the ACLs that the new inode has already inherited. Storing them
	// would cost a commit, and could clear the set-group-ID bit of a new directory.
	if old, err := r.loadACL(o, a, kind); err != nil || slices.Equal(old, list) {
		return err
	}
	return o.FS.SetXattr(r.ctx, r.cred, o.Ino, kind.xattr, list.xattr(), 0)
}
