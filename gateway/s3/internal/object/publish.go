package object

import (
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
	bucket *keyspace.Bucket
	key    string
	guard  guard
}

// locate walks to the key and applies the guard. If there is a guard, it also returns the inode
// that the key's name had at the time, or 0.
func (d destination) locate(ctx context.Context) (*keyspace.Path, cfs.Ino, error) {
	path, err := d.bucket.Walk(ctx, d.key)
	if err != nil || d.guard == nil {
		return path, 0, err
	}
	var entry keyspace.Entry
	attr, err := path.Attr(ctx)
	if err == nil {
		entry, err = d.bucket.Describe(ctx, d.key, attr)
	}
	switch cfs.KindOf(err) {
	case cfs.KindOK:
		err = d.guard(&entry)
	case cfs.NotFound:
		err = d.guard(nil)
	}
	return path, attr.Ino, err
}

// createFile returns an unnamed file for publish, or the reason why publish would fail now. The
// file inherits its group and ACL from the deepest directory that exists, as new subdirectories
// will.
func (d destination) createFile(ctx context.Context) (f *vfs.File, err error) {
	if err := keyspace.CheckNewKey(d.key); err != nil {
		return nil, err
	}
	err = retry(ctx, d.bucket, func() error {
		path, _, err := d.locate(ctx)
		if err != nil {
			return err
		}
		f, err = d.bucket.FS.CreateTemp(ctx, d.bucket.Cred, path.Dir(), 0o666)
		return vanished(err)
	})
	return f, err
}

// publish makes a file from createFile the object with the destination's key. digest may be nil.
func (s *Store) publish(ctx context.Context, d destination, f *vfs.File, digest *keyspace.Digest, m keyspace.Metadata) (attr cfs.Attr, err error) {
	opts := vfs.PublishOptions{Xattrs: m.Xattrs()}
	if digest != nil {
		opts.Digest = digest.Encode()
	}
	err = retry(ctx, d.bucket, func() error {
		path, err := d.bucket.Walk(ctx, d.key)
		if err == nil && (d.guard != nil || !path.Complete()) {
			// Wait for the data first. Then the guard's result is fresh, and new directories are
			// empty only for a moment.
			if err = f.Sync(ctx); err == nil {
				path, opts.IfTarget, err = d.locate(ctx)
			}
		}
		if err != nil {
			return err
		}
		opts.NoReplace = d.guard != nil && opts.IfTarget == 0
		if err = path.MakeParents(ctx); err == nil {
			attr, err = f.Publish(ctx, d.bucket.Cred, path.Dir(), path.Name, opts)
		}
		if err != nil {
			s.warn("remove new directories", path.UndoMakeParents(context.WithoutCancel(ctx)))
		}
		return vanished(err)
	})
	return attr, err
}

// publishMarker makes a directory the object with the destination's key, creating it if necessary.
func (s *Store) publishMarker(ctx context.Context, d destination, digest keyspace.Digest, m keyspace.Metadata) (attr cfs.Attr, err error) {
	if err := keyspace.CheckNewKey(d.key); err != nil {
		return attr, err
	}
	b := d.bucket
	err = retry(ctx, b, func() error {
		var flags uint32
		if d.guard != nil {
			// All markers have the same ETag, so only their existence can change the guard's result.
			if _, _, err := d.locate(ctx); err != nil {
				return err
			}
			if flags = cfs.XattrReplace; d.guard(nil) == nil {
				flags = cfs.XattrCreate
			}
		}
		path, err := b.WalkInto(ctx, d.key)
		if err != nil {
			return err
		}
		if err = path.MakeParents(ctx); err == nil {
			err = b.FS.SetXattr(ctx, b.Cred, path.Dir(), keyspace.MarkerXattr, []byte(digest.Checksum.Algorithm), flags)
		}
		if err != nil {
			s.warn("remove new directories", path.UndoMakeParents(context.WithoutCancel(ctx)))
			if errors.Is(err, cfs.NoAttr) {
				return cfs.E("replace marker", cfs.Conflict, err)
			}
			return vanished(err)
		}
		if err = keyspace.WriteMetadata(ctx, b.FS, b.Cred, path.Dir(), m); err == nil {
			attr, err = b.FS.GetAttr(ctx, path.Dir())
		}
		return vanished(err)
	})
	return attr, err
}
