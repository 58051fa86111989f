package s3

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// wantPermissions compares a path's owner, group and mode with a text such as "0:0 644".
func (g *gateway) wantPermissions(name, want string) {
	g.t.Helper()
	a := value(g.stat(name))
	if got := fmt.Sprintf("%d:%d %o", a.UID, a.GID, a.Mode&cfs.ModePerm); got != want {
		g.t.Errorf("%s has %s, want %s", name, got, want)
	}
}

func (g *gateway) setXattr(name, xattr string, data []byte) {
	g.t.Helper()
	must(g.t, g.posix.SetXattr(g.t.Context(), cfs.Cred{}, value(g.stat(name)).Ino, xattr, data, 0))
}

// copyOntoItself changes an object's metadata.
func (g *gateway) copyOntoItself(bucket, key string, acl types.ObjectCannedACL) error {
	return errOf(g.CopyObject(g.t.Context(), &awss3.CopyObjectInput{
		Bucket: &bucket, Key: &key, CopySource: new(bucket + "/" + key), ACL: acl, MetadataDirective: "REPLACE", Metadata: map[string]string{"a": "b"},
	}))
}

func TestReplacementAdmitsNoNewUser(t *testing.T) {
	g := start(t, Config{})
	ctx, b, owner, member, guest := t.Context(), g.bucket(), g.as(1, 1), g.as(2, 2, 50), g.as(3, 3)
	g.chmod(b, 0, 0, 0o777)
	guestReads := perm.UserACL(0o600, guest.key.UID, perm.Read).Encode()
	g.setXattr(b, cfs.XattrACLDefault, guestReads) // A replacement must not inherit it.
	for way, replace := range map[string]func(g *gateway, key string, acl types.ObjectCannedACL) error{
		"put": func(g *gateway, key string, acl types.ObjectCannedACL) error {
			return errOf(g.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: &key, ACL: acl, Body: strings.NewReader("x")}))
		},
		"copy": func(g *gateway, key string, acl types.ObjectCannedACL) error { return g.copyOntoItself(b, key, acl) },
		"multipart": func(g *gateway, key string, acl types.ObjectCannedACL) error {
			u := testUpload{b, key, *value(g.CreateMultipartUpload(ctx, &awss3.CreateMultipartUploadInput{Bucket: &b, Key: &key, ACL: acl})).UploadId}
			return errOf(g.CompleteMultipartUpload(ctx, u.completion(u.part(g, 1, "x"))))
		},
	} {
		for i, c := range []struct {
			caller      *gateway
			mode        uint32
			guestBefore bool
			acl         types.ObjectCannedACL
			want        string
		}{
			{owner, 0o6750, false, "", "1:50 750"},
			{owner, 0o440, true, "", "1:50 440"},
			{g, 0o4700, false, "", "1:50 700"},
			{member, 0o660, false, "", "1:50 660"},
			{member, 0o640, false, "", "2:50 640"},
			{member, 0o040, false, "", "2:50 600"},
			{owner, 0o644, true, "private", "1:50 600"},
			{member, 0o666, false, "private", "1:50 660"}, // The mask of an entry for the caller.
		} {
			key := fmt.Sprint(way, i)
			name := b + "/" + key
			g.put(b, key, "x")
			if !c.guestBefore {
				g.setXattr(name, cfs.XattrACLAccess, perm.ModeACL(0).Encode())
			}
			g.chmod(name, 1, 50, c.mode)
			g.setXattr(name, perm.CapabilityXattr, []byte("x"))
			must(t, replace(c.caller, key, c.acl))
			g.wantPermissions(name, c.want)
			if _, err := guest.tryGet(b, key); (err == nil) != (c.guestBefore && c.acl == "") {
				t.Errorf("%s: another user's read returns %v", key, err)
			}
			if value(c.caller.headObject(b, key)).ChecksumType == "" || slices.Contains(value(g.posix.ListXattr(ctx, cfs.Cred{}, value(g.stat(name)).Ino)), perm.CapabilityXattr) {
				t.Errorf("%s has no digest, or has capabilities", key)
			}
		}
	}

	b = owner.bucket()
	owner.put(b, "closed/file", "x")
	owner.put(b, "file", "x")
	g.chmod(b+"/closed", 1, 1, 0o700)
	g.chmod(b+"/file", 1, 1, 0o640)
	for target, want := range map[string]string{"closed/file": "1:1 600", "file": "1:1 640"} {
		value(g.posix.Symlink(ctx, cfs.Cred{}, g.mkdirAll(b), "link", target))
		must(t, owner.copyOntoItself(b, "link", ""))
		g.wantPermissions(b+"/link", want)
		must(t, owner.deleteKey(b, "link"))
	}
}

