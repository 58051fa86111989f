package s3

import (
	"bytes"
	"context"
	"path"
	"strings"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/auth"
	vgwbackend "github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/bucket"
	"github.com/claudefs/claudefs/gateway/s3/internal/listing"
	"github.com/claudefs/claudefs/gateway/s3/internal/object"
	"github.com/claudefs/claudefs/vfs"
)

// backend implements versitygw's Backend. Every method goes through call or do. The bucket methods
// are in this file, those for policies in authorize.go, and those for objects in backendobjects.go.
type backend struct {
	// BackendUnsupported answers NotImplemented for versioning, object lock and websites.
	vgwbackend.BackendUnsupported
	buckets *bucket.Store
	lister  *listing.Lister
	objects *object.Store
}

func newBackend(fs *vfs.FS, cfg *Config) *backend {
	// This is the first level after release 0.2.0. Gateways are upgraded before it is raised.
	upgraded := func(ctx context.Context) bool { return cfg.Client.RequireLevel(ctx, cfs.LevelSuspension) == nil }
	buckets := bucket.New(fs, bucket.Config{Owner: ownerID, ModeFromUmask: cfg.BucketsFollowUmask})
	return &backend{
		buckets: buckets, lister: listing.New(fs, ownerID),
		objects: object.New(object.Config{
			FS: fs, Logger: cfg.Logger, Owner: ownerID, BucketOwner: buckets.Owner, Upgraded: upgraded,
			LargeBufferBytes: cfg.Memory() / largeBufferShare,
		}),
	}
}

// asksFor reports whether a request is for a subresource, such as "policy". versitygw also reads
// some of them to serve other requests, which must not depend on the caller's permissions.
func asksFor(ctx context.Context, subresource string) bool {
	return httpOf(ctx).QueryArgs().Has(subresource)
}

func (b *backend) ListBuckets(ctx context.Context, in s3response.ListBucketsInput) (s3response.ListAllMyBucketsResult, error) {
	return call(ctx, in, b.buckets.List)
}

func (b *backend) CreateBucket(ctx context.Context, in *awss3.CreateBucketInput, acl []byte) error {
	if err := checkLocation(httpOf(ctx)); err != nil {
		return err
	}
	adoptQueryHeaders(httpOf(ctx))
	in.ACL = types.BucketCannedACL(httpOf(ctx).Request.Header.Peek(aclHeader))
	return do(ctx, in, func(ctx context.Context, in *awss3.CreateBucketInput) error { return b.buckets.Create(ctx, in, acl) })
}

func (b *backend) HeadBucket(ctx context.Context, in *awss3.HeadBucketInput) (*awss3.HeadBucketOutput, error) {
	if asksFor(ctx, "location") { // Clients ask before an upload, which needs no read permission.
		return &awss3.HeadBucketOutput{}, nil
	}
	return &awss3.HeadBucketOutput{}, do(ctx, *in.Bucket, b.buckets.CheckReadable)
}

func (b *backend) DeleteBucket(ctx context.Context, name string) error {
	return do(ctx, name, func(ctx context.Context, name string) error {
		return b.buckets.Delete(ctx, name, b.objects.RemoveUploads)
	})
}

// leavesBucket reports whether a key would be outside its bucket if its ".." were resolved.
func leavesBucket(key string) bool {
	first, _, _ := strings.Cut(path.Clean(key), "/")
	return first == ".."
}

func (b *backend) GetBucketAcl(ctx context.Context, in *awss3.GetBucketAclInput) ([]byte, error) {
	// versitygw reads the ACL for every request, after it has authenticated the caller.
	rc := httpOf(ctx)
	if leavesBucket(requestOf(rc).objectKey) {
		return nil, s3err.GetAPIError(s3err.ErrBadRequest)
	}
	adoptQueryHeaders(rc)
	adoptFormACL(rc)
	normalizeHeaders(rc)
	if err := b.checkPolicyRequest(rc, *in.Bucket); err != nil {
		return nil, err
	}
	acl, err := b.readACL(rc, *in.Bucket)
	if err != nil {
		return nil, err
	}
	if rc.IsGet() && (asksFor(ctx, "acl") || asksFor(ctx, "cors") || asksFor(ctx, "ownershipControls")) {
		if err := do(ctx, *in.Bucket, b.buckets.CheckReadable); err != nil {
			return nil, err
		}
	}
	return acl, nil
}

