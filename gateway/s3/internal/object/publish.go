package object

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/versity/versitygw/backend"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/vfs"
)

// Conditions are the If-Match and If-None-Match headers of a write. Nil means absent.
type Conditions struct{ IfMatch, IfNoneMatch *string }

// guard decides whether a write may replace an object, which is nil if the key has none. A nil
// guard allows every write.
type guard func(current *keyspace.Entry) error

func (c Conditions) guard() guard {
	if c.IfMatch == nil && c.IfNoneMatch == nil {
		return nil
	}
	return c.check
}

func (c Conditions) check(current *keyspace.Entry) error {
	var etag string
	if current != nil {
		etag = current.Digest.ETag
	}
	return backend.EvaluateObjectPutPreconditions(etag, matchValue(c.IfMatch, etag), c.IfNoneMatch, current != nil)
}

// matchValue returns an If-Match header without quotes, with "*" replaced by the current ETag.
func matchValue(header *string, etag string) *string {
	if header == nil {
		return nil
	}
	if *header != "*" {
		etag = *header
	}
	return aws.String(strings.Trim(etag, `"`))
}

// destination is the key that a request writes.
type destination struct {
	bucket  *keyspace.Bucket
	key     string
	guard   guard
	private bool // see Options
}

// mode returns the mode of a new file, before the umask.
func (d destination) mode() uint32 {
	if d.private {
		return 0o600
	}
	return 0o666
}

// locate walks to the key and applies the guard. It also returns the attributes of the key's
// directory entry, which are zero if there is none.
func (d destination) locate(ctx context.Context) (*keyspace.Path, cfs.Attr, error) {
	path, err := d.bucket.Walk(ctx, d.key)
	if err != nil {
		return nil, cfs.Attr{}, err
	}
	var entry keyspace.Entry
	attr, err := path.Attr(ctx)
	if d.guard == nil {
		d.guard = func(*keyspace.Entry) error { return nil }
	} else if err == nil {
		entry, err = d.bucket.Describe(ctx, d.key, attr)
	}
	switch cfs.KindOf(err) {
	case cfs.KindOK:
		err = d.guard(&entry)
	case cfs.NotFound:
		err = d.guard(nil)
	}
	return path, attr, err
}

// draft is an unnamed file that is to become an object.
type draft struct {
	*vfs.File
	dir    cfs.Ino // from which the file has inherited its group and ACL
	credit credit
	// permissions are those for the last object that the draft was to replace, or nil.
	permissions *vfs.Permissions
}

// createFile returns a draft for sizeBytes of data, or the reason why publish would fail now. The
// file inherits its group and ACL from the deepest directory that exists, as new subdirectories
// will.
func (d destination) createFile(ctx context.Context, sizeBytes uint64) (f *draft, err error) {
	if err := keyspace.CheckNewKey(d.key); err != nil {
		return nil, err
	}
	b, mode := d.bucket, d.mode()
	var path *keyspace.Path
	err = retry(ctx, b, func() (err error) {
		if d.guard != nil {
			path, _, err = d.locate(ctx)
		} else {
			path, err = b.Walk(ctx, d.key)
		}
		if err != nil {
			return err
		}
		f = &draft{dir: path.Dir()}
		if f.File, err = b.FS.CreateTemp(ctx, b.Cred, path.Dir(), mode); errors.Is(err, cfs.QuotaExceeded) {
			if old, missing := path.Attr(ctx); missing == nil {
				f.File, err = b.FS.CreateTemp(replacing(ctx, &old), b.Cred, path.Dir(), mode)
			}
		}
		return vanished(err)
	})
	if err != nil {
		return nil, err
	}
	old, err := path.Attr(ctx)
	if err == nil && old.IsRegular() && b.FS.HasQuota(ctx, old.Ino) {
		err = d.takeOwner(ctx, f, old)
	}
	if err != nil && !keyspace.IsMissing(err) {
		return nil, cmp.Or(err, f.Close(ctx))
	}
	if f.HasQuota(ctx) {
		f.credit = min(creditFor(&old), credit(sizeBytes))
		f.credit.apply(f.File, sizeBytes)
	}
	return f, nil
}

// takeOwner gives a draft the owner and group that it will have once it has replaced old. Otherwise
// its data would be checked against the caller's quotas, and then be charged to others.
func (d destination) takeOwner(ctx context.Context, f *draft, old cfs.Attr) (err error) {
	if f.permissions, err = d.bucket.ReplacementPermissions(ctx, d.key, old, d.private); err != nil {
		return err
	}
	return f.SetOwner(ctx, f.permissions)
}

// publish makes a draft the object with the destination's key.
func (s *Store) publish(ctx context.Context, d destination, f *draft, digest *keyspace.Digest, m keyspace.Metadata) error {
	// Wait for the data first. Then what locate returns is fresh, and new directories are empty only
	// for a moment.
	if err := f.Sync(ctx); err != nil {
		return err
	}
	return runStep(ctx, func(ctx context.Context) error {
		return s.link(ctx, d, f, digest, m, func(path *keyspace.Path, opts vfs.PublishOptions, p *vfs.Permissions) error {
			return f.PublishAs(ctx, d.bucket.Cred, path.Dir(), path.Name, opts, p)
		})
	})
}

// publishFunc gives an object's file its name, in a directory that exists.
type publishFunc func(*keyspace.Path, vfs.PublishOptions, *vfs.Permissions) error

// link checks the destination, creates its directories and calls publish, until that wins the race.
// It does not use f.File.
func (s *Store) link(ctx context.Context, d destination, f *draft, digest *keyspace.Digest, m keyspace.Metadata, publish publishFunc) error {
	release, err := s.publishing.acquire(ctx, d.bucket.Name+"/"+d.key)
	if err != nil {
		return err
	}
	defer release()
	opts := vfs.PublishOptions{Xattrs: m.Xattrs(), Digest: digest.Encode()}
	return retry(ctx, d.bucket, func() error {
		path, old, err := d.locate(ctx)
		if err != nil {
			return err
		}
		if opts.IfTarget, err = d.prepare(ctx, f, path, old); err != nil {
			return vanished(err)
		}
		opts.NoReplace = opts.IfTarget == 0
		if err = path.MakeParents(ctx); err == nil {
			err = publish(path, opts, f.permissions)
		}
		if err != nil {
			s.warn("remove new directories", path.UndoMakeParents(context.WithoutCancel(ctx)))
		}
		return vanished(err)
	})
}

// prepare readies a draft to take the place of old, and returns the inode to replace, or 0.
func (d destination) prepare(ctx context.Context, f *draft, path *keyspace.Path, old cfs.Attr) (cfs.Ino, error) {
	if err := f.credit.confirm(ctx, d.bucket.FS, path.Dir(), &old); err != nil {
		return 0, err
	}
	if old.IsDir() {
		err := path.RemoveEmptyTree(ctx, old.Ino)
		if errors.Is(err, cfs.NotEmpty) {
			err = cfs.E("write object", cfs.IsDir, nil)
		}
		return 0, err
	}
	p, err := d.bucket.ReplacementPermissions(ctx, d.key, old, d.private)
	f.permissions = cmp.Or(p, f.permissions)
	return old.Ino, err
}
