package object

import (
	"context"
	"maps"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// publishMarker makes a directory the object with the destination's key, creating it if necessary.
func (s *Store) publishMarker(ctx context.Context, d destination, digest keyspace.Digest, m keyspace.Metadata) (attr cfs.Attr, err error) {
	if err := keyspace.CheckNewKey(d.key); err != nil {
		return attr, err
	}
	err = runStep(ctx, func(ctx context.Context) (err error) {
		attr, err = s.linkMarker(ctx, d, digest, m)
		return err
	})
	return attr, err
}

// linkMarker is the step of publishMarker.
func (s *Store) linkMarker(ctx context.Context, d destination, digest keyspace.Digest, m keyspace.Metadata) (attr cfs.Attr, err error) {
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
			err = d.mark(ctx, path.Dir(), []byte(digest.Checksum.Algorithm), flags, m)
		}
		if err != nil {
			s.warn("remove new directories", path.UndoMakeParents(context.WithoutCancel(ctx)))
			return vanished(err)
		}
		attr, err = b.FS.GetAttr(ctx, path.Dir())
		return vanished(err)
	})
	return attr, err
}

// mark stores a directory's marker and metadata.
func (d destination) mark(ctx context.Context, dir cfs.Ino, marker []byte, flags uint32, m keyspace.Metadata) error {
	b := d.bucket
	if d.private {
		if err := b.MakePrivate(ctx, dir); err != nil {
			return err
		}
	}
	err := b.FS.SetXattr(ctx, b.Cred, dir, keyspace.MarkerXattr, marker, flags)
	switch cfs.KindOf(err) {
	case cfs.KindOK:
		return keyspace.WriteMetadata(ctx, b.FS, b.Cred, dir, m)
	case cfs.NoAttr:
		return cfs.E("replace marker", cfs.Conflict, err)
	case cfs.Access, cfs.Permission:
		// Clients put a marker for each parent of a key, as "mkdir -p" does. Most add a content type.
		m.Headers = maps.Clone(m.Headers)
		if delete(m.Headers, contentType); d.guard == nil && len(m.Xattrs()) == 0 {
			return nil
		}
	}
	return err
}
