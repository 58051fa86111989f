package object

import (
	"context"

	"github.com/versity/versitygw/backend"

	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// GetObjectTagging returns an object's tags. It needs permission to read the object.
func (s *Store) GetObjectTagging(ctx context.Context, bucket, key, versionID string) (map[string]string, error) {
	src, err := s.stat(ctx, &bucket, &key, &versionID, backend.PreConditions{})
	if err != nil {
		return nil, err
	}
	return src.Tags, nil
}

// PutObjectTagging replaces an object's tags. It needs permission to write the object.
func (s *Store) PutObjectTagging(ctx context.Context, bucket, key, versionID string, tags map[string]string) error {
	b, err := s.openBucket(ctx, &bucket, &versionID)
	if err != nil {
		return err
	}
	return retry(ctx, b, func() error {
		entry, err := b.Lookup(ctx, key)
		if err != nil {
			return err
		}
		return vanished(keyspace.WritePairs(ctx, b.FS, b.Cred, entry.Attr.Ino, keyspace.TagsXattr, tags))
	})
}

// DeleteObjectTagging removes an object's tags.
func (s *Store) DeleteObjectTagging(ctx context.Context, bucket, key, versionID string) error {
	return s.PutObjectTagging(ctx, bucket, key, versionID, nil)
}
