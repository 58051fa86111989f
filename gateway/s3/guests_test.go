package s3

import (
	"net/http"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// withPrivateBuckets starts a gateway on the same root whose buckets have the default permissions.
func (g *gateway) withPrivateBuckets() *gateway {
	cfg := g.server.cfg
	cfg.BucketsFollowUmask = false
	return start(g.t, cfg)
}

// sharing is a new bucket of user 1, with the keys "public/key" and "secret".
type sharing struct {
	*gateway
	name                 string
	friend, other, guest *gateway // guest is anonymous
}

func newSharing(t *testing.T) sharing {
	owner := start(t, Config{}).withPrivateBuckets().as(1, 1)
	s := sharing{owner, "shared", owner.as(2, 2), owner.as(3, 3), owner.with(cfs.AccessKey{})}
	value(owner.CreateBucket(t.Context(), &awss3.CreateBucketInput{Bucket: &s.name, ObjectOwnership: "ObjectWriter"}))
	owner.put(s.name, "public/key", "x")
	owner.put(s.name, "secret", "x")
	return s
}

// wantReads compares what each caller can read: "k" for public/key, "s" for secret, and "l" for the
// listing. No other user may enter the bucket through a mount.
func (s sharing) wantReads(friend, other, anonymous string) {
	s.t.Helper()
	for g, want := range map[*gateway]string{s.gateway: "ksl", s.friend: friend, s.other: other, s.guest: anonymous} {
		got := ""
		for i, err := range []error{
			errOf(g.tryGet(s.name, "public/key")), errOf(g.tryGet(s.name, "secret")),
			errOf(g.ListObjectsV2(s.t.Context(), &awss3.ListObjectsV2Input{Bucket: &s.name})),
		} {
			if err == nil {
				got += "ksl"[i : i+1]
			} else {
				wantCode(s.t, err, "AccessDenied")
			}
		}
		if got != want {
			s.t.Errorf("user %d reads %q, want %q", g.key.UID, got, want)
		}
	}
	for _, cred := range []cfs.Cred{{UID: 4, GID: 1}, {UID: vfs.Nobody, GID: vfs.Nobody}} {
		if _, err := s.posix.Resolve(s.t.Context(), cred, "/"+s.name+"/secret", vfs.NoFollow); cfs.KindOf(err) != cfs.Access {
			s.t.Errorf("a lookup of user %d returns %v, want a refusal", cred.UID, err)
		}
	}
}

func (s sharing) setACL(acl types.BucketCannedACL) error {
	return errOf(s.PutBucketAcl(s.t.Context(), &awss3.PutBucketAclInput{Bucket: &s.name, ACL: acl}))
}

func (s sharing) allow(principal, resource string) {
	value(s.PutBucketPolicy(s.t.Context(), &awss3.PutBucketPolicyInput{Bucket: &s.name, Policy: policyOf("Allow", principal, "s3:GetObject", s.name+resource)}))
}

func TestNewBucketIsPrivate(t *testing.T) {
	s := newSharing(t)
	s.wantPermissions(s.name, "1:1 700")
	s.wantReads("", "", "")
	wantKeys(t, "another user's buckets", s.other.bucketNames())
	s.putPolicy(s.name, `"Effect":"Deny","Action":"s3:DeleteBucket","Resource":"ARN"`)
	s.wantPermissions(s.name, "1:1 700")

	// The bucket's directory protects a link and its target alike, so their modes stay wide.
	value(s.posix.Symlink(t.Context(), cfs.Cred{}, s.mkdirAll(s.name), "link", "secret"))
	s.put(s.name, "link", "x")
	s.chmod(s.name, 1, 1, 0o755)
	s.other.get(s.name, "secret")
	s.other.get(s.name, "link")

	s.setXattr("", cfs.XattrACLDefault, perm.ModeACL(0o750).Encode())
	s.wantPermissions(s.bucket(), "1:1 750")
}

func TestSharingAdmitsOnlyWhatItNames(t *testing.T) {
	s, ctx := newSharing(t), t.Context()
	s.allow("*", "/public/*")
	s.wantReads("k", "k", "k")
	must(t, errOf(s.PutObject(ctx, &awss3.PutObjectInput{Bucket: &s.name, Key: new("public/new"), ACL: "public-read"})))
	s.allow("uid-2", "/*")
	s.wantReads("ks", "", "")
	must(t, s.setACL("public-read"))
	s.wantReads("ksl", "ksl", "ksl")
	value(s.DeleteBucketPolicy(ctx, &awss3.DeleteBucketPolicyInput{Bucket: &s.name}))
	s.wantReads("ksl", "ksl", "ksl")
	must(t, s.setACL("private"))
	s.wantReads("", "", "")
	value(s.PutBucketAcl(ctx, &awss3.PutBucketAclInput{Bucket: &s.name, GrantRead: &s.friend.key.ID}))
	s.wantReads("ksl", "", "")
	must(t, s.setACL("private"))

	s.allow("*", "/*")
	value(s.DeleteBucketPolicy(ctx, &awss3.DeleteBucketPolicyInput{Bucket: &s.name}))
	s.wantPermissions(s.name, "1:1 700")

	s.name = "public"
	value(s.CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: &s.name, ACL: "public-read", ObjectOwnership: "ObjectWriter"}))
	s.put(s.name, "public/key", "x")
	s.put(s.name, "secret", "x")
	s.wantReads("ksl", "ksl", "ksl")
}