func (b *backend) PutBucketAcl(ctx context.Context, name string, acl []byte) error {
	return do(ctx, name, func(ctx context.Context, name string) error { return b.buckets.PutACL(ctx, name, acl) })
}

func (b *backend) getSetting(ctx context.Context, name string, s bucket.Setting, absent s3err.ErrorCode) ([]byte, error) {
	return call(ctx, name, func(ctx context.Context, name string) ([]byte, error) { return b.buckets.Get(ctx, name, s, absent) })
}

func (b *backend) putSetting(ctx context.Context, name string, s bucket.Setting, value []byte) error {
	value = bytes.Clone(value)
	return do(ctx, name, func(ctx context.Context, name string) error { return b.buckets.Put(ctx, name, s, value) })
}

func (b *backend) GetBucketCors(ctx context.Context, name string) ([]byte, error) {
	return b.getSetting(ctx, name, bucket.CORS, s3err.ErrNoSuchCORSConfiguration)
}

func (b *backend) PutBucketCors(ctx context.Context, name string, cors []byte) error {
	return b.putSetting(ctx, name, bucket.CORS, cors)
}

func (b *backend) DeleteBucketCors(ctx context.Context, name string) error {
	return b.putSetting(ctx, name, bucket.CORS, nil)
}

func (b *backend) GetBucketTagging(ctx context.Context, name string) (map[string]string, error) {
	return call(ctx, name, b.buckets.Tags)
}

func (b *backend) PutBucketTagging(ctx context.Context, name string, tags map[string]string) error {
	return do(ctx, name, func(ctx context.Context, name string) error { return b.buckets.PutTags(ctx, name, tags) })
}

func (b *backend) DeleteBucketTagging(ctx context.Context, name string) error {
	return b.PutBucketTagging(ctx, name, nil)
}

func (b *backend) GetBucketOwnershipControls(ctx context.Context, name string) (types.ObjectOwnership, error) {
	return call(ctx, name, b.buckets.Ownership)
}

func (b *backend) PutBucketOwnershipControls(ctx context.Context, name string, o types.ObjectOwnership) error {
	return do(ctx, name, func(ctx context.Context, name string) error { return b.buckets.PutOwnership(ctx, name, o) })
}

func (b *backend) DeleteBucketOwnershipControls(ctx context.Context, name string) error {
	return b.PutBucketOwnershipControls(ctx, name, "")
}

// GetBucketVersioning returns the empty status of an unversioned bucket.
func (b *backend) GetBucketVersioning(context.Context, string) (s3response.GetBucketVersioningOutput, error) {
	return s3response.GetBucketVersioningOutput{}, nil
}

// GetObjectLockConfiguration is also called for each write, which needs to hear that there is none.
// A write that asks for a lock is refused.
func (b *backend) GetObjectLockConfiguration(ctx context.Context, _ string) ([]byte, error) {
	if asksFor(ctx, "object-lock") || asksForLock(httpOf(ctx)) {
		return nil, s3err.GetAPIError(s3err.ErrNotImplemented)
	}
	return nil, s3err.GetAPIError(s3err.ErrObjectLockConfigurationNotFound)
}

func (b *backend) ListObjects(ctx context.Context, in *awss3.ListObjectsInput) (s3response.ListObjectsResult, error) {
	out, err := list(ctx, b, auth.ListBucketAction, *in.Bucket, in, b.lister.ListObjects)
	if out.NextMarker != nil && *in.Delimiter == "" {
		requestOf(httpOf(ctx)).omittedMarker = *out.NextMarker
	}
	return out, err
}

func (b *backend) ListObjectsV2(ctx context.Context, in *awss3.ListObjectsV2Input) (s3response.ListObjectsV2Result, error) {
	return list(ctx, b, auth.ListBucketAction, *in.Bucket, in, b.lister.ListObjectsV2)
}

func (b *backend) ListObjectVersions(ctx context.Context, in *awss3.ListObjectVersionsInput) (s3response.ListVersionsResult, error) {
	return list(ctx, b, auth.ListBucketVersionsAction, *in.Bucket, in, b.lister.ListObjectVersions)
}
