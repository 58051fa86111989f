package object

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// maxPage is S3's limit on the entries of one response, and the default.
const maxPage = 1000

// selection is the range of an object that a request reads.
type selection struct {
	off, n       int64
	contentRange *string // nil unless the response is partial
	partsCount   *int32
}

// isCurrent reports whether the ETag or date of an If-Range header is that of an object.
func isCurrent(e *keyspace.Entry, validator string) bool {
	if date, err := http.ParseTime(validator); err == nil {
		return date.Equal(e.ModTime())
	}
	return backend.AreEtagsSame(validator, e.Digest.ETag)
}

func selectRange(ctx context.Context, e *keyspace.Entry, rangeHeader *string, partNumber *int32) (sel selection, err error) {
	if validator := optionsOf(ctx).IfRange; validator != "" && !isCurrent(e, validator) {
		rangeHeader = nil
	}
	partial := true
	switch count := int32(e.Digest.Parts.Count()); {
	case partNumber == nil:
		sel.off, sel.n, partial, err = backend.ParseObjectRange(e.Size(), aws.ToString(rangeHeader))
	case *partNumber < 1 || *partNumber > max(count, 1):
		err = s3err.GetInvalidPartNumberRangeErr(max(count, 1), *partNumber)
	case count == 0:
		sel.n = e.Size()
	default:
		off, n := e.Digest.Parts.Range(int(*partNumber - 1))
		sel = selection{off: int64(off), n: int64(n), partsCount: &count}
	}
	if partial && sel.n > 0 {
		sel.contentRange = new(fmt.Sprintf("bytes %d-%d/%d", sel.off, sel.off+sel.n-1, e.Size()))
	}
	return sel, err
}

// checksumFor returns the checksum to send with a range, which must be the whole object.
func (src *source) checksumFor(sel selection, mode types.ChecksumMode) checksum.Sum {
	if mode != types.ChecksumModeEnabled || sel.n != src.Size() {
		return checksum.Sum{}
	}
	return src.Digest.Checksum
}

func (src *source) header(name string) *string { return backend.GetPtrFromString(src.Headers[name]) }

func (src *source) contentType() *string {
	if src.Attr.IsDir() {
		return new(cmp.Or(src.Headers[contentType], backend.DirContentType))
	}
	return new(cmp.Or(src.Headers[contentType], defaultContentType))
}

func (src *source) tagCount() *int32 {
	if len(src.Tags) == 0 {
		return nil
	}
	return new(int32(len(src.Tags)))
}

// stat is describe with retries, for requests that need no data.
func (s *Store) stat(ctx context.Context, bucket, key, versionID *string, c backend.PreConditions) (src *source, err error) {
	b, err := s.openBucket(ctx, bucket, versionID)
	if err != nil {
		return nil, err
	}
	err = retry(ctx, b, func() (err error) {
		src, err = describe(ctx, b, aws.ToString(key), c)
		return err
	})
	return src, err
}

// HeadObject returns the headers that GetObject would.
func (s *Store) HeadObject(ctx context.Context, in *s3.HeadObjectInput) (*s3.HeadObjectOutput, error) {
	src, err := s.stat(ctx, in.Bucket, in.Key, in.VersionId, backend.PreConditions{
		IfMatch: in.IfMatch, IfNoneMatch: in.IfNoneMatch, IfModSince: in.IfModifiedSince, IfUnmodeSince: in.IfUnmodifiedSince,
	})
	if err != nil {
		return nil, err
	}
	sel, err := selectRange(ctx, &src.Entry, in.Range, in.PartNumber)
	if err != nil {
		return nil, err
	}
	sum := src.checksumFor(sel, in.ChecksumMode)
	out := &s3.HeadObjectOutput{
		AcceptRanges: new("bytes"), ContentLength: &sel.n, ContentRange: sel.contentRange, PartsCount: sel.partsCount,
		ETag: &src.Digest.ETag, ChecksumType: sum.Type, LastModified: new(src.ModTime()), StorageClass: types.StorageClassStandard,
		Metadata: src.User, TagCount: src.tagCount(), ContentType: src.contentType(),
		CacheControl: src.header(cacheControl), ContentDisposition: src.header(contentDisposition),
		ContentEncoding: src.header(contentEncoding), ContentLanguage: src.header(contentLanguage),
		ExpiresString: src.header(expires), WebsiteRedirectLocation: src.header(redirectLocation),
	}
	sum.SetField(out)
	return out, nil
}

