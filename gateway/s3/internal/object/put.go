package object

import (
	"cmp"
	"context"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// PutObject stores an object or a directory marker. The object is durable when PutObject returns.
func (s *Store) PutObject(ctx context.Context, in s3response.PutObjectInput) (out s3response.PutObjectOutput, err error) {
	b, err := s.openBucket(ctx, in.Bucket, nil)
	if err != nil {
		return out, err
	}
	m, err := metadataRequest{
		headers: storedHeaders(in.CacheControl, in.ContentDisposition, in.ContentEncoding, in.ContentLanguage, in.ContentType, in.Expires, in.WebsiteRedirectLocation),
		user:    in.Metadata, tagging: in.Tagging, lockMode: in.ObjectLockMode, legalHold: in.ObjectLockLegalHoldStatus,
	}.parse()
	if err != nil {
		return out, err
	}
	d := destination{b, aws.ToString(in.Key), Conditions{in.IfMatch, in.IfNoneMatch}.guard(), optionsOf(ctx).Private}
	put := s.putFile
	if keyspace.IsDirKey(d.key) {
		put = s.putMarker
	}
	digest, err := put(ctx, d, newPayload(&in, in.Body, in.ContentLength, cmp.Or(in.ChecksumAlgorithm, checksum.Default)), m)
	if err != nil {
		return out, err
	}
	out = s3response.PutObjectOutput{ETag: digest.ETag, Size: new(int64(digest.SizeBytes)), ChecksumType: digest.Checksum.Type}
	digest.Checksum.SetField(&out)
	return out, nil
}

func (s *Store) putFile(ctx context.Context, d destination, p payload, m keyspace.Metadata) (keyspace.Digest, error) {
	if p.sizeBytes < largeBufferBytes {
		buf := s.buffers.get(p.sizeBytes)
		if p.sizeBytes < int64(len(*buf)) {
			defer s.buffers.put(buf)
			return s.putSmall(ctx, d, p, m, *buf)
		}
		s.buffers.put(buf) // No large buffer was left.
	}
	f, err := d.createFile(ctx, uint64(p.sizeBytes))
	if err != nil {
		return keyspace.Digest{}, err
	}
	defer s.closeFile(ctx, f.File)
	h := newHasher(p.checksum.Algorithm)
	if err := s.receive(ctx, p, h, f.File); err != nil {
		return keyspace.Digest{}, err
	}
	digest := h.digest(p.checksum.Algorithm)
	return digest, s.publish(ctx, d, f, &digest, m)
}

func (s *Store) putMarker(ctx context.Context, d destination, p payload, m keyspace.Metadata) (keyspace.Digest, error) {
	if p.sizeBytes != 0 {
		return keyspace.Digest{}, s3err.GetAPIError(s3err.ErrDirectoryObjectContainsData)
	}
	h := newHasher(p.checksum.Algorithm)
	if err := s.receive(ctx, p, h, nil); err != nil {
		return keyspace.Digest{}, err
	}
	digest := h.digest(p.checksum.Algorithm)
	_, err := s.publishMarker(ctx, d, digest, m)
	return digest, err
}