func TestPrivateBucketsAndMarkers(t *testing.T) {
	g, ctx := start(t, Config{}).as(1, 1), t.Context()
	b := new("bucket")
	value(g.CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: b, ACL: "private"}))
	g.wantPermissions(*b, "1:1 700")
	g.chmod(*b, 1, 1, 0o755)
	value(g.PutBucketAcl(ctx, &awss3.PutBucketAclInput{Bucket: b, ACL: "private"}))
	g.wantPermissions(*b, "1:1 700")
	value(g.PutObject(ctx, &awss3.PutObjectInput{Bucket: b, Key: new("dir/"), ACL: "private"}))
	g.wantPermissions(*b+"/dir", "1:1 700")
}

func TestPrivateGrantsNoReadPermission(t *testing.T) {
	g := start(t, Config{}).as(2, 2)
	b := g.bucket()
	g.put(b, "key", "")
	g.chmod(b+"/key", 1, 1, 0o622)
	value(g.PutObject(t.Context(), &awss3.PutObjectInput{Bucket: &b, Key: new("key"), ACL: "private"}))
	wantCode(t, errOf(g.tryGet(b, "key")), "AccessDenied")
}

func TestPublicACLIsRefusedIfModesOverrideIt(t *testing.T) {
	g, ctx, b := start(t, Config{}).as(1, 1), t.Context(), "bucket"
	value(g.CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: &b, ACL: "public-read", ObjectOwnership: "ObjectWriter"}))
	for _, key := range []string{"open", "closed", "dir/", "dropbox/"} {
		g.put(b, key, "")
	}
	g.chmod(b+"/closed", 1, 1, 0o640)
	g.chmod(b+"/dir", 1, 1, 0o750)
	g.setXattr(b+"/dropbox", cfs.XattrACLDefault, perm.ModeACL(0o770).Encode())
	for want, keys := range map[string][]string{"": {"open", "new/key"}, "NotImplemented": {"closed", "dir/key", "dropbox/key"}} {
		for _, key := range keys {
			wantCode(t, errOf(g.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: &key, ACL: "public-read"})), want)
		}
	}
	g.with(cfs.AccessKey{}).get(b, "new/key")
	value(g.PutBucketAcl(ctx, &awss3.PutBucketAclInput{Bucket: &b, ACL: "private"}))
	wantCode(t, errOf(g.PutBucketAcl(ctx, &awss3.PutBucketAclInput{Bucket: &b, ACL: "public-read"})), "NotImplemented")
}

func TestCompletionByAnotherUser(t *testing.T) {
	g := start(t, Config{}).as(1, 1)
	ctx, b, other := t.Context(), g.bucket(), g.as(2, 2)
	for _, dir := range []string{b, b + "/dropbox"} {
		g.mkdirAll(dir)
		g.chmod(dir, 1, 1, 0o777)
	}
	g.setXattr(b+"/dropbox", cfs.XattrACLDefault, perm.ModeACL(0o700).Encode())
	g.put(b, "closed", "")
	g.chmod(b+"/closed", 1, 1, 0o600)
	for _, c := range []struct {
		key  string
		acl  types.ObjectCannedACL
		want string
	}{{"key", "", ""}, {"key", "private", "AccessDenied"}, {"closed", "", "AccessDenied"}, {"dropbox/key", "", "AccessDenied"}} {
		u := testUpload{b, c.key, *value(g.CreateMultipartUpload(ctx, &awss3.CreateMultipartUploadInput{Bucket: &b, Key: &c.key, ACL: c.acl})).UploadId}
		wantCode(t, errOf(other.CompleteMultipartUpload(ctx, u.completion(u.part(g, 1, "secret")))), c.want)
	}
}