// GetObject opens an object, a range or a part. The caller closes the body, and ctx must stay valid
// until then.
func (s *Store) GetObject(ctx context.Context, in *s3.GetObjectInput) (out *s3.GetObjectOutput, err error) {
	b, err := s.openBucket(ctx, in.Bucket, in.VersionId)
	if err != nil {
		return nil, err
	}
	err = retry(ctx, b, func() (err error) {
		out, err = s.get(ctx, b, in)
		return err
	})
	return out, err
}

func (s *Store) get(ctx context.Context, b *keyspace.Bucket, in *s3.GetObjectInput) (*s3.GetObjectOutput, error) {
	src, err := describe(ctx, b, aws.ToString(in.Key), backend.PreConditions{
		IfMatch: in.IfMatch, IfNoneMatch: in.IfNoneMatch, IfModSince: in.IfModifiedSince, IfUnmodeSince: in.IfUnmodifiedSince,
	})
	if err != nil {
		return nil, err
	}
	sel, err := selectRange(ctx, &src.Entry, in.Range, in.PartNumber)
	if err != nil {
		return nil, err
	}
	if err := src.openData(ctx, b); err != nil {
		return nil, err
	}
	data, err := s.newBody(ctx, src, sel.off, sel.n)
	if err != nil {
		return nil, vanished(err)
	}
	sum := src.checksumFor(sel, in.ChecksumMode)
	out := &s3.GetObjectOutput{
		Body:         data,
		AcceptRanges: new("bytes"), ContentLength: &sel.n, ContentRange: sel.contentRange, PartsCount: sel.partsCount,
		ETag: &src.Digest.ETag, ChecksumType: sum.Type, LastModified: new(src.ModTime()), StorageClass: types.StorageClassStandard,
		Metadata: src.User, TagCount: src.tagCount(), ContentType: src.contentType(),
		CacheControl: src.header(cacheControl), ContentDisposition: src.header(contentDisposition),
		ContentEncoding: src.header(contentEncoding), ContentLanguage: src.header(contentLanguage),
		ExpiresString: src.header(expires), WebsiteRedirectLocation: src.header(redirectLocation),
	}
	sum.SetField(out)
	return out, nil
}

// GetObjectAttributes returns an object's ETag, size and checksum, and a page of its part sizes.
func (s *Store) GetObjectAttributes(ctx context.Context, in *s3.GetObjectAttributesInput) (out s3response.GetObjectAttributesResponse, err error) {
	src, err := s.stat(ctx, in.Bucket, in.Key, in.VersionId, backend.PreConditions{})
	if err != nil {
		return out, err
	}
	after, err := parsePartMarker(in.PartNumberMarker)
	if err != nil {
		return out, err
	}
	out = s3response.GetObjectAttributesResponse{
		ETag: backend.TrimEtag(&src.Digest.ETag), ObjectSize: new(src.Size()),
		LastModified: new(src.ModTime()), StorageClass: types.StorageClassStandard,
	}
	if sum := src.Digest.Checksum; sum.Value != "" {
		out.Checksum = &types.Checksum{ChecksumType: sum.Type}
		sum.Value, _, _ = strings.Cut(sum.Value, "-") // This response omits the number of parts.
		sum.SetField(out.Checksum)
	}
	if count := src.Digest.Parts.Count(); count > 0 {
		page := &s3response.ObjectParts{PartNumberMarker: after, MaxParts: pageSize(in.MaxParts), PartsCount: new(int32(count))}
		for i := after; i < count && len(page.Parts) < page.MaxParts; i++ {
			_, size := src.Digest.Parts.Range(i)
			page.Parts = append(page.Parts, types.ObjectPart{PartNumber: new(int32(i + 1)), Size: new(int64(size))})
		}
		page.NextPartNumberMarker = after + len(page.Parts)
		page.IsTruncated = page.NextPartNumberMarker < count
		out.ObjectParts = page
	}
	return out, nil
}

func pageSize(requested *int32) int {
	if requested == nil {
		return maxPage
	}
	return max(0, min(int(*requested), maxPage))
}

func parsePartMarker(marker *string) (int, error) {
	n, err := strconv.ParseUint(cmp.Or(aws.ToString(marker), "0"), 10, 31)
	if err != nil {
		return 0, s3err.GetInvalidArgMaxLimiter("part-number-marker", *marker)
	}
	return int(n), nil
}
