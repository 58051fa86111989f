package s3

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/versity/versitygw/s3response"
	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

func TestBucketWithQuota(t *testing.T) {
	g := start(t, Config{})
	ctx, b := t.Context(), g.bucket()
	dir := g.server.cfg.Root + "/" + b
	value(g.admin.CreateVolume(ctx, dir, cfs.Quota{Bytes: 1 << 20}, admin.Options{}))
	data := noise(1, 600<<10)
	fits, exceeds := g.startUpload(b, "fits"), g.startUpload(b, "exceeds")
	fits.part(g, 1, data)
	wantCode(t, errOf(exceeds.tryPart(g, 1, data)), "QuotaExceeded")
	wantKeys(t, "keys", listAll(b, listQuery{pageSize: 9, delimiter: "/"}, g))
	for _, name := range g.tree(b) {
		wantCode(t, errOf(g.tryGet(b, name)), "NoSuchKey")
		wantCode(t, errOf(g.tryPut(b, name, "")), "InvalidArgument")
	}
	value(g.CompleteMultipartUpload(ctx, fits.completion(fits.part(g, 1, data))))
	wantCode(t, errOf(g.tryPut(b, "dir/put", data)), "QuotaExceeded")
	must(t, exceeds.abort(g))
	g.wantTree(b, "fits")

	// Only growth counts, also if no inode is left.
	for _, inodes := range []uint64{0, 2} {
		value(g.admin.SetQuota(ctx, dir, cfs.Quota{Bytes: 1 << 20, Inodes: inodes}))
		wantCode(t, errOf(g.tryPut(b, "fits", noise(1, 1<<20+1))), "QuotaExceeded")
		g.put(b, "fits", noise(1, 1<<20))
		g.put(b, "fits", data)
		must(t, g.copyOntoItself(b, "fits", ""))
	}

	value(g.admin.SetQuota(ctx, dir, cfs.Quota{Bytes: 4 << 20}))
	exceeds = g.startUpload(b, "exceeds")
	value(g.CompleteMultipartUpload(ctx, exceeds.completion(exceeds.part(g, 1, data))))
	if g.get(b, "exceeds") != data {
		t.Error("the object differs from its part")
	}

	// Deleting the last key of a volume does not prune the volume.
	value(g.admin.CreateVolume(ctx, dir+"/inner", cfs.Quota{Inodes: 9}, admin.Options{}))
	g.put(b, "inner/key", "x")
	must(t, g.deleteKey(b, "inner/key"))
	must(t, errOf(g.admin.Volume(ctx, dir+"/inner")))
}

func TestWritesThatNeedNoFreeInode(t *testing.T) {
	for _, volume := range []string{"/bucket", ""} {
		g, ctx, b := start(t, Config{}).as(1, 1), t.Context(), "bucket"
		value(g.CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: &b}))
		value(g.admin.CreateVolume(ctx, g.server.cfg.Root+volume, cfs.Quota{Inodes: 12}, admin.Options{}))
		fill := func() {
			var err error
			for i := 0; err == nil; i++ {
				_, err = g.tryPut(b, fmt.Sprint("filler", i), "")
			}
			wantCode(t, err, "QuotaExceeded")
		}
		u := g.startUpload(b, "new/key")
		deep := g.startUpload(b, "a/b/c/d/key")
		deepCompletion := deep.completion(deep.part(g, 1, "first"))
		u.part(g, 1, "first")
		fill()
		value(g.admin.SetQuota(ctx, g.server.cfg.Root+volume, cfs.Quota{Inodes: 2}))
		wantCode(t, errOf(g.CompleteMultipartUpload(ctx, deepCompletion)), "QuotaExceeded")
		g.put(b, "filler0", "replaced")
		wantCode(t, errOf(u.tryPart(g, 2, "")), "QuotaExceeded")
		completion := u.completion(u.part(g, 1, "second"))
		fill()
		must(t, errOf(g.CompleteMultipartUpload(ctx, completion)))
		if got := g.get(b, u.key); got != "second" {
			t.Errorf("the object holds %q", got)
		}
	}
}

