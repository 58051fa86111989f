package client

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
)

// maxPublishXattrs bounds Publication.Xattrs, well below the operations of one command.
const maxPublishXattrs = 128

// Publication describes how Publish names a file. At most one condition may be set.
type Publication struct {
	// Xattrs are the file's extended attributes.
	Xattrs map[string][]byte
	// Digest, unless nil, describes the content. Client.Digest returns it until the content
	// changes. It needs cfs.LevelObjects.
	Digest []byte
	// NoReplace returns cfs.Exists if the name exists.
	NoReplace bool
	// IfTarget, unless 0, returns cfs.Conflict if the name does not resolve to this inode.
	IfTarget cfs.Ino
}

// ops returns the operations that set the attributes of a file, and give it its first name.
func (p *Publication) ops(i, dir cfs.Ino, name string) (ops []cfs.Op, _ error) {
	const op = "publish"
	switch {
	case p.NoReplace && p.IfTarget != 0:
		return nil, cfs.Errorf(op, cfs.Invalid, "NoReplace and IfTarget exclude each other")
	case len(p.Xattrs) > maxPublishXattrs:
		return nil, cfs.Errorf(op, cfs.TooBig, "%d extended attributes exceed the limit of %d", len(p.Xattrs), maxPublishXattrs)
	}
	for _, name := range slices.Sorted(maps.Keys(p.Xattrs)) {
		if k := cfs.CheckXattrName(name); k != cfs.KindOK {
			return nil, cfs.Errorf(op, k, "invalid extended attribute name %q", name)
		}
		ops = append(ops, cfs.Op{Kind: cfs.OpSetXattr, Ino: i, Name: name, Value: p.Xattrs[name]})
	}
	if p.Digest != nil {
		ops = append(ops, cfs.Op{Kind: cfs.OpSetXattr, Ino: i, Name: cfs.XattrDigest, Value: p.Digest})
	}
	return append(ops, cfs.Op{Kind: cfs.OpLink, Ino: i, Dir: dir, Name: name}), nil
}

// Publish commits the data of a file from Tmpfile. Then, in one command, it sets the attributes and
// gives the file its first name, replacing a non-directory of that name. If it fails, the file
// stays unnamed and Publish may be called again.
func (f *File) Publish(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, p Publication) error {
	if !f.n.orphan.Load() {
		return cfs.Errorf("publish", cfs.Invalid, "the file already has a name")
	}
	ops, err := p.ops(f.n.ino, dir, name)
	if err != nil {
		return err
	}
	if err := f.Sync(ctx); err != nil {
		return err
	}
	f.n.xattrs.Store(nil)
	for name := range p.Xattrs {
		defer f.c.writeBehind.changesACL(f.n.ino, name)()
	}
	if err := f.c.linkOrReplace(ctx, cred, dir, name, &p, ops); err != nil {
		return err
	}
	f.n.linked()
	if n := f.c.inodes.find(dir); n != nil {
		n.touch()
	}
	return nil
}

// linkOrReplace executes ops, which add a name. If the name exists and p allows it, the same
// command first removes it. Each retry follows another client's change of the name.
func (c *Client) linkOrReplace(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, p *Publication, ops []cfs.Op) (err error) {
	cached, _ := c.local.name(dir, name)
	for replace := p.IfTarget != 0 || cached != 0 && !p.NoReplace; ; replace = !replace {
		if !replace {
			if _, err = c.do(ctx, cred, ops...); p.NoReplace || !errors.Is(err, cfs.Exists) {
				return err
			}
			continue
		}
		_, err = c.doHolding(ctx, cred, cfs.Op{Kind: cfs.OpUnlink, Dir: dir, Name: name, Ino: p.IfTarget}, dir, name, ops...)
		if !errors.Is(err, cfs.NotFound) {
			return err
		}
		if p.IfTarget != 0 {
			return cfs.E("publish", cfs.Conflict, nil)
		}
	}
}

// Digest returns the Publication.Digest of a file, or cfs.NoAttr if it has none or its content has
// changed since.
func (c *Client) Digest(ctx context.Context, i cfs.Ino) ([]byte, error) {
	if n := c.inodes.find(i); n != nil && c.inodes.writes(i) {
		if err := n.flush(ctx); err != nil {
			return nil, err
		}
	}
	if _, acls := c.local.knownXattrs(i); acls != nil {
		return nil, cfs.E("get digest", cfs.NoAttr, nil)
	}
	return c.GetXattr(ctx, i, cfs.XattrDigest)
}

// UnlinkIf is like Unlink, but returns cfs.Conflict unless the name currently resolves to target,
// which must not be 0. The comparison and the removal are atomic.
func (c *Client) UnlinkIf(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, target cfs.Ino) error {
	if target == 0 {
		return cfs.Errorf("unlink", cfs.Invalid, "no target inode given")
	}
	return c.removal(ctx, cred, cfs.Op{Kind: cfs.OpUnlink, Dir: dir, Name: name, Ino: target})
}

// PruneDir is like Rmdir, but returns cfs.Conflict if the name does not resolve to target, which
// must not be 0, or if that has an extended attribute in the user namespace. The checks and the
// removal are atomic. It needs cfs.LevelObjects.
func (c *Client) PruneDir(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, target cfs.Ino) error {
	if target == 0 {
		return cfs.Errorf("rmdir", cfs.Invalid, "no target inode given")
	}
	// Most calls find a directory that is not empty, and a refused command still takes a log entry.
	// Without an epoch, the query takes no lease that the next change would have to recall.
	if a, err := c.Lookup(ctx, dir, name); err == nil && a.Ino == target {
		first, err := c.ask(ctx, &cfs.Query{Kind: cfs.QueryReadDir, Dir: target, Limit: 1, Session: c.Session()})
		if err == nil && len(first.Entries) > 0 {
			return cfs.E("rmdir", cfs.NotEmpty, nil)
		}
	}
	return c.removal(ctx, cred, ops.PruneDir(dir, name, target))
}
