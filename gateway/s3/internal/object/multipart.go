package object

import (
	"cmp"
	"context"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/uploads"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// maxPartBytes is S3's limit on the size of a part.
const maxPartBytes = 5 << 30

// checkMayCreate checks that the caller could create an object with a key now.
func checkMayCreate(ctx context.Context, b *keyspace.Bucket, key string) error {
	return retry(ctx, b, func() error {
		path, err := b.Walk(ctx, key)
		if err != nil {
			return err
		}
		return vanished(b.FS.Access(ctx, b.Cred, path.Dir(), perm.Write|perm.Exec))
	})
}

// checkMayUse checks that the caller has started an upload, or could start one with its key.
func checkMayUse(ctx context.Context, b *keyspace.Bucket, u *uploads.Upload) error {
	if u.UID == b.Cred.UID || b.Cred.UID == 0 {
		return nil
	}
	return checkMayCreate(ctx, b, u.Key)
}

// orNoSuchUpload converts the error of an operation on an upload that has been removed.
func orNoSuchUpload(err error, id string) error {
	if keyspace.IsMissing(err) {
		return s3err.GetNoSuchUploadErr(id)
	}
	return err
}

// openUpload returns an upload that the caller may use.
func (s *Store) openUpload(ctx context.Context, b *keyspace.Bucket, key, id *string) (*uploads.Upload, error) {
	u, err := s.uploads.Open(ctx, b.Attr.Ino, aws.ToString(id))
	if err != nil {
		return nil, orNoSuchUpload(err, aws.ToString(id))
	}
	if u.Key != aws.ToString(key) {
		return nil, s3err.GetNoSuchUploadErr(u.ID)
	}
	if err := checkMayUse(ctx, b, u); err != nil {
		return nil, err
	}
	return u, nil
}

func (s *Store) openBucketAndUpload(ctx context.Context, bucket, key, id *string) (*keyspace.Bucket, *uploads.Upload, error) {
	b, err := s.openBucket(ctx, bucket, nil)
	if err != nil {
		return nil, nil, err
	}
	u, err := s.openUpload(ctx, b, key, id)
	return b, u, err
}

// CreateMultipartUpload starts an upload.
func (s *Store) CreateMultipartUpload(ctx context.Context, in s3response.CreateMultipartUploadInput) (out s3response.InitiateMultipartUploadResult, err error) {
	b, err := s.openBucket(ctx, in.Bucket, nil)
	if err != nil {
		return out, err
	}
	m, err := metadataRequest{
		headers: storedHeaders(in.CacheControl, in.ContentDisposition, in.ContentEncoding, in.ContentLanguage, in.ContentType, in.Expires, in.WebsiteRedirectLocation),
		user:    in.Metadata, tagging: in.Tagging, lockMode: in.ObjectLockMode, legalHold: in.ObjectLockLegalHoldStatus,
	}.parse()
	key := aws.ToString(in.Key)
	if err = cmp.Or(err, keyspace.CheckNewKey(key), checkMayCreate(ctx, b, key)); err != nil {
		return out, err
	}
	if keyspace.IsDirKey(key) {
		return out, s3err.GetAPIError(s3err.ErrDirectoryObjectContainsData)
	}
	record := uploads.Record{Key: key, UID: b.Cred.UID, Algorithm: in.ChecksumAlgorithm, Type: in.ChecksumType, Private: optionsOf(ctx).Private}
	out = s3response.InitiateMultipartUploadResult{Bucket: b.Name, Key: key}
	err = retry(ctx, b, func() (err error) {
		if guard := optionsOf(ctx).Conditions.guard(); guard != nil {
			if _, _, err := (destination{bucket: b, key: key, guard: guard}).locate(ctx); err != nil {
				return err
			}
		}
		out.UploadId, err = s.uploads.Create(ctx, b.Attr.Ino, record, m)
		return vanished(err)
	})
	return out, err
}

// partHasher returns a hasher for a part with a checksum of algorithm a, which may be empty. If the
// upload has no algorithm, the object will get the default checksum, so every part needs it too.
func partHasher(u *uploads.Upload, a checksum.Algorithm) *hasher {
	return newHasher(a, cmp.Or(u.Algorithm, checksum.Default))
}

func partDigest(u *uploads.Upload, h *hasher, a checksum.Algorithm) keyspace.Digest {
	d := h.digest(a)
	if u.Algorithm == "" {
		d.DefaultChecksum = h.sum(checksum.Default).Value
	}
	return d
}

// UploadPart stores a part, which is durable when UploadPart returns.
func (s *Store) UploadPart(ctx context.Context, in *s3.UploadPartInput) (*s3.UploadPartOutput, error) {
	b, u, err := s.openBucketAndUpload(ctx, in.Bucket, in.Key, in.UploadId)
	if err != nil {
		return nil, err
	}
	p := newPayload(in, in.Body, in.ContentLength, in.ChecksumAlgorithm)
	a := p.checksum.Algorithm
	if u.Algorithm != "" && a != u.Algorithm && (a != "" || u.Type == types.ChecksumTypeComposite) {
		return nil, s3err.GetChecksumTypeMismatchErr(u.Algorithm, cmp.Or(a, "null"))
	}
	a = cmp.Or(a, u.Algorithm)
	part, err := s.writePart(ctx, b, u, int(aws.ToInt32(in.PartNumber)), p.sizeBytes, func(f *vfs.File) (keyspace.Digest, error) {
		h := partHasher(u, a)
		err := s.receive(ctx, p, h, f)
		return partDigest(u, h, a), err
	})
	if err != nil {
		return nil, orNoSuchUpload(err, u.ID)
	}
	out := &s3.UploadPartOutput{ETag: &part.Digest.ETag}
	part.Digest.Checksum.SetField(out)
	return out, nil
}

// UploadPartCopy makes a range of an object a part. The data is shared, but it is read once for the
// part's ETag and checksum.
func (s *Store) UploadPartCopy(ctx context.Context, in *s3.UploadPartCopyInput) (out s3response.CopyPartResult, err error) {
	b, u, err := s.openBucketAndUpload(ctx, in.Bucket, in.Key, in.UploadId)
	if err != nil {
		return out, err
	}
	from, key, err := s.openCopySource(ctx, in.CopySource, in.ExpectedSourceBucketOwner)
	if err != nil {
		return out, err
	}
	preconditions := backend.PreConditions{
		IfMatch: in.CopySourceIfMatch, IfNoneMatch: in.CopySourceIfNoneMatch,
		IfModSince: in.CopySourceIfModifiedSince, IfUnmodeSince: in.CopySourceIfUnmodifiedSince,
	}
	err = s.withSource(ctx, from, key, preconditions, func(src *source) error {
		off, n, err := backend.ParseCopySourceRange(src.Size(), aws.ToString(in.CopySourceRange))
		if err != nil {
			return err
		}
		// The library returns one byte too many for a range without an end.
		if n = min(n, src.Size()-off); n > maxPartBytes {
			return s3err.GetCopySourceObjectTooLargeErr(maxPartBytes)
		}
		part, err := s.copyPart(ctx, src, off, n, b, u, int(aws.ToInt32(in.PartNumber)))
		out = s3response.CopyPartResult{ETag: &part.Digest.ETag, LastModified: part.ModTime}
		part.Digest.Checksum.SetField(&out)
		return orNoSuchUpload(err, u.ID)
	})
	return out, err
}

func (s *Store) copyPart(ctx context.Context, src *source, off, n int64, b *keyspace.Bucket, u *uploads.Upload, number int) (uploads.Part, error) {
	return s.writePart(ctx, b, u, number, n, func(f *vfs.File) (keyspace.Digest, error) {
		h := partHasher(u, u.Algorithm)
		err := s.copyData(ctx, src, f, uint64(off), uint64(n))
		if err == nil {
			err = s.hashFile(ctx, f, n, h)
		}
		return partDigest(u, h, u.Algorithm), err
	})
}

// writePart stores a part of sizeBytes, which fill writes.
func (s *Store) writePart(ctx context.Context, b *keyspace.Bucket, u *uploads.Upload, number int, sizeBytes int64, fill func(*vfs.File) (keyspace.Digest, error)) (part uploads.Part, _ error) {
	old, err := u.PartAttr(ctx, number)
	if err != nil && !keyspace.IsMissing(err) {
		return part, err
	}
	f, err := u.CreatePart(replacing(ctx, &old), futureOwner(ctx, b, u.Key))
	if err != nil {
		return part, err
	}
	defer s.closeFile(ctx, f)
	c := min(creditFor(&old), credit(sizeBytes))
	c.apply(f, uint64(sizeBytes))
	digest, err := fill(f)
	if err == nil {
		err = f.Sync(ctx)
	}
	if err == nil && c > 0 {
		old, err = u.PartAttr(ctx, number)
	}
	if err == nil {
		err = c.confirm(ctx, s.cfg.FS, u.Dir(), &old)
	}
	if err != nil {
		return part, err
	}
	err = runStep(ctx, func(ctx context.Context) (err error) {
		// The directory of an upload that ended during the transfer stays until its purge.
		if err := u.CheckExists(ctx); err != nil {
			return err
		}
		part, err = u.PublishPart(ctx, f, number, digest)
		return err
	})
	return part, err
}

// ListParts returns a page of an upload's parts.
func (s *Store) ListParts(ctx context.Context, in *s3.ListPartsInput) (out s3response.ListPartsResult, err error) {
	_, u, err := s.openBucketAndUpload(ctx, in.Bucket, in.Key, in.UploadId)
	if err != nil {
		return out, err
	}
	after, err := parsePartMarker(in.PartNumberMarker)
	if err != nil {
		return out, err
	}
	limit, owner := pageSize(in.MaxParts), s.owner(ctx, u)
	parts, err := u.Parts(ctx, after, limit+1)
	if err != nil {
		return out, orNoSuchUpload(err, u.ID)
	}
	out = s3response.ListPartsResult{
		Bucket: *in.Bucket, Key: u.Key, UploadID: u.ID, Owner: owner, Initiator: s3response.Initiator(owner),
		ChecksumAlgorithm: cmp.Or(u.Algorithm, "null"), ChecksumType: cmp.Or(u.Type, "null"),
		StorageClass:     types.StorageClassStandard,
		PartNumberMarker: after, MaxParts: limit, IsTruncated: limit > 0 && len(parts) > limit,
	}
	for _, p := range parts[:min(limit, len(parts))] {
		part := s3response.Part{PartNumber: p.Number, LastModified: p.ModTime, ETag: p.Digest.ETag, Size: int64(p.Digest.SizeBytes)}
		p.Digest.Checksum.SetField(&part)
		out.Parts, out.NextPartNumberMarker = append(out.Parts, part), p.Number
	}
	return out, nil
}

func (s *Store) owner(ctx context.Context, u *uploads.Upload) s3response.Owner {
	id := s.cfg.Owner(ctx, u.UID)
	return s3response.Owner{ID: id, DisplayName: id}
}

// AbortMultipartUpload ends an upload and deletes its parts.
func (s *Store) AbortMultipartUpload(ctx context.Context, in *s3.AbortMultipartUploadInput) error {
	_, u, err := s.openBucketAndUpload(ctx, in.Bucket, in.Key, in.UploadId)
	if err != nil {
		return err
	}
	if t := in.IfMatchInitiatedTime; t != nil && t.Unix() != u.Initiated.Unix() {
		return s3err.GetAPIError(s3err.ErrPreconditionFailed)
	}
	if err := u.End(ctx); err != nil {
		return err
	}
	s.warn("delete parts", u.Purge(contact.Detach(ctx)))
	return nil
}

// RemoveUploads removes the uploads of a bucket that is being deleted.
func (s *Store) RemoveUploads(ctx context.Context, bucket cfs.Ino) error {
	return s.uploads.RemoveAll(ctx, bucket)
}

// ExpireUploads removes the uploads that have had no new part since before, and returns their
// number.
func (s *Store) ExpireUploads(ctx context.Context, before time.Time) (int, error) {
	return s.uploads.Expire(ctx, before)
}
