package s3

import (
	"cmp"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

func TestDeleteKeepsChangedDirectories(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	g.mkdirAll(b + "/posix")
	for _, dir := range []string{"acl", "group", "mode", "old", "owner", "posix", "unchanged"} {
		g.put(b, dir+"/implicit/key", "")
	}
	g.setXattr(b+"/acl", cfs.XattrACLDefault, perm.ModeACL(0o700).Encode())
	g.chmod(b+"/group", 0, 1, 0o755)
	g.chmod(b+"/mode", 0, 0, 0o700)
	g.chmod(b+"/owner", 1, 0, 0o755)
	value(g.posix.Rename(t.Context(), cfs.Cred{}, g.mkdirAll(b), "old", g.mkdirAll(b), "renamed", vfs.RenameOptions{}))
	for _, key := range listAll(b, listQuery{pageSize: 100}, g) {
		must(t, g.deleteKey(b, key))
	}
	g.wantTree(b, "acl/", "group/", "mode/", "owner/", "posix/", "renamed/", "renamed/implicit/")
}

func TestEmptyTreesGiveWay(t *testing.T) {
	g := start(t, Config{}).as(1, 1)
	ctx, b := t.Context(), g.bucket()
	deleteBucket := func() error { return errOf(g.DeleteBucket(ctx, &awss3.DeleteBucketInput{Bucket: &b})) }
	for _, c := range []struct {
		remove  func() error
		refusal string
	}{
		{func() error { return cmp.Or(errOf(g.tryPut(b, "out", "x")), g.deleteKey(b, "out")) }, "ExistingObjectIsDirectory"},
		{deleteBucket, "BucketNotEmpty"},
	} {
		g.mkdirAll(b + "/out/a")
		g.mkdirAll(b + "/out/b/c")
		g.setXattr(b+"/out/a", "user.DOSATTRIB", []byte("x"))
		g.chmod(b+"/out/a", 0, 0, 0o700)
		g.chmod(b+"/out", 1, 1, 0o755)
		wantCode(t, c.remove(), c.refusal) // The caller may not remove c.
		g.chmod(b+"/out/b", 1, 1, 0o755)
		g.put(b, "out/marker/", "")
		wantCode(t, c.remove(), c.refusal)
		must(t, g.deleteKey(b, "out/marker/"))
		value(g.posix.Symlink(ctx, cfs.Cred{}, g.mkdirAll(b+"/out"), "dangling", "missing"))
		wantCode(t, c.remove(), c.refusal)
		must(t, g.deleteKey(b, "out/dangling"))
		g.wantTree(b+"/out", "a/", "b/", "b/c/")
		must(t, c.remove())
	}
}

func TestMarkerOfAnotherUsersDirectory(t *testing.T) {
	g := start(t, Config{})
	ctx, b, user := t.Context(), g.bucket(), g.as(1, 1)
	dir := g.mkdirAll(b + "/dir")
	for _, mode := range []uint32{0o755, 0o1777} {
		g.chmod(b+"/dir", 0, 0, mode)
		user.put(b, "dir/", "")
		for _, in := range []awss3.PutObjectInput{{Tagging: new("a=b")}, {ACL: "private"}, {IfNoneMatch: new("*")}} {
			in.Bucket, in.Key = &b, new("dir/")
			wantCode(t, errOf(user.PutObject(ctx, &in)), "AccessDenied")
		}
		wantKeys(t, "attributes", value(g.posix.ListXattr(ctx, cfs.Cred{}, dir)))
	}
}
