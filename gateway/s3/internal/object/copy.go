package object

import (
	"cmp"
	"context"
	"io"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/vfs"
)

// openCopySource parses an x-amz-copy-source header and opens its bucket.
func (s *Store) openCopySource(ctx context.Context, header, expectedOwner *string) (*keyspace.Bucket, string, error) {
	name, key, versionID, err := backend.ParseCopySource(aws.ToString(header))
	if err != nil {
		return nil, "", err
	}
	b, err := s.openBucket(ctx, &name, &versionID)
	if err != nil || aws.ToString(expectedOwner) == "" {
		return b, key, err
	}
	owner, err := s.cfg.BucketOwner(ctx, name)
	if err == nil && owner != *expectedOwner {
		err = s3err.GetAPIError(s3err.ErrAccessDenied)
	}
	return b, key, err
}

// withSource opens the source of a copy and calls use. It starts over if either loses a race.
func (s *Store) withSource(ctx context.Context, b *keyspace.Bucket, key string, c backend.PreConditions, use func(*source) error) error {
	return retry(ctx, b, func() error {
		src, err := describe(ctx, b, key, backend.PreConditions{})
		if err == nil {
			err = backend.EvaluateCopySourcePreconditions(src.Digest.ETag, src.ModTime(), c)
		}
		if err == nil {
			err = src.openData(ctx, b)
		}
		if err != nil {
			return err
		}
		defer s.closeSource(ctx, src)
		return use(src)
	})
}

// copyData copies a range of the source to the empty file dst by reference.
func (s *Store) copyData(ctx context.Context, src *source, dst *vfs.File, off, n uint64) error {
	if n == 0 {
		return nil
	}
	src.file.RecordRead()
	var copied uint64
	err := s.completions.outlast(ctx, func() error {
		more, err := src.file.CopyRange(ctx, dst, off+copied, copied, n-copied)
		copied += more
		return err
	})
	if err != nil {
		return vanished(err)
	}
	if copied < n {
		return errModified()
	}
	return s.checkUnmodified(ctx, src)
}

// fileReader reads a file from its start.
type fileReader struct {
	ctx  context.Context
	file *vfs.File
	off  uint64
}

func (r *fileReader) Read(p []byte) (int, error) {
	n, err := r.file.ReadAt(r.ctx, p, r.off)
	if r.off += uint64(n); err == nil && n < len(p) {
		err = io.EOF
	}
	return n, err
}

// hashFile reads a file for its ETag and checksums.
func (s *Store) hashFile(ctx context.Context, f *vfs.File, sizeBytes int64, h *hasher) error {
	return s.pump(ctx, &fileReader{ctx: ctx, file: f}, sizeBytes, h, func([]byte, uint64) error { return nil })
}

// CopyObject copies an object by reference. It reads the data only if the request asks for a
// checksum that the source does not have.
func (s *Store) CopyObject(ctx context.Context, in s3response.CopyObjectInput) (out s3response.CopyObjectOutput, err error) {
	b, err := s.openBucket(ctx, in.Bucket, nil)
	if err != nil {
		return out, err
	}
	d := destination{b, aws.ToString(in.Key), Conditions{in.IfMatch, in.IfNoneMatch}.guard(), optionsOf(ctx).Private}
	from, key, err := s.openCopySource(ctx, in.CopySource, in.ExpectedSourceBucketOwner)
	if err != nil {
		return out, err
	}
	in.ChecksumAlgorithm = checksum.Algorithm(strings.ToUpper(string(in.ChecksumAlgorithm)))
	preconditions := backend.PreConditions{
		IfMatch: in.CopySourceIfMatch, IfNoneMatch: in.CopySourceIfNoneMatch,
		IfModSince: in.CopySourceIfModifiedSince, IfUnmodeSince: in.CopySourceIfUnmodifiedSince,
	}
	err = s.withSource(ctx, from, key, preconditions, func(src *source) error {
		if from.Name == b.Name && key == d.key && in.MetadataDirective != types.MetadataDirectiveReplace {
			return s3err.GetAPIError(s3err.ErrInvalidCopyDest)
		}
		m, err := copyMetadata(&in, src)
		if err != nil {
			return err
		}
		copyTo := s.copyToFile
		if keyspace.IsDirKey(d.key) {
			copyTo = s.copyToMarker
		}
		e, err := copyTo(ctx, src, d, in.ChecksumAlgorithm, m)
		if err != nil {
			return err
		}
		out.CopyObjectResult = &s3response.CopyObjectResult{
			ETag: &e.Digest.ETag, LastModified: new(e.ModTime()), ChecksumType: e.Digest.Checksum.Type,
		}
		e.Digest.Checksum.SetField(out.CopyObjectResult)
		return nil
	})
	return out, err
}

// copyMetadata returns the metadata of a copy, according to the request's directives.
func copyMetadata(in *s3response.CopyObjectInput, src *source) (keyspace.Metadata, error) {
	r := metadataRequest{
		headers: storedHeaders(in.CacheControl, in.ContentDisposition, in.ContentEncoding, in.ContentLanguage, in.ContentType, in.Expires, nil),
		user:    in.Metadata, lockMode: in.ObjectLockMode, legalHold: in.ObjectLockLegalHoldStatus,
	}
	if in.MetadataDirective != types.MetadataDirectiveReplace {
		r.user = src.User
		for name := range r.headers {
			r.headers[name] = src.header(name)
		}
	}
	r.headers[redirectLocation] = in.WebsiteRedirectLocation // S3 never copies it.
	if in.TaggingDirective == types.TaggingDirectiveReplace {
		r.tagging = in.Tagging
		return r.parse()
	}
	m, err := r.parse()
	m.Tags = src.Tags
	return m, err
}

func (s *Store) copyToFile(ctx context.Context, src *source, d destination, a checksum.Algorithm, m keyspace.Metadata) (e keyspace.Entry, err error) {
	f, err := d.createFile(ctx, uint64(src.Size()))
	if err != nil {
		return e, err
	}
	defer s.closeFile(ctx, f.File)
	if storedBytes(&src.Attr) <= uint64(f.credit) { // The source may have holes.
		f.ExemptFromQuota(0)
	}
	if err := s.copyData(ctx, src, f.File, 0, uint64(src.Size())); err != nil {
		return e, err
	}
	s.closeSource(ctx, src) // If the copy replaces it, that frees its space at once.
	e.Digest = src.Digest   // Even a derived ETag is stored, since the metadata needs a digest.
	e.Digest.UploadID = ""
	if have := src.Digest.Checksum; a != "" && (have.Algorithm != a || have.Type != types.ChecksumTypeFullObject) {
		h := newHasher(a)
		if err := s.hashFile(ctx, f.File, src.Size(), h); err != nil {
			return e, err
		}
		e.Digest = h.digest(a)
	}
	if err = s.publish(ctx, d, f, &e.Digest, m); err == nil {
		e.Attr, err = f.Attr(ctx)
	}
	return e, err
}

func (s *Store) copyToMarker(ctx context.Context, src *source, d destination, a checksum.Algorithm, m keyspace.Metadata) (e keyspace.Entry, err error) {
	if src.Size() != 0 {
		return e, s3err.GetAPIError(s3err.ErrDirectoryObjectContainsData)
	}
	a = cmp.Or(a, src.Digest.Checksum.Algorithm)
	e.Digest = newHasher(a).digest(a)
	e.Attr, err = s.publishMarker(ctx, d, e.Digest, m)
	return e, err
}
