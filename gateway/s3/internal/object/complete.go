package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/uploads"
	"github.com/claudefs/claudefs/perm"
)

// errCompleted stops a completion whose upload has already become the key's object.
var errCompleted = errors.New("the upload is already complete")

// CompleteMultipartUpload joins parts into an object by reference and ends the upload.
//
// The object records its upload's ID. As long as it has not been replaced, a repeated or concurrent
// completion through any gateway succeeds without effect.
func (s *Store) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput) (out s3response.CompleteMultipartUploadResult, versionID string, err error) {
	b, err := s.openBucket(ctx, in.Bucket, nil)
	if err != nil {
		return out, "", err
	}
	etag, err := multipartETag(aws.ToString(in.UploadId), in.MultipartUpload.Parts)
	if err != nil {
		return out, "", err
	}
	var digest keyspace.Digest
	u, err := s.openUpload(ctx, b, in.Key, in.UploadId)
	if err == nil {
		defer s.completions.begin()()
		err = retry(ctx, b, func() (err error) {
			if digest, err = s.complete(ctx, b, u, in, etag); err != nil {
				// Parts go missing when the upload ends, and when a client uploads one again.
				return cmp.Or(orNoSuchUpload(u.CheckExists(ctx), u.ID), vanished(err))
			}
			return nil
		})
	}
	if err != nil {
		// Whatever failed, the cause may be that another request has completed the upload.
		e, lookupErr := b.Lookup(ctx, aws.ToString(in.Key))
		switch id := aws.ToString(in.UploadId); {
		case lookupErr == nil && id != "" && e.Digest.UploadID == id && e.Digest.ETag == etag:
			digest = e.Digest
		case errors.Is(err, errCompleted):
			return out, "", s3err.GetNoSuchUploadErr(id)
		default:
			return out, "", err
		}
	}
	if u != nil {
		ctx = contact.Detach(ctx) // Parts that stayed would count against the quota.
		if err := u.End(ctx); err != nil {
			return out, "", err
		}
		s.purge(ctx, u)
	}
	out = s3response.CompleteMultipartUploadResult{Bucket: in.Bucket, Key: in.Key, ETag: &digest.ETag, ChecksumType: &digest.Checksum.Type}
	digest.Checksum.SetField(&out)
	return out, "", nil
}

// purge deletes the parts of an ended upload, in the background unless too many are waiting or the
// client's next request may need their space.
func (s *Store) purge(ctx context.Context, u *uploads.Upload) {
	if s.cfg.FS.HasQuota(ctx, u.Dir()) {
		s.warn("delete parts", u.Purge(ctx))
		return
	}
	select {
	case s.purgeSlots <- struct{}{}:
		s.purges.Go(func() {
			defer func() { <-s.purgeSlots }()
			if err := u.Purge(s.background); s.background.Err() == nil {
				s.warn("delete parts", err)
			}
		})
	default:
		s.warn("delete parts", u.Purge(ctx))
	}
}

// complete publishes the object of an upload.
func (s *Store) complete(ctx context.Context, b *keyspace.Bucket, u *uploads.Upload, in *s3.CompleteMultipartUploadInput, etag string) (digest keyspace.Digest, err error) {
	stored, err := u.Parts(ctx, 0, keyspace.MaxParts)
	if err != nil {
		return digest, err
	}
	parts, err := selectParts(u, stored, in.MultipartUpload.Parts)
	if err != nil {
		return digest, err
	}
	if digest, err = combineDigests(u, parts, in); err != nil {
		return digest, err
	}
	digest.ETag = etag
	m, err := u.Metadata(ctx)
	if err != nil {
		return digest, err
	}
	// An upload ends before its completion is acknowledged. If it still exists after the key has been
	// looked up, this request cannot overwrite a write that follows another completion.
	d := destination{b, u.Key, func(current *keyspace.Entry) error {
		if current != nil && current.Digest.UploadID == u.ID {
			return errCompleted
		}
		return cmp.Or(orNoSuchUpload(u.CheckExists(ctx), u.ID), Conditions{in.IfMatch, in.IfNoneMatch}.check(current))
	}, u.Private}
	if ctx, err = completing(ctx, b, u.Key, len(parts)); err != nil {
		return digest, err
	}
	f, err := d.createFile(ctx, digest.SizeBytes)
	if err != nil {
		return digest, err
	}
	defer func() { s.closeFile(ctx, f.File) }() // exemptCompletion may replace it.
	attr, err := f.Attr(ctx)
	if err == nil {
		err = checkMayComplete(ctx, b, u, &attr)
	}
	if err == nil {
		err = s.exemptCompletion(ctx, b, u, f, &attr, parts)
	}
	if err != nil {
		return digest, err
	}
	if err := u.Concatenate(ctx, f.File, parts); err != nil {
		return digest, err
	}
	return digest, s.publish(ctx, d, f, &digest, m)
}

// checkMayComplete keeps the caller from gaining access to another user's parts by completing them.
// file is the new file, with the mode that it has inherited.
func checkMayComplete(ctx context.Context, b *keyspace.Bucket, u *uploads.Upload, file *cfs.Attr) error {
	if u.UID == b.Cred.UID || b.Cred.UID == 0 {
		return nil
	}
	switch old, err := b.Lookup(ctx, u.Key); {
	case u.Private:
	case err == nil:
		return b.FS.Access(ctx, b.Cred, old.Attr.Ino, perm.Read)
	case cfs.KindOf(err) != cfs.NotFound:
		return err
	case file.Mode&0o044 == 0o044:
		return nil
	}
	return cfs.E("complete upload", cfs.Access, nil)
}

