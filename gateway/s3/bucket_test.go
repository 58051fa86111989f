package s3

import (
	"fmt"
	"net/http"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claudefs/claudefs/cfs"
)

func (g *gateway) bucketNames() (names []string) {
	for pages := awss3.NewListBucketsPaginator(g.Client, &awss3.ListBucketsInput{MaxBuckets: new(int32(1))}); pages.HasMorePages(); {
		for _, b := range value(pages.NextPage(g.t.Context())).Buckets {
			names = append(names, *b.Name)
		}
	}
	return names
}

func TestBucketsAreDirectories(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	alice, bob := g.as(1000, 100), g.as(1001, 101)
	create := func(g *gateway, name string) error {
		return errOf(g.CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: &name}))
	}
	remove := func(g *gateway, name string) error {
		return errOf(g.DeleteBucket(ctx, &awss3.DeleteBucketInput{Bucket: &name}))
	}
	must(t, create(alice, "photos"))
	if a := value(g.stat("photos")); a.Mode != cfs.ModeDir|0o755 || a.UID != 1000 || a.GID != 100 {
		t.Errorf("the bucket has mode %o and owner %d:%d", a.Mode, a.UID, a.GID)
	}
	wantCode(t, create(alice, "photos"), "BucketAlreadyOwnedByYou")
	wantCode(t, create(bob, "photos"), "BucketAlreadyExists")
	g.mkdirAll("posix")
	g.mkdirAll("Not_A_Bucket")
	g.mkdirAll("secret")
	g.chmod("secret", 0, 0, 0o700)
	g.writeFile("file", "")
	value(g.posix.Symlink(ctx, cfs.Cred{}, g.posix.Root(), "link", "photos"))
	wantCode(t, create(g, "file"), "BucketAlreadyExists")
	wantCode(t, errOf(g.tryPut("link", "key", "")), "NoSuchBucket")
	wantKeys(t, "root", g.bucketNames(), "photos", "posix", "secret")
	wantKeys(t, "bob", bob.bucketNames(), "photos", "posix")
	wantCode(t, errOf(bob.HeadBucket(ctx, &awss3.HeadBucketInput{Bucket: new("secret")})), "Forbidden")
	wantCode(t, errOf(bob.GetBucketAcl(ctx, &awss3.GetBucketAclInput{Bucket: new("secret")})), "AccessDenied")
	wantCode(t, remove(bob, "photos"), "AccessDenied")

	g.mkdirAll("posix/a/empty")
	g.put("posix", "b/marker/", "")
	wantCode(t, remove(g, "posix"), "BucketNotEmpty")
	must(t, errOf(g.stat("posix/a/empty")))
	value(g.DeleteObject(ctx, &awss3.DeleteObjectInput{Bucket: new("posix"), Key: new("b/marker/")}))
	must(t, remove(g, "posix"))
	wantCode(t, remove(g, "posix"), "NoSuchBucket")
}

func policyOf(effect, principal, action, resource string) *string {
	return new(fmt.Sprintf(`{"Statement":[{"Effect":%q,"Principal":%q,"Action":%q,"Resource":"arn:aws:s3:::%s"}]}`, effect, principal, action, resource))
}