func TestGuestIsRefusedAllOtherRequests(t *testing.T) {
	s := newSharing(t)
	s.allow("*", "/public/*")
	s.chmod(s.name+"/public", 1, 1, 0o777)
	for _, request := range []string{
		"GET ", "HEAD ", "GET ?list-type=2", "GET ?versions", "GET ?uploads", "GET ?acl", "GET ?cors", "GET ?tagging", "GET ?policy",
		"GET ?policyStatus", "GET ?ownershipControls", "DELETE ", "DELETE ?policy", "PUT ?acl|x-amz-acl:public-read",
		"HEAD /secret", "presigned GET /secret", "GET /secret?tagging", "GET /secret?versionId=null",
		"GET /secret?attributes|x-amz-object-attributes:ETag", "PUT /public/new", "POST /public/new?uploads", "DELETE /public/key",
	} {
		if got := s.other.exchange(s.name, request); !strings.HasPrefix(got, "HTTP/1.1 403") {
			t.Errorf("%s: want status %d, got:\n%s", request, http.StatusForbidden, got)
		}
	}
	own := s.other.bucket()
	upload := value(s.other.CreateMultipartUpload(t.Context(), &awss3.CreateMultipartUploadInput{Bucket: &own, Key: new("parts")}))
	for key, want := range map[string]string{"public/key": "", "secret": "AccessDenied"} {
		source := new(s.name + "/" + key)
		wantCode(t, errOf(s.other.CopyObject(t.Context(), &awss3.CopyObjectInput{Bucket: &own, Key: new("copy"), CopySource: source})), want)
		wantCode(t, errOf(s.other.UploadPartCopy(t.Context(), &awss3.UploadPartCopyInput{
			Bucket: &own, Key: upload.Key, UploadId: upload.UploadId, PartNumber: new(int32(1)), CopySource: source,
		})), want)
	}
	must(t, s.setACL("public-read"))
	value(s.other.CopyObject(t.Context(), &awss3.CopyObjectInput{Bucket: &own, Key: new("copy"), CopySource: new(s.name + "/secret")}))
}

func TestSharingKeepsChosenPermissions(t *testing.T) {
	s := newSharing(t)
	s.chmod(s.name, 1, 2, 0o2750)
	s.allow("*", "/public/*")
	s.wantPermissions(s.name, "1:2 2750")
	s.wantReads("ksl", "k", "k")

	s.chmod(s.name, 1, 2, 0o700)
	s.allow("*", "/*")
	wantCode(t, s.setACL("public-read"), "NotImplemented")
	s.wantReads("", "", "")

	// The gateway has not chosen the mode of a directory from a mount.
	s.name = "mounted"
	s.writeFile(s.name+"/public/key", "x")
	s.writeFile(s.name+"/secret", "x")
	s.chmod(s.name, 1, 1, 0o700)
	s.allow("*", "/*")
	s.wantReads("", "", "")
}
