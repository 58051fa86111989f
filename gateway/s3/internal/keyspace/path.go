package keyspace

import (
	"context"
	"errors"
	"strings"

	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/vfs"
)

// Path is the place of a key in a bucket, whose parent directories may not all exist.
type Path struct {
	Name string // the key's last component

	bucket *Bucket
	names  []string  // of the parent directories
	dirs   []cfs.Ino // the bucket, then the parent directories that exist
	found  int       // how many of dirs existed before MakeParents
}

// Walk validates a key and looks up its parent directories as far as they exist. It returns
// cfs.NotDir if one of them is something else.
func (b *Bucket) Walk(ctx context.Context, key string) (*Path, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	dirs, name := splitKey(key)
	return b.walk(ctx, dirs, name)
}

// WalkInto is like Walk for the key of a directory, but counts that directory among the parents.
func (b *Bucket) WalkInto(ctx context.Context, key string) (*Path, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	dirs, name := splitKey(key)
	return b.walk(ctx, append(dirs, name), ".")
}

func (b *Bucket) walk(ctx context.Context, dirs []string, name string) (*Path, error) {
	p := &Path{Name: name, bucket: b, names: dirs, dirs: append(make([]cfs.Ino, 0, len(dirs)+1), b.Attr.Ino)}
	for !p.Complete() {
		if err := p.descend(ctx); IsMissing(err) {
			break
		} else if err != nil {
			return nil, err
		}
	}
	p.found = len(p.dirs)
	return p, nil
}

// Complete reports whether all parent directories exist.
func (p *Path) Complete() bool { return len(p.dirs) > len(p.names) }

// Dir returns the deepest parent directory that exists.
func (p *Path) Dir() cfs.Ino { return p.dirs[len(p.dirs)-1] }

// NamesDir reports whether the path is from WalkInto.
func (p *Path) NamesDir() bool { return p.Name == "." }

// Depth returns the number of parent directories that exist.
func (p *Path) Depth() int { return len(p.dirs) - 1 }

func (p *Path) descend(ctx context.Context) error {
	attr, err := p.bucket.Child(ctx, p.Dir(), p.names[len(p.dirs)-1])
	if err != nil {
		return err
	}
	if !attr.IsDir() {
		return cfs.E("look up key", cfs.NotDir, nil)
	}
	p.dirs = append(p.dirs, attr.Ino)
	return nil
}

// Attr returns the attributes of whatever has the path's name, without following a link.
func (p *Path) Attr(ctx context.Context) (cfs.Attr, error) {
	if !p.Complete() {
		return cfs.Attr{}, cfs.E("look up key", cfs.NotFound, nil)
	}
	return p.bucket.Child(ctx, p.Dir(), p.Name)
}

// MakeParents creates the missing parent directories. If another request prunes one of them at the
// same time, IsMissing is true of the error, and the caller starts over with Walk.
func (p *Path) MakeParents(ctx context.Context) error {
	for b := p.bucket; !p.Complete(); {
		r, err := b.FS.Mkdir(ctx, b.Cred, p.Dir(), p.names[len(p.dirs)-1], 0o777)
		if err == nil {
			p.dirs = append(p.dirs, r.Attr.Ino)
			err = p.markImplicit(ctx, &r.Attr)
		} else if errors.Is(err, cfs.Exists) {
			err = p.descend(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// CheckExists returns NoSuchBucket if the bucket has been deleted since it was opened.
func (b *Bucket) CheckExists(ctx context.Context) error {
	_, err := b.FS.GetAttr(ctx, b.Attr.Ino)
	if IsMissing(err) {
		return s3err.GetBucketErr(s3err.ErrNoSuchBucket, b.Name)
	}
	return err
}

// followLinks returns the inode that a key leads to. It returns cfs.NotFound if a symbolic link is
// absolute, leaves the bucket at any step, or is part of a loop.
func (b *Bucket) followLinks(ctx context.Context, key string) (cfs.Attr, error) {
	// ".." goes back along the directories walked, so a concurrent rename cannot lead outside.
	walked, names := []cfs.Attr{b.Attr}, strings.Split(key, "/")
	for links := 0; len(names) > 0; {
		at, name := walked[len(walked)-1], names[0]
		names = names[1:]
		switch {
		case !at.IsDir() || name == ".." && len(walked) == 1:
			return cfs.Attr{}, errNoObject()
		case name == "" || name == ".":
			continue
		case name == "..":
			walked = walked[:len(walked)-1]
			continue
		case len(name) > cfs.MaxName:
			return cfs.Attr{}, errNoObject()
		}
		attr, err := b.Child(ctx, at.Ino, name)
		if err != nil {
			return cfs.Attr{}, err
		}
		if attr.Mode&cfs.ModeType != cfs.ModeSymlink {
			walked = append(walked, attr)
			continue
		}
		target, err := b.FS.Readlink(ctx, attr.Ino)
		if err != nil {
			return cfs.Attr{}, err
		}
		if links++; links > vfs.MaxSymlinks || strings.HasPrefix(target, "/") {
			return cfs.Attr{}, errNoObject()
		}
		names = append(strings.Split(target, "/"), names...)
	}
	return walked[len(walked)-1], nil
}
