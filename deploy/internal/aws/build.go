package aws

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/cloudinit"
)

// build is a tar archive of the packages. One object makes the upload atomic.
type build struct {
	id      string // the SHA-256 sum of archive
	archive []byte
	files   []string
}

// readBuild archives the packages in a directory. Equal packages give an equal ID.
func readBuild(dir string) (*build, error) {
	op := "read the packages in " + dir
	entries, err := os.ReadDir(dir)
	if err != nil && !os.IsNotExist(err) {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	var b build
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, name := range []string{cloudinit.MainPackage, cloudinit.DevPackage, cloudinit.SambaPackage, cloudinit.QueryPackage} {
		var files []string
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), name+"_") && strings.HasSuffix(e.Name(), "_amd64.deb") {
				files = append(files, e.Name())
			}
		}
		switch {
		case len(files) > 1:
			return nil, cfs.Errorf(op, cfs.Invalid, "there are several versions of %s: keep one of %s", name, strings.Join(files, ", "))
		case len(files) == 0 && (name == cloudinit.QueryPackage || name == cloudinit.SambaPackage):
			continue
		case len(files) == 0:
			return nil, cfs.Errorf(op, cfs.NotFound, `%s_*_amd64.deb is missing: run "make smb package" on Debian 13 for amd64, or set --packages`, name)
		}
		if err := addPackage(w, name, filepath.Join(dir, files[0])); err != nil {
			return nil, cfs.E(op, cfs.KindOf(err), err)
		}
		b.files = append(b.files, files[0])
	}
	if err := w.Close(); err != nil {
		return nil, cfs.E(op, cfs.IO, err)
	}
	sum := sha256.Sum256(archive.Bytes())
	b.id, b.archive = hex.EncodeToString(sum[:]), archive.Bytes()
	return &b, nil
}

func addPackage(w *tar.Writer, name, path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if !bytes.HasPrefix(data, []byte("!<arch>\ndebian-binary")) {
		return cfs.Errorf("", cfs.Invalid, "%s is not a Debian package", filepath.Base(path))
	}
	if err := w.WriteHeader(&tar.Header{Name: name + ".deb", Mode: 0o644, Size: int64(len(data))}); err != nil {
		return err
	}
	return errorOf(w.Write(data))
}

// bucketName returns a name that no other cluster has, in any account or region. A bucket gets its
// tag in a second request, so Remove finds it by this name.
func (p *Provider) bucketName(account string) string {
	sum := sha256.Sum256([]byte(account + "/" + p.cfg.Region + "/" + p.cfg.Name))
	return p.resourceName(fmt.Sprintf("%x", sum[:8]))
}

// ensureBucket creates the private bucket. Every later request names the expected owner, in case
// another account has taken the name.
func (p *Provider) ensureBucket(ctx context.Context, account string) error {
	bucket := p.bucketName(account)
	create := &s3.CreateBucketInput{Bucket: &bucket}
	if p.cfg.Region != "us-east-1" { // S3 rejects this region as a constraint.
		create.CreateBucketConfiguration = &types.CreateBucketConfiguration{LocationConstraint: types.BucketLocationConstraint(p.cfg.Region)}
	}
	// The deletion of an earlier bucket may still be in progress.
	transient := func(err error) bool { return missing(err) || code(err) == "OperationAborted" }
	return p.repeat(ctx, consistencyWindow, transient, func() error {
		if _, err := p.s3.CreateBucket(ctx, create); ignore(err, "BucketAlreadyOwnedByYou") != nil {
			return err
		}
		yes := aws.Bool(true)
		if _, err := p.s3.PutPublicAccessBlock(ctx, &s3.PutPublicAccessBlockInput{
			Bucket: &bucket, ExpectedBucketOwner: &account,
			PublicAccessBlockConfiguration: &types.PublicAccessBlockConfiguration{BlockPublicAcls: yes, BlockPublicPolicy: yes, IgnorePublicAcls: yes, RestrictPublicBuckets: yes},
		}); err != nil {
			return err
		}
		return errorOf(p.s3.PutBucketTagging(ctx, &s3.PutBucketTaggingInput{
			Bucket: &bucket, ExpectedBucketOwner: &account,
			Tagging: &types.Tagging{TagSet: []types.Tag{{Key: aws.String(clusterTag), Value: &p.cfg.Name}}},
		}))
	})
}

// upload stores a build unless the bucket has it. Earlier builds stay, because an instance may be
// booting with one.
func (p *Provider) upload(ctx context.Context, account string, b *build) error {
	bucket, key := p.bucketName(account), b.id+".tar"
	_, err := p.s3.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &bucket, Key: &key, ExpectedBucketOwner: &account})
	if code(err) != "NotFound" {
		return err
	}
	return p.onceVisible(ctx, func() error {
		return errorOf(p.s3.PutObject(ctx, &s3.PutObjectInput{Bucket: &bucket, Key: &key, ExpectedBucketOwner: &account, Body: bytes.NewReader(b.archive)}))
	})
}

func (p *Provider) removeBucket(ctx context.Context, account string) error {
	bucket := p.bucketName(account)
	return p.delete(ctx, func() error {
		objects, err := collect(ctx, s3.NewListObjectsV2Paginator(p.s3, &s3.ListObjectsV2Input{Bucket: &bucket, ExpectedBucketOwner: &account}),
			func(page *s3.ListObjectsV2Output) []types.Object { return page.Contents })
		if err != nil {
			return err
		}
		for _, o := range objects {
			if _, err := p.s3.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &bucket, Key: o.Key, ExpectedBucketOwner: &account}); err != nil {
				return err
			}
		}
		return errorOf(p.s3.DeleteBucket(ctx, &s3.DeleteBucketInput{Bucket: &bucket, ExpectedBucketOwner: &account}))
	})
}