// multipartETag validates the form of a list of parts and returns the ETag of their object.
func multipartETag(uploadID string, parts []types.CompletedPart) (string, error) {
	var last int32
	for _, p := range parts {
		switch {
		case p.PartNumber == nil || p.ETag == nil:
			return "", s3err.GetAPIError(s3err.ErrMalformedXML)
		case *p.PartNumber < 1:
			return "", s3err.GetInvalidArgumentErr(s3err.InvalidArgCompleteMpPartNumber, strconv.Itoa(int(*p.PartNumber)))
		case *p.PartNumber <= last:
			return "", s3err.GetInvalidPartOrderErr(uploadID)
		}
		last = *p.PartNumber
	}
	return backend.ComputeMultipartETagFromPartETags(uploadID, parts)
}

// selectParts returns the stored parts that a request lists.
func selectParts(u *uploads.Upload, stored []uploads.Part, listed []types.CompletedPart) ([]uploads.Part, error) {
	var parts []uploads.Part
	for i := range listed {
		want := &listed[i]
		at, found := slices.BinarySearchFunc(stored, int(*want.PartNumber), func(p uploads.Part, n int) int { return p.Number - n })
		if !found || stored[at].Digest.ETag == "" || !backend.AreEtagsSame(stored[at].Digest.ETag, *want.ETag) {
			return nil, s3err.GetInvalidPartErr(u.ID, *want.PartNumber, *want.ETag)
		}
		part := stored[at]
		if i < len(listed)-1 && part.Digest.SizeBytes < backend.MinPartSize {
			return nil, s3err.GetEntityTooSmallErr(int64(part.Digest.SizeBytes), backend.MinPartSize)
		}
		if err := checkPartChecksum(u, &part, checksum.Fields(want)); err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// checkPartChecksum compares a stored part with the checksums that a request lists for it. Clients
// are tested against the exact wording of S3's errors.
func checkPartChecksum(u *uploads.Upload, part *uploads.Part, sums []checksum.Sum) error {
	switch {
	case len(sums) == 0 && u.Type == types.ChecksumTypeComposite:
		return keyspace.BadRequest("InvalidRequest", "The upload was created using a %s checksum. The complete request must include "+
			"the checksum for each part. It was missing for part %d in the request.", strings.ToLower(string(u.Algorithm)), part.Number)
	case len(sums) == 0:
		return nil
	case len(sums) > 1:
		var list []byte
		for _, sum := range sums {
			list = fmt.Appendf(list, "%s:%s;", sum.Algorithm, sum.Value)
		}
		return s3err.GetInvalidArgumentErr(s3err.InvalidArgChecksumPart, string(list))
	}
	have := part.Digest.Checksum
	if sums[0].Algorithm == checksum.Default && u.Algorithm == "" {
		have = checksum.Sum{Algorithm: checksum.Default, Value: part.Digest.DefaultChecksum}
	}
	switch sum := sums[0]; {
	case !utils.IsValidChecksum(sum.Value, sum.Algorithm):
		return s3err.GetInvalidArgumentErr(s3err.InvalidArgChecksumPart, sum.Value)
	case sum.Algorithm != have.Algorithm:
		return keyspace.BadRequest("BadDigest", "The %s you specified for part %d did not match what we received.",
			strings.ToLower(string(sum.Algorithm)), part.Number)
	case sum.Value != have.Value:
		return s3err.GetInvalidPartErr(u.ID, int32(part.Number), part.Digest.ETag)
	}
	return nil
}

// combineDigests returns the digest of the parts' object, without its ETag, and compares it with
// what the request expects.
func combineDigests(u *uploads.Upload, parts []uploads.Part, in *s3.CompleteMultipartUploadInput) (d keyspace.Digest, err error) {
	if u.Algorithm != "" && in.ChecksumType != "" && in.ChecksumType != u.Type {
		return d, s3err.GetChecksumTypeMismatchOnMpErr(u.Type)
	}
	d.UploadID = u.ID
	sums := make([]checksum.Part, len(parts))
	for i, p := range parts {
		d.Parts, d.SizeBytes = d.Parts.Append(p.Digest.SizeBytes), d.SizeBytes+p.Digest.SizeBytes
		sums[i] = checksum.Part{Value: cmp.Or(p.Digest.DefaultChecksum, p.Digest.Checksum.Value), SizeBytes: p.Digest.SizeBytes}
	}
	if in.MpuObjectSize != nil && *in.MpuObjectSize != int64(d.SizeBytes) {
		return d, s3err.GetIncorrectMpObjectSizeErr(int64(d.SizeBytes), *in.MpuObjectSize)
	}
	d.Checksum, err = checksum.Combine(cmp.Or(u.Algorithm, checksum.Default), u.Type, sums)
	if err != nil || u.Algorithm == "" { // S3 ignores the object's checksum for such an upload.
		return d, err
	}
	withoutCount, _, _ := strings.Cut(d.Checksum.Value, "-")
	for _, want := range checksum.Fields(in) {
		if want.Algorithm != u.Algorithm {
			return d, s3err.GetChecksumTypeMismatchErr(u.Algorithm, want.Algorithm)
		}
		if want.Value != d.Checksum.Value && want.Value != withoutCount {
			return d, s3err.GetChecksumBadDigestErr(u.Algorithm)
		}
	}
	return d, nil
}
