package object

import (
	"context"
	"errors"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/perm"
)

// CheckPublic returns an error if file modes would keep anonymous callers from reading the object
// that the caller is about to write. It uses only the bucket and the key of in.
func (s *Store) CheckPublic(ctx context.Context, in *s3.PutObjectInput) error {
	b, err := s.openBucket(ctx, in.Bucket, nil)
	if err != nil {
		return err
	}
	err = retry(ctx, b, func() error { return vanished(checkWouldRead(ctx, b.Anonymous(), *in.Key, b.Cred.Umask)) })
	if errors.Is(err, cfs.Access) {
		return notImplemented("An ACL cannot open a file or directory that is closed to other users. Use chmod, or another umask.")
	}
	return err
}

// checkWouldRead returns cfs.Access unless b's caller could read an object after another user has
// written it.
func checkWouldRead(ctx context.Context, b *keyspace.Bucket, key string, umask uint32) error {
	if old, err := b.Lookup(ctx, key); err == nil {
		return b.FS.Access(ctx, b.Cred, old.Attr.Ino, perm.Read)
	} else if cfs.KindOf(err) != cfs.NotFound {
		return err
	}
	path, err := b.Walk(ctx, key)
	if err != nil {
		return err
	}
	acl, err := b.DefaultACL(ctx, path.Dir(), 0o777&^umask)
	if err != nil {
		return err
	}
	if !perm.Allowed(b.Cred, &cfs.Attr{Mode: cfs.ModeRegular | acl.Mode()}, acl, perm.Read) {
		return cfs.E("read object", cfs.Access, nil)
	}
	return nil
}
