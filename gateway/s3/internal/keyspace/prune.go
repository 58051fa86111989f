package keyspace

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// implicitXattr marks a directory that the gateway has created for a key. Its value is the
// directory's fingerprint at that time. Any other directory may protect its contents, and would
// come back with default permissions if it were pruned.
const implicitXattr = "trusted.s3.implicit"

// fingerprint hashes the path, owner, group, mode and extended attributes of p.dirs[i]. It leaves
// out user attributes, which vfs.FS.PruneDir checks atomically.
func (p *Path) fingerprint(ctx context.Context, i int, a *cfs.Attr) ([]byte, error) {
	names, err := p.bucket.FS.ListXattr(ctx, cfs.Cred{}, a.Ino)
	if err != nil {
		return nil, err
	}
	h := sha256.New()
	fmt.Fprintf(h, "%x %d %d %o", strings.Join(p.names[:i], "/"), a.UID, a.GID, a.Mode)
	for _, name := range slices.Sorted(slices.Values(names)) {
		if name == implicitXattr || strings.HasPrefix(name, "user.") {
			continue
		}
		value, err := p.bucket.FS.GetXattr(ctx, cfs.Cred{}, a.Ino, name)
		if err != nil && !errors.Is(err, cfs.NoAttr) {
			return nil, err
		}
		fmt.Fprintf(h, " %x=%x", name, value)
	}
	return h.Sum(nil)[:16], nil
}

// markImplicit marks p.Dir, which has just been created with the attributes a.
func (p *Path) markImplicit(ctx context.Context, a *cfs.Attr) error {
	value, err := p.fingerprint(ctx, p.Depth(), a)
	if err != nil {
		return err
	}
	return p.bucket.FS.SetXattr(ctx, cfs.Cred{}, a.Ino, implicitXattr, value, 0)
}

// PruneParents removes empty parent directories that the gateway has created and that are
// unchanged, deepest first, until one has to stay. A parent that is already gone does not stop it.
// The last directory of a path from WalkInto was named by the request, so it may have any origin.
func (p *Path) PruneParents(ctx context.Context) error { return p.prune(ctx, 1, p.NamesDir()) }

// UndoMakeParents is like PruneParents, but keeps the directories that Walk found.
func (p *Path) UndoMakeParents(ctx context.Context) error { return p.prune(ctx, p.found, false) }

func (p *Path) prune(ctx context.Context, keep int, named bool) (err error) {
	for i := p.Depth(); i >= keep && (err == nil || IsMissing(err)); i-- {
		if named && i == len(p.names) {
			err = p.bucket.removeDir(ctx, treeDir{p.dirs[i-1], p.names[i-1], p.dirs[i]})
		} else {
			err = p.pruneImplicit(ctx, i)
		}
	}
	if IsMissing(err) || mustStay(err) {
		return nil
	}
	return err
}

func (p *Path) pruneImplicit(ctx context.Context, i int) error {
	b, ino := p.bucket, p.dirs[i]
	created, err := b.FS.GetXattr(ctx, cfs.Cred{}, ino, implicitXattr)
	if err != nil {
		return err
	}
	a, err := b.FS.GetAttr(ctx, ino)
	if err != nil {
		return err
	}
	if now, err := p.fingerprint(ctx, i, &a); err != nil || !bytes.Equal(now, created) {
		return cmp.Or(err, errNotEmpty())
	}
	_, err = b.FS.PruneDir(ctx, b.Cred, p.dirs[i-1], p.names[i-1], ino)
	return err
}

// mustStay reports whether err is a reason to keep a directory, rather than a failure.
func mustStay(err error) bool {
	switch cfs.KindOf(err) {
	case cfs.NotEmpty, cfs.NotDir, cfs.NoAttr, cfs.Conflict, cfs.Access, cfs.Permission:
		return true
	}
	return false
}