func TestUploadIntoNestedVolumeCountsOnce(t *testing.T) {
	g := start(t, Config{}).as(1, 1)
	ctx, b := t.Context(), g.bucket()
	dir := g.server.cfg.Root + "/" + b
	value(g.admin.CreateVolume(ctx, dir, cfs.Quota{Bytes: 1000}, admin.Options{}))
	value(g.admin.CreateVolume(ctx, dir+"/inner", cfs.Quota{Bytes: 500}, admin.Options{}))
	g.chmod(b+"/inner", 1, 50, 0o2755)
	u := g.startUpload(b, "inner/key")
	completion := u.completion(u.part(g, 1, noise(1, 600)))
	wantCode(t, errOf(g.CompleteMultipartUpload(ctx, completion)), "QuotaExceeded")
	value(g.admin.SetQuota(ctx, dir+"/inner", cfs.Quota{Bytes: 600}))
	must(t, errOf(g.CompleteMultipartUpload(ctx, completion)))
	g.wantPermissions(b+"/inner/key", "1:50 644")
}

// The upload bypasses HTTP, so that the other requests run while it is in progress.
func TestReplacedSpaceIsNotUsedTwice(t *testing.T) {
	g := start(t, Config{})
	ctx, b, data := keyspace.WithCred(t.Context(), cfs.Cred{}), g.bucket(), noise(1, 600)
	value(g.admin.CreateVolume(ctx, g.server.cfg.Root+"/"+b, cfs.Quota{Bytes: 1000}, admin.Options{}))
	g.put(b, "key", data)
	body, sender := io.Pipe()
	var upload errgroup.Group
	upload.Go(func() error {
		defer body.Close()
		return errOf(g.server.backend.objects.PutObject(ctx, s3response.PutObjectInput{Bucket: &b, Key: new("key"), Body: body, ContentLength: new(int64(len(data)))}))
	})
	value(io.WriteString(sender, data))
	must(t, g.deleteKey(b, "key"))
	g.put(b, "other", data)
	sender.Close()
	if err := upload.Wait(); !errors.Is(err, cfs.QuotaExceeded) {
		t.Errorf("error = %v, want an exceeded quota", err)
	}
}

func TestUploadsOfVolume(t *testing.T) {
	g := start(t, Config{}).as(1000, 1000)
	ctx, b := t.Context(), g.bucket()
	outside := g.startUpload(b, "outside") // where release 0.2.0 has all uploads
	completion := outside.completion(outside.part(g, 1, noise(1, 2000)))
	value(g.admin.CreateVolume(ctx, g.server.cfg.Root+"/"+b, cfs.Quota{Bytes: 1000}, admin.Options{}))
	g.startUpload(b, "inside").part(g, 1, "x")
	wantCode(t, errOf(g.CompleteMultipartUpload(ctx, completion)), "QuotaExceeded")
	listed := len(value(g.ListMultipartUploads(ctx, &awss3.ListMultipartUploadsInput{Bucket: &b})).Uploads)
	if expired := value(g.server.backend.objects.ExpireUploads(ctx, time.Now())); listed != 2 || expired != 2 {
		t.Errorf("%d uploads listed and %d expired, want 2", listed, expired)
	}
	g.wantTree(b)
	g.startUpload(b, "abandoned").part(g, 1, "x")
	must(t, errOf(g.DeleteBucket(ctx, &awss3.DeleteBucketInput{Bucket: &b})))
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

func TestUploadsObeyOwnerQuotas(t *testing.T) {
	data := noise(1, 600<<10)
	for _, tc := range []struct {
		name, volume string
		kind         cfs.OwnerKind
		setgid       bool
	}{
		{"user", "/bucket", cfs.OwnerUser, false},
		{"user of the whole export", "", cfs.OwnerUser, false},
		{"group", "/bucket", cfs.OwnerGroup, false},
		{"group of the directory", "/bucket", cfs.OwnerGroup, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			g, ctx, b := start(t, Config{}), t.Context(), "bucket"
			limited, other, dir := g.as(7, 7), g.as(8, 8), g.server.cfg.Root+tc.volume
			g.mkdirAll(b + "/dir")
			g.chmod(b+"/dir", 0, 0, 0o777)
			if tc.setgid {
				g.chmod(b+"/dir", 0, 7, 0o2777)
				limited = other
			}
			value(g.admin.CreateVolume(ctx, dir, cfs.Quota{}, admin.Options{}))
			quota := cfs.OwnerQuota{Kind: tc.kind, ID: 7, Quota: cfs.Quota{Bytes: 1 << 20}}
			must(t, g.admin.SetOwnerQuota(ctx, dir, quota, admin.Options{Wait: true}))

			fits, exceeds := limited.startUpload(b, "dir/fits"), limited.startUpload(b, "dir/exceeds")
			part := fits.part(limited, 1, data)
			wantCode(t, errOf(exceeds.tryPart(limited, 1, data)), "QuotaExceeded")
			value(limited.CompleteMultipartUpload(ctx, fits.completion(part)))
			wantCode(t, errOf(exceeds.tryPart(limited, 1, data)), "QuotaExceeded")
			if !tc.setgid {
				part = exceeds.part(other, 1, data)
				wantCode(t, errOf(limited.CompleteMultipartUpload(ctx, exceeds.completion(part))), "QuotaExceeded")
			}
			wantKeys(t, "keys", listAll(b, listQuery{pageSize: 9}, g), "dir/fits")
		})
	}
}

