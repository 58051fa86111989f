package s3

import (
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

func TestBucketWithQuota(t *testing.T) {
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	dir := g.server.cfg.Root + "/" + b
	value(g.admin.CreateVolume(ctx, dir, cfs.Quota{Bytes: 1 << 20}, admin.Options{}))
	data := noise(1, 600<<10)
	fits, exceeds := g.startUpload(b, "fits"), g.startUpload(b, "exceeds")
	value(g.CompleteMultipartUpload(ctx, fits.completion(fits.part(g, 1, data))))
	completion := exceeds.completion(exceeds.part(g, 1, data))
	wantCode(t, errOf(g.CompleteMultipartUpload(ctx, completion)), "QuotaExceeded")
	wantCode(t, errOf(g.tryPut(b, "dir/put", data)), "QuotaExceeded")
	g.wantTree(b, "fits")

	value(g.admin.SetQuota(ctx, dir, cfs.Quota{Bytes: 4 << 20}))
	value(g.CompleteMultipartUpload(ctx, completion))
	if g.get(b, "exceeds") != data {
		t.Error("the object differs from its part")
	}

	// Deleting the last key of a volume does not prune the volume.
	value(g.admin.CreateVolume(ctx, dir+"/inner", cfs.Quota{Inodes: 9}, admin.Options{}))
	g.put(b, "inner/key", "x")
	must(t, g.deleteKey(b, "inner/key"))
	must(t, errOf(g.admin.Volume(ctx, dir+"/inner")))
}

func TestSnapshotsAreHidden(t *testing.T) {
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	g.put(b, "key", "old")
	value(g.admin.CreateSnapshot(ctx, g.server.cfg.Root+"/"+b, "s"))
	must(t, errOf(g.posix.Symlink(ctx, cfs.Cred{}, value(g.stat(b)).Ino, "link", ".snapshots/s/key")))
	for _, key := range []string{".snapshots/s/key", "link"} {
		wantCode(t, errOf(g.tryGet(b, key)), "NoSuchKey")
	}
	for _, prefix := range []string{".snapshots", ".snapshots/", ".snapshots/s/"} {
		if n := *value(g.ListObjectsV2(ctx, &awss3.ListObjectsV2Input{Bucket: &b, Prefix: &prefix})).KeyCount; n != 0 {
			t.Errorf("prefix %q lists %d keys", prefix, n)
		}
	}
	for _, key := range []string{".snapshots", ".snapshots/", ".snapshots/s/key", "dir/.snapshots/x"} {
		wantCode(t, errOf(g.tryPut(b, key, "")), "InvalidArgument")
		wantCode(t, errOf(g.CreateMultipartUpload(ctx, &awss3.CreateMultipartUploadInput{Bucket: &b, Key: &key})), "InvalidArgument")
		must(t, g.deleteKey(b, key))
	}
	must(t, errOf(g.stat(b+"/.snapshots/s/key")))
}
