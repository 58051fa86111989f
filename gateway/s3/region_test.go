package s3

import (
	"bytes"
	"fmt"
	"mime/multipart"
	"net/http"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// in returns a view of g whose S3 client signs for a region.
func (g *gateway) in(region string) *gateway {
	view := *g
	view.Client = awss3.New(g.Options(), func(o *awss3.Options) { o.Region = region })
	return &view
}

// postForm uploads an object as a browser does, and returns the response's status.
func (g *gateway) postForm(bucket, key, data string) int {
	post := value(awss3.NewPresignClient(g.Client).PresignPostObject(g.t.Context(), &awss3.PutObjectInput{Bucket: &bucket, Key: &key}))
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for name, v := range post.Values {
		must(g.t, form.WriteField(name, v))
	}
	value(value(form.CreateFormFile("file", "name")).Write([]byte(data)))
	must(g.t, form.Close())
	resp := value(g.http.Post(post.URL, form.FormDataContentType(), &body))
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestAnyRegionIsAccepted(t *testing.T) {
	g, ctx, data := start(t, Config{}), t.Context(), noise(1, 3*maxFormFieldBytes)
	for _, region := range []string{"eu-west-1", "auto"} {
		c, b := g.in(region), "in-"+region
		where := &types.CreateBucketConfiguration{LocationConstraint: types.BucketLocationConstraint(region)}
		value(c.CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: &b, CreateBucketConfiguration: where}))
		// A client that heard of another region would redirect itself.
		if got := *value(c.HeadBucket(ctx, &awss3.HeadBucketInput{Bucket: &b})).BucketRegion; got != region {
			t.Errorf("the bucket is in %s, want %s", got, region)
		}
		if list := value(c.ListBuckets(ctx, &awss3.ListBucketsInput{BucketRegion: &region})); len(list.Buckets) == 0 {
			t.Errorf("%s has no buckets", region)
		}
		c.put(b, "header", data)
		c.send(http.MethodPut, c.presignPut(b, "query").URL, data)
		c.postForm(b, "form", data)
		for _, key := range []string{"header", "query", "form"} {
			if g.get(b, key) != data {
				t.Errorf("%s/%s has other data", b, key)
			}
		}
		forged := strings.Replace(c.presignPut(b, "forged").URL, "%2F"+region+"%2F", "%2Fother%2F", 1)
		if status, _ := c.send(http.MethodPut, forged, ""); status != http.StatusForbidden {
			t.Errorf("a URL with a changed region has status %d", status)
		}
	}
	for i := range maxRouters + 1 {
		value(g.in(fmt.Sprint("region-", i)).ListBuckets(ctx, nil))
	}
}

func TestConfiguredRegionIsRequired(t *testing.T) {
	g := start(t, Config{Region: DefaultRegion})
	b := g.bucket()
	wantCode(t, errOf(g.in("eu-west-1").tryPut(b, "key", "")), "AuthorizationHeaderMalformed")
	if own, other := g.postForm(b, "own", ""), g.in("eu-west-1").postForm(b, "other", ""); own != http.StatusNoContent || other != http.StatusBadRequest {
		t.Errorf("forms for the region and for another have status %d and %d", own, other)
	}
}

func TestLocationConstraintIsOptional(t *testing.T) {
	const region = "eu-west-1"
	for _, configured := range []string{"", region} {
		g := start(t, Config{Region: configured})
		create := func(signed, bucket string, config *types.CreateBucketConfiguration) error {
			return errOf(g.in(signed).CreateBucket(t.Context(), &awss3.CreateBucketInput{Bucket: &bucket, CreateBucketConfiguration: config}))
		}
		must(t, create(region, "plain", nil))
		must(t, create(region, "tagged", &types.CreateBucketConfiguration{Tags: []types.Tag{{Key: new("a"), Value: new("b")}}}))
		wantCode(t, create(region, "elsewhere", &types.CreateBucketConfiguration{LocationConstraint: "eu-west-2"}), "InvalidLocationConstraint")
		if configured != "" {
			wantCode(t, create("eu-west-2", "elsewhere", nil), "AuthorizationHeaderMalformed")
		}
	}
}

func FuzzSignedRegion(f *testing.F) {
	f.Add("AWS4-HMAC-SHA256 Credential=ID/20270101/eu-west-1/s3/aws4_request, Signature=0")
	f.Add("/\r\n/s3/aws4_request")
	f.Fuzz(func(t *testing.T, text string) {
		region := signedRegion([]byte(text))
		if len(region) > maxRegionBytes || strings.ContainsAny(region, "/\r\n ") || region != DefaultRegion && !strings.Contains(text, region+"/s3/") {
			t.Errorf("signedRegion(%q) = %q", text, region)
		}
	})
}
