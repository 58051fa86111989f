package keyspace

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// maxDepth is the number of directories that the longest key can have.
const maxDepth = MaxKeyBytes / 2

// treeDir is a directory and its entry.
type treeDir struct {
	parent cfs.Ino
	name   string
	ino    cfs.Ino
}

func errNotEmpty() error { return cfs.E("remove directory", cfs.NotEmpty, nil) }

// RemoveEmptyTrees removes the directories in the bucket, except UploadsDirName. They are not
// objects, so an S3 client could not delete them. If the bucket holds anything else, or a directory
// that has to stay, it changes nothing and returns cfs.NotEmpty.
func (b *Bucket) RemoveEmptyTrees(ctx context.Context) error {
	if b.Attr.HasSnapshots {
		return errNotEmpty()
	}
	return b.checkThenRemove(func(visit dirVisitor) error { return b.walkEmpty(ctx, b.Attr.Ino, 0, visit) })
}

// RemoveEmptyTree is like Bucket.RemoveEmptyTrees for the directory ino, which has the path's name
// and is removed too.
func (p *Path) RemoveEmptyTree(ctx context.Context, ino cfs.Ino) error {
	return p.bucket.checkThenRemove(func(visit dirVisitor) error {
		if err := p.bucket.walkEmpty(ctx, ino, p.Depth()+1, visit); err != nil {
			return err
		}
		return visit(ctx, treeDir{p.Dir(), p.Name, ino})
	})
}

type dirVisitor func(context.Context, treeDir) error

func (b *Bucket) checkThenRemove(walk func(dirVisitor) error) error {
	err := walk(b.checkRemovable)
	if err == nil {
		err = walk(b.removeDir)
	}
	if mustStay(err) {
		return errNotEmpty()
	}
	return err
}

// walkEmpty visits the directories below dir, children first. It returns cfs.NotEmpty if it finds
// anything else. As for rmdir(2), an empty directory need not be readable.
func (b *Bucket) walkEmpty(ctx context.Context, dir cfs.Ino, depth int, visit dirVisitor) error {
	for e, err := range b.FS.ReadDir(ctx, cfs.Cred{}, dir, "") {
		switch {
		case err != nil:
			return err
		case e.Mode&cfs.ModeType != cfs.ModeDir || depth >= maxDepth:
			return errNotEmpty()
		case depth == 0 && e.Name == UploadsDirName:
			continue
		}
		if err = b.FS.Access(ctx, b.Cred, dir, perm.Read); err == nil {
			err = b.walkEmpty(ctx, e.Ino, depth+1, visit)
		}
		if err == nil {
			err = visit(ctx, treeDir{dir, e.Name, e.Ino})
		}
		if err != nil && !IsMissing(err) {
			return err
		}
	}
	return nil
}

// checkRemovable returns an error if a directory is an object or a volume, has snapshots, or may
// not be removed by the caller.
func (b *Bucket) checkRemovable(ctx context.Context, d treeDir) error {
	parent, err := b.FS.GetAttr(ctx, d.parent)
	if err != nil {
		return err
	}
	acl, err := b.ACL(ctx, &parent)
	if err != nil {
		return err
	}
	a, err := b.FS.GetAttr(ctx, d.ino)
	if err != nil {
		return err
	}
	if a.Volume != parent.Volume || a.HasSnapshots || perm.CheckRemove(b.Cred, &parent, acl, &a) != cfs.KindOK {
		return errNotEmpty()
	}
	if _, err := b.FS.GetXattr(ctx, cfs.Cred{}, d.ino, MarkerXattr); !errors.Is(err, cfs.NoAttr) {
		return cmp.Or(err, errNotEmpty())
	}
	return nil
}

// removeDir removes an empty directory that checkRemovable accepts.
func (b *Bucket) removeDir(ctx context.Context, d treeDir) error {
	_, refusal := b.FS.PruneDir(ctx, b.Cred, d.parent, d.name, d.ino)
	if !errors.Is(refusal, cfs.Conflict) {
		return refusal
	}
	// PruneDir excludes a concurrent marker, but also refuses attributes such as those of Samba.
	names, err := b.FS.ListXattr(ctx, b.Cred, d.ino)
	isForeign := func(name string) bool {
		return strings.HasPrefix(name, "user.") && !strings.HasPrefix(name, "user.s3.")
	}
	if err != nil || !slices.ContainsFunc(names, isForeign) {
		return cmp.Or(err, refusal)
	}
	if err = b.checkRemovable(ctx, d); err == nil {
		_, err = b.FS.Rmdir(ctx, b.Cred, d.parent, d.name)
	}
	return err
}