func TestPoliciesAndPOSIXPermissions(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	alice, other := g.as(1000, 100), g.another()
	bob, anonymous := other.as(1001, 101, 100), other.with(cfs.AccessKey{})
	b := alice.bucket()
	for key, mode := range map[string]uint32{"public/all": 0o644, "public/group": 0o640, "public/owner": 0o600, "internal": 0o644} {
		alice.put(b, key, "data")
		g.chmod(b+"/"+key, 1000, 100, mode)
	}
	wantReads := func(who *gateway, want ...string) {
		t.Helper()
		var readable []string
		for _, key := range []string{"internal", "public/all", "public/group", "public/owner"} {
			if _, err := who.tryGet(b, key); err == nil {
				readable = append(readable, key)
			} else {
				wantCode(t, err, "AccessDenied")
			}
		}
		wantKeys(t, who.key.UID, readable, want...)
	}
	setPolicy := func(who *gateway, policy *string) error {
		return errOf(who.PutBucketPolicy(ctx, &awss3.PutBucketPolicyInput{Bucket: &b, Policy: policy}))
	}
	wantReads(anonymous)
	wantReads(bob, "internal", "public/all", "public/group")

	// An Allow admits anonymous callers, but overrides no file mode and locks no key out.
	public := new(fmt.Sprintf(`{"Statement":[{"Effect":"Allow","Principal":"*","Action":["s3:GetObject","s3:PutObject"],"Resource":"arn:aws:s3:::%s/public/*"}]}`, b))
	must(t, setPolicy(alice, public))
	wantReads(anonymous, "public/all")
	wantReads(bob, "internal", "public/all", "public/group")
	wantCode(t, errOf(anonymous.tryPut(b, "public/new", "")), "AccessDenied")
	wantCode(t, errOf(bob.tryPut(b, "public/new", "")), "AccessDenied")

	// Write permission on the directory gives no control of the bucket.
	g.chmod(b, 1000, 100, 0o775)
	bob.put(b, "new", "")
	wantCode(t, setPolicy(bob, public), "AccessDenied")
	wantCode(t, errOf(bob.GetBucketPolicy(ctx, &awss3.GetBucketPolicyInput{Bucket: &b})), "AccessDenied")
	wantCode(t, errOf(bob.DeleteBucketCors(ctx, &awss3.DeleteBucketCorsInput{Bucket: &b})), "AccessDenied")

	must(t, setPolicy(alice, policyOf("Deny", bob.key.ID, "s3:GetObject", b+"/public/*")))
	wantReads(anonymous)
	wantReads(bob, "internal")
	wantReads(alice, "internal", "public/all", "public/group", "public/owner")
	wantCode(t, errOf(bob.CopyObject(ctx, &awss3.CopyObjectInput{Bucket: &b, Key: new("copy"), CopySource: new(b + "/public/all")})), "AccessDenied")
	wantCode(t, setPolicy(alice, policyOf("Deny", "NOSUCHKEY", "s3:GetObject", b+"/*")), "MalformedPolicy")

	must(t, setPolicy(alice, policyOf("Deny", "*", "s3:DeleteBucketPolicy", b)))
	wantCode(t, errOf(alice.DeleteBucketPolicy(ctx, &awss3.DeleteBucketPolicyInput{Bucket: &b})), "AccessDenied")
	must(t, errOf(g.DeleteBucketPolicy(ctx, &awss3.DeleteBucketPolicyInput{Bucket: &b})))
}

func TestCORSAndTagsReachOtherGateways(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	b, other := g.bucket(), g.another()
	preflight := func() string {
		req := value(http.NewRequestWithContext(ctx, http.MethodOptions, other.url+"/"+b+"/key", nil))
		req.Header.Set("Origin", "http://localhost")
		req.Header.Set("Access-Control-Request-Method", "PUT")
		resp := value(other.http.Do(req))
		resp.Body.Close()
		return resp.Header.Get("Access-Control-Allow-Origin")
	}
	before := preflight()
	value(g.PutBucketCors(ctx, &awss3.PutBucketCorsInput{Bucket: &b, CORSConfiguration: &types.CORSConfiguration{
		CORSRules: []types.CORSRule{{AllowedOrigins: []string{"http://localhost"}, AllowedMethods: []string{"PUT"}}},
	}}))
	if after := preflight(); before != "" || after != "http://localhost" {
		t.Errorf("allowed origin %q before and %q after", before, after)
	}
	value(g.PutBucketTagging(ctx, &awss3.PutBucketTaggingInput{Bucket: &b, Tagging: &types.Tagging{TagSet: []types.Tag{{Key: new("a b"), Value: new("c=d+")}}}}))
	if tags := value(other.GetBucketTagging(ctx, &awss3.GetBucketTaggingInput{Bucket: &b})).TagSet; len(tags) != 1 || *tags[0].Key != "a b" || *tags[0].Value != "c=d+" {
		t.Errorf("tags = %+v", tags)
	}
}

func TestNotImplemented(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	b := g.bucket()
	for _, err := range []error{
		errOf(g.PutBucketVersioning(ctx, &awss3.PutBucketVersioningInput{Bucket: &b, VersioningConfiguration: &types.VersioningConfiguration{Status: "Enabled"}})),
		errOf(g.CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: new("locked"), ObjectLockEnabledForBucket: new(true)})),
		errOf(g.GetObjectLockConfiguration(ctx, &awss3.GetObjectLockConfigurationInput{Bucket: &b})),
		errOf(g.GetObjectRetention(ctx, &awss3.GetObjectRetentionInput{Bucket: &b, Key: new("key")})),
		errOf(g.GetBucketWebsite(ctx, &awss3.GetBucketWebsiteInput{Bucket: &b})),
		errOf(g.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: new("key"), SSECustomerAlgorithm: new("AES256")})),
		errOf(g.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: new("key"), WriteOffsetBytes: new(int64(1))})),
	} {
		wantCode(t, err, "NotImplemented")
	}
	wantKeys(t, "buckets", g.bucketNames(), b)
	wantKeys(t, "keys", listAll(b, listQuery{pageSize: 1}, g))
}