func TestCompletionObeysUserQuotaOfInnerVolume(t *testing.T) {
	g, ctx, b := start(t, Config{}), t.Context(), "bucket"
	user, inner := g.as(7, 7), g.server.cfg.Root+"/bucket/inner"
	g.mkdirAll(b + "/inner")
	g.chmod(b+"/inner", 0, 0, 0o777)
	value(g.admin.CreateVolume(ctx, inner, cfs.Quota{}, admin.Options{}))
	quota := cfs.OwnerQuota{Kind: cfs.OwnerUser, ID: 7, Quota: cfs.Quota{Bytes: 1 << 20}}
	must(t, g.admin.SetOwnerQuota(ctx, inner, quota, admin.Options{Wait: true}))
	for i, want := range []string{"", "QuotaExceeded"} {
		u := user.startUpload(b, fmt.Sprint("inner/", i))
		wantCode(t, errOf(user.CompleteMultipartUpload(ctx, u.completion(u.part(user, 1, noise(1, 600<<10))))), want)
	}
}

// A replacement keeps the old file's owner and group, so their quotas apply, whoever writes it.
func TestOverwriteObeysTheQuotasOfTheOldFile(t *testing.T) {
	for name, quota := range map[string]cfs.OwnerQuota{"user": {Kind: cfs.OwnerUser, ID: 7}, "group": {Kind: cfs.OwnerGroup, ID: 20}} {
		t.Run(name, func(t *testing.T) {
			g, ctx, b := start(t, Config{}), t.Context(), "bucket"
			colleague, dir := g.as(8, 8, 20), g.server.cfg.Root+"/"+b
			g.mkdirAll(b)
			g.chmod(b, 0, 0, 0o777)
			value(g.admin.CreateVolume(ctx, dir, cfs.Quota{}, admin.Options{}))
			quota.Quota.Bytes = 1 << 20
			must(t, g.admin.SetOwnerQuota(ctx, dir, quota, admin.Options{Wait: true}))
			for _, key := range []string{"fits", "exceeds"} {
				g.writeFile(b+"/"+key, "old")
				g.chmod(b+"/"+key, 7, 20, 0o660)
			}
			data := noise(1, 600<<10)
			colleague.put(b, "fits", data)
			colleague.put(b, "fits", data) // Only growth counts.

			wantCode(t, errOf(colleague.tryPut(b, "exceeds", data)), "QuotaExceeded")
			wantCode(t, errOf(colleague.tryPut(b, "exceeds", noise(2, 2<<20))), "QuotaExceeded")
			wantCode(t, errOf(colleague.CopyObject(ctx, &awss3.CopyObjectInput{Bucket: &b, Key: new("exceeds"), CopySource: new(b + "/fits")})), "QuotaExceeded")
			upload := colleague.startUpload(b, "exceeds")
			wantCode(t, errOf(upload.tryPart(colleague, 1, data)), "QuotaExceeded")
			if a := value(g.stat(b + "/fits")); a.UID != 7 || a.GID != 20 || g.get(b, "exceeds") != "old" {
				t.Errorf("the replaced file belongs to %d:%d, or a refused write has taken effect", a.UID, a.GID)
			}
		})
	}
}
