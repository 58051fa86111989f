package object

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/uploads"
	"github.com/claudefs/claudefs/perm"
)

// listedUpload is an upload, or a common prefix if it has no ID.
type listedUpload struct {
	key, id string
	upload  *uploads.Upload
}

func compareListed(a, b listedUpload) int {
	return cmp.Or(strings.Compare(a.key, b.key), strings.Compare(a.id, b.id))
}

// ListMultipartUploads returns a page of a bucket's uploads, ordered by key and then by age. It
// reads all uploads of the bucket, but keeps only one page in memory. It shows the caller's own
// uploads and those that the caller could have started.
func (s *Store) ListMultipartUploads(ctx context.Context, in *s3.ListMultipartUploadsInput) (out s3response.ListMultipartUploadsResult, err error) {
	b, err := s.openBucket(ctx, in.Bucket, nil)
	if err != nil {
		return out, err
	}
	out = s3response.ListMultipartUploadsResult{
		Bucket: b.Name, Prefix: aws.ToString(in.Prefix), Delimiter: aws.ToString(in.Delimiter),
		KeyMarker: aws.ToString(in.KeyMarker), UploadIDMarker: aws.ToString(in.UploadIdMarker), MaxUploads: pageSize(in.MaxUploads),
	}
	if err := b.FS.Access(ctx, b.Cred, b.Attr.Ino, perm.Read); err != nil || out.MaxUploads == 0 {
		return out, err
	}
	page, err := s.scanUploads(ctx, b, &out)
	if err != nil {
		return out, err
	}
	if out.IsTruncated = len(page) > out.MaxUploads; out.IsTruncated {
		page = page[:out.MaxUploads]
		out.NextKeyMarker, out.NextUploadIDMarker = page[len(page)-1].key, page[len(page)-1].id
	}
	for _, item := range page {
		if item.id == "" {
			out.CommonPrefixes = append(out.CommonPrefixes, s3response.CommonPrefix{Prefix: item.key})
			continue
		}
		u, owner := item.upload, s.owner(ctx, item.upload)
		out.Uploads = append(out.Uploads, s3response.Upload{
			Key: u.Key, UploadID: u.ID, Owner: owner, Initiator: s3response.Initiator(owner), Initiated: u.Initiated,
			StorageClass: types.StorageClassStandard, ChecksumAlgorithm: u.Algorithm, ChecksumType: u.Type,
		})
	}
	return out, nil
}

// scanUploads returns the first q.MaxUploads+1 entries that follow q's markers. The upload that the
// markers name may have ended since the previous page.
func (s *Store) scanUploads(ctx context.Context, b *keyspace.Bucket, q *s3response.ListMultipartUploadsResult) (page []listedUpload, err error) {
	marker := listedUpload{key: q.KeyMarker, id: q.UploadIDMarker}
	if marker.key == "" || marker.id == "" {
		marker.id = "\xff" // after all IDs
	} else if !uploads.IsID(marker.id) {
		return nil, s3err.GetInvalidArgumentErr(s3err.InvalidArgUploadIdMarker, marker.id)
	}
	for u, err := range s.uploads.All(ctx, b.Attr.Ino) {
		if err != nil {
			return nil, err
		}
		if u.ID == marker.id && u.Key != marker.key {
			return nil, s3err.GetInvalidArgumentErr(s3err.InvalidArgUploadIdMarker, marker.id)
		}
		item := listedUpload{u.Key, u.ID, u}
		rest, matches := strings.CutPrefix(u.Key, q.Prefix)
		if before, _, found := strings.Cut(rest, q.Delimiter); found && q.Delimiter != "" {
			item = listedUpload{key: q.Prefix + before + q.Delimiter}
		}
		at, found := slices.BinarySearchFunc(page, item, compareListed)
		if !matches || found || at > q.MaxUploads || compareListed(item, marker) <= 0 {
			continue
		}
		if err := checkMayUse(ctx, b, u); errors.Is(err, cfs.Access) || errors.Is(err, cfs.NotDir) {
			continue
		} else if err != nil {
			return nil, err
		}
		page = slices.Insert(page, at, item)
		page = page[:min(len(page), q.MaxUploads+1)]
	}
	return page, nil
}
