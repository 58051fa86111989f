package listing

import (
	"context"
	"net/url"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/vfs"
)

// nullVersion is the version ID of an object in a bucket without versioning.
const nullVersion = "null"

// Lister implements the listing methods of versitygw's Backend.
type Lister struct {
	fs    *vfs.FS
	owner func(ctx context.Context, uid uint32) string
}

// New returns a Lister. owner returns the ID that a response shows for a user.
func New(fs *vfs.FS, owner func(ctx context.Context, uid uint32) string) *Lister {
	return &Lister{fs, owner}
}

// result is a page in the form of a response.
type result struct {
	page
	objects  []s3response.Object
	prefixes []types.CommonPrefix
}

// Escape percent-encodes all bytes but slashes and unreserved characters.
func Escape(key string) string {
	return strings.ReplaceAll(strings.ReplaceAll(url.QueryEscape(key), "+", "%20"), "%2F", "/")
}

// optional returns nil for an empty element, which a response leaves out.
func optional(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

func (l *Lister) list(ctx context.Context, bucket *string, q query, withOwner bool) (r result, _ error) {
	b, err := keyspace.OpenBucket(ctx, l.fs, *bucket)
	if err != nil {
		return r, err
	}
	if r.page, err = readPage(ctx, b, q); keyspace.IsMissing(err) {
		err = b.CheckExists(ctx)
	}
	for _, it := range r.items {
		e := it.object
		if e == nil {
			r.prefixes = append(r.prefixes, types.CommonPrefix{Prefix: new(it.key)})
			continue
		}
		o := s3response.Object{
			Key: new(it.key), ETag: &e.Digest.ETag, Size: new(e.Size()), LastModified: new(e.ModTime()),
			StorageClass: types.ObjectStorageClassStandard,
		}
		if sum := e.Digest.Checksum; sum.Algorithm != "" {
			o.ChecksumAlgorithm, o.ChecksumType = []types.ChecksumAlgorithm{types.ChecksumAlgorithm(sum.Algorithm)}, sum.Type
		}
		if withOwner {
			o.Owner = &types.Owner{ID: new(l.owner(ctx, e.Attr.UID))}
		}
		r.objects = append(r.objects, o)
	}
	return r, err
}

// ListObjects returns a page of a bucket's keys.
func (l *Lister) ListObjects(ctx context.Context, in *s3.ListObjectsInput) (s3response.ListObjectsResult, error) {
	q := query{*in.Prefix, *in.Delimiter, *in.Marker, int(*in.MaxKeys)}
	r, err := l.list(ctx, in.Bucket, q, true)
	return s3response.ListObjectsResult{
		Name: in.Bucket, Prefix: &q.prefix, Delimiter: optional(q.delimiter), MaxKeys: in.MaxKeys,
		Marker: &q.after, NextMarker: optional(r.next()), IsTruncated: &r.truncated,
		Contents: r.objects, CommonPrefixes: r.prefixes,
	}, err
}

// ListObjectsV2 returns a page of a bucket's keys. A continuation token is the escaped last key of
// the previous page, so every gateway accepts it.
func (l *Lister) ListObjectsV2(ctx context.Context, in *s3.ListObjectsV2Input) (s3response.ListObjectsV2Result, error) {
	after, err := url.PathUnescape(*in.ContinuationToken)
	if err != nil {
		return s3response.ListObjectsV2Result{}, keyspace.BadRequest("InvalidArgument", "The continuation token is invalid.")
	}
	q := query{*in.Prefix, *in.Delimiter, max(after, *in.StartAfter), int(*in.MaxKeys)}
	r, err := l.list(ctx, in.Bucket, q, *in.FetchOwner)
	return s3response.ListObjectsV2Result{
		Name: in.Bucket, Prefix: &q.prefix, Delimiter: optional(q.delimiter), MaxKeys: in.MaxKeys,
		StartAfter: optional(*in.StartAfter), ContinuationToken: optional(*in.ContinuationToken),
		NextContinuationToken: optional(Escape(r.next())), IsTruncated: &r.truncated,
		KeyCount: new(int32(len(r.items))), Contents: r.objects, CommonPrefixes: r.prefixes,
	}, err
}

// ListObjectVersions lists each object as its only version, as AWS does for a bucket that has never
// had versioning. Tools use it to empty a bucket.
func (l *Lister) ListObjectVersions(ctx context.Context, in *s3.ListObjectVersionsInput) (s3response.ListVersionsResult, error) {
	q := query{*in.Prefix, *in.Delimiter, *in.KeyMarker, int(*in.MaxKeys)}
	r, err := l.list(ctx, in.Bucket, q, true)
	out := s3response.ListVersionsResult{
		Name: in.Bucket, Prefix: &q.prefix, Delimiter: optional(q.delimiter), MaxKeys: in.MaxKeys,
		KeyMarker: &q.after, VersionIdMarker: in.VersionIdMarker, NextKeyMarker: optional(r.next()),
		IsTruncated: &r.truncated, CommonPrefixes: r.prefixes,
	}
	if r.truncated {
		out.NextVersionIdMarker = new(nullVersion)
	}
	for _, o := range r.objects {
		out.Versions = append(out.Versions, s3response.ObjectVersion{
			Key: o.Key, VersionId: new(nullVersion), IsLatest: new(true), ETag: o.ETag, Size: o.Size, LastModified: o.LastModified,
			ChecksumAlgorithm: o.ChecksumAlgorithm, ChecksumType: o.ChecksumType, Owner: o.Owner,
			StorageClass: types.ObjectVersionStorageClassStandard,
		})
	}
	return out, err
}
