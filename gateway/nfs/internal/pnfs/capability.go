package pnfs

import (
	"context"
	"net/netip"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// CapabilityTTL is how long data servers accept a capability. It bounds the access of a client that
// ignores a recall. The metadata server recalls a layout after half of it, which leaves the other
// half for clock differences.
const CapabilityTTL = 2 * time.Minute

// Capability is the right to read or write a file through any data server.
type Capability struct {
	Read, Write bool
	Issued      time.Time
}

// Seal returns the capability as a handle for a file of e. The handle includes the file's mode and
// owners, so a change of those through any gateway or mount invalidates it.
func (c Capability) Seal(t *export.Table, e *export.Export, a *cfs.Attr) []byte {
	var rights uint32
	if c.Read {
		rights |= perm.Read
	}
	if c.Write {
		rights |= perm.Write
	}
	var w xdr.Writer
	w.Uint64(uint64(e.FS.Root()))
	w.Uint64(uint64(a.Ino))
	w.Uint64(uint64(c.Issued.Add(CapabilityTTL).Unix()))
	for _, v := range [...]uint32{rights, a.Mode, a.UID, a.GID} {
		w.Uint32(v)
	}
	return t.Seal(nil, export.KindCapability, w.B)
}

// Checker admits capabilities at a data server.
type Checker struct {
	exports *export.Registry
	now     func() time.Time
}

// NewChecker returns a Checker for the exports of a gateway.
func NewChecker(exports *export.Registry, now func() time.Time) *Checker {
	return &Checker{exports, now}
}

// Check returns the file on which a capability allows perm.Read or perm.Write, and the credentials
// to use. The error is cfs.Access if a new layout may help, and export.ErrBadHandle or cfs.Stale if
// the client should avoid this data server.
//
// want is 0 for COMMIT, which an outdated capability still allows. If it failed, the client would
// repeat its writes elsewhere while the buffered copies here could still overwrite newer data.
func (c *Checker) Check(ctx context.Context, handle []byte, from netip.AddrPort, want uint32) (o export.Object, _ cfs.Cred, _ error) {
	const op = "check layout"
	cred := cfs.Cred{UID: vfs.Nobody, GID: vfs.Nobody}
	table := c.exports.Table()
	body, ok := table.Unseal(export.KindCapability, handle)
	r := xdr.NewReader(body)
	root, ino, expires := cfs.Ino(r.Uint64()), cfs.Ino(r.Uint64()), int64(r.Uint64())
	rights, mode, uid, gid := r.Uint32(), r.Uint32(), r.Uint32(), r.Uint32()
	if !ok || r.Err() != nil {
		return o, cred, export.ErrBadHandle
	}
	e, err := table.ByRoot(root, from)
	switch {
	case err != nil:
		return o, cred, cfs.E(op, cfs.Stale, err)
	case want == 0:
		return export.Object{Export: e.Preauthorized(), Ino: ino}, cred, nil
	case c.now().Unix() >= expires:
		return o, cred, cfs.Errorf(op, cfs.Stale, "the layout has expired")
	case rights&want == 0:
		return o, cred, cfs.Errorf(op, cfs.Access, "the layout does not allow this access")
	}
	a, err := e.FS.GetAttr(ctx, ino)
	if err != nil {
		return o, cred, err
	}
	if a.Mode != mode || a.UID != uid || a.GID != gid {
		return o, cred, cfs.Errorf(op, cfs.Access, "the file's permissions have changed")
	}
	return export.Object{Export: e.Preauthorized(), Ino: ino}, cred, nil
}
