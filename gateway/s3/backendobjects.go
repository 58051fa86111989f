package s3

import (
	"cmp"
	"context"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/versity/versitygw/auth"
	vgwbackend "github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3response"
)

// StoresDotSegmentKeys makes versitygw pass on keys with "." and "..", which the gateway never
// resolves: keyspace.CheckKey refuses them. Otherwise one would fail a whole DeleteObjects.
func (b *backend) StoresDotSegmentKeys() bool { return true }

// ValidateUploadID lets versitygw report a malformed ID before the request's other faults.
func (b *backend) ValidateUploadID(id string) error { return vgwbackend.ValidateUUIDUploadID(id) }

func (b *backend) PutObject(ctx context.Context, in s3response.PutObjectInput) (s3response.PutObjectOutput, error) {
	rc := httpOf(ctx)
	if err := cmp.Or(checkForm(rc), b.checkObjectACL(rc, *in.Bucket, *in.Key)); err != nil {
		return s3response.PutObjectOutput{}, err
	}
	if rc.IsPut() { // A form's signature does not cover the query.
		addQueryMetadata(rc, in.Metadata)
		if err := adoptDecodedLength(rc, in.ContentLength); err != nil {
			return s3response.PutObjectOutput{}, err
		}
	}
	return callLong(ctx, in, b.objects.PutObject)
}

func (b *backend) HeadObject(ctx context.Context, in *awss3.HeadObjectInput) (*awss3.HeadObjectOutput, error) {
	return call(ctx, in, b.objects.HeadObject)
}

func (b *backend) GetObject(ctx context.Context, in *awss3.GetObjectInput) (*awss3.GetObjectOutput, error) {
	return call(ctx, in, b.objects.GetObject)
}

func (b *backend) GetObjectAttributes(ctx context.Context, in *awss3.GetObjectAttributesInput) (s3response.GetObjectAttributesResponse, error) {
	return call(ctx, in, b.objects.GetObjectAttributes)
}

func (b *backend) DeleteObject(ctx context.Context, in *awss3.DeleteObjectInput) (*awss3.DeleteObjectOutput, error) {
	return call(ctx, in, b.objects.DeleteObject)
}

func (b *backend) DeleteObjects(ctx context.Context, in *awss3.DeleteObjectsInput) (s3response.DeleteResult, error) {
	return invoke(ctx, in, b.objects.DeleteObjects) // It starts all of its steps itself.
}

func (b *backend) CreateMultipartUpload(ctx context.Context, in s3response.CreateMultipartUploadInput) (s3response.InitiateMultipartUploadResult, error) {
	if err := b.checkObjectACL(httpOf(ctx), *in.Bucket, *in.Key); err != nil {
		return s3response.InitiateMultipartUploadResult{}, err
	}
	addQueryMetadata(httpOf(ctx), in.Metadata)
	return call(ctx, in, b.objects.CreateMultipartUpload)
}

func (b *backend) UploadPart(ctx context.Context, in *awss3.UploadPartInput) (*awss3.UploadPartOutput, error) {
	if err := adoptDecodedLength(httpOf(ctx), in.ContentLength); err != nil {
		return nil, err
	}
	return callLong(ctx, in, b.objects.UploadPart)
}

func (b *backend) UploadPartCopy(ctx context.Context, in *awss3.UploadPartCopyInput) (s3response.CopyPartResult, error) {
	if err := b.checkCopySource(httpOf(ctx), *in.CopySource); err != nil {
		return s3response.CopyPartResult{}, err
	}
	return callLong(ctx, in, b.objects.UploadPartCopy)
}

func (b *backend) ListParts(ctx context.Context, in *awss3.ListPartsInput) (s3response.ListPartsResult, error) {
	return call(ctx, in, b.objects.ListParts)
}

func (b *backend) ListMultipartUploads(ctx context.Context, in *awss3.ListMultipartUploadsInput) (s3response.ListMultipartUploadsResult, error) {
	return list(ctx, b, auth.ListBucketMultipartUploadsAction, *in.Bucket, in, b.objects.ListMultipartUploads)
}

func (b *backend) AbortMultipartUpload(ctx context.Context, in *awss3.AbortMultipartUploadInput) error {
	return do(ctx, in, b.objects.AbortMultipartUpload)
}

func (b *backend) CompleteMultipartUpload(ctx context.Context, in *awss3.CompleteMultipartUploadInput) (out s3response.CompleteMultipartUploadResult, version string, _ error) {
	if requestOf(httpOf(ctx)).ifMatchAny {
		in.IfMatch = new("*")
	}
	out, err := callLong(ctx, in, func(ctx context.Context, in *awss3.CompleteMultipartUploadInput) (_ s3response.CompleteMultipartUploadResult, err error) {
		out, version, err = b.objects.CompleteMultipartUpload(ctx, in)
		return out, err
	})
	return out, version, err
}

func (b *backend) CopyObject(ctx context.Context, in s3response.CopyObjectInput) (s3response.CopyObjectOutput, error) {
	rc := httpOf(ctx)
	if err := cmp.Or(b.checkCopySource(rc, *in.CopySource), b.checkObjectACL(rc, *in.Bucket, *in.Key)); err != nil {
		return s3response.CopyObjectOutput{}, err
	}
	if in.Metadata != nil {
		addQueryMetadata(rc, in.Metadata)
	}
	return callLong(ctx, in, b.objects.CopyObject)
}

// tagging holds the arguments of the object tagging methods.
type tagging struct {
	Bucket, Key, Version string
	Tags                 map[string]string
}

func (b *backend) GetObjectTagging(ctx context.Context, bucket, key, version string) (map[string]string, error) {
	return call(ctx, tagging{bucket, key, version, nil}, func(ctx context.Context, in tagging) (map[string]string, error) {
		return b.objects.GetObjectTagging(ctx, in.Bucket, in.Key, in.Version)
	})
}

func (b *backend) PutObjectTagging(ctx context.Context, bucket, key, version string, tags map[string]string) error {
	return do(ctx, tagging{bucket, key, version, tags}, func(ctx context.Context, in tagging) error {
		return b.objects.PutObjectTagging(ctx, in.Bucket, in.Key, in.Version, in.Tags)
	})
}

func (b *backend) DeleteObjectTagging(ctx context.Context, bucket, key, version string) error {
	return b.PutObjectTagging(ctx, bucket, key, version, nil)
}
