package s3

import (
	"bytes"
	"mime/multipart"
	"net/http"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
)

func TestFormUpload(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	b, user := g.bucket(), g.as(1000, 100)
	g.chmod(b, 0, 0, 0o777)
	must(t, errOf(g.DeleteBucketOwnershipControls(ctx, &awss3.DeleteBucketOwnershipControlsInput{Bucket: &b})))
	must(t, errOf(g.PutBucketAcl(ctx, &awss3.PutBucketAclInput{Bucket: &b, ACL: "public-read-write"})))
	must(t, errOf(g.PutBucketPolicy(ctx, &awss3.PutBucketPolicyInput{Bucket: &b, Policy: policyOf("Deny", "*", "s3:PutObject", b+"/denied*")})))
	for _, tc := range []struct {
		key, field string
		anonymous  bool
		want       int
	}{
		{"signed", "x-amz-meta-a", false, http.StatusNoContent},
		{"anonymous", "x-amz-meta-a", true, http.StatusNoContent},
		{"denied-signed", "x-amz-meta-a", false, http.StatusForbidden},
		{"denied-anonymous", "x-amz-meta-a", true, http.StatusForbidden},
		{"encrypted", "X-Amz-Server-Side-Encryption", false, http.StatusNotImplemented},
		{"acl", "acl", false, http.StatusNotImplemented},
		{"locked", "X-Amz-Object-Lock-Mode", false, http.StatusNotImplemented},
	} {
		post, err := awss3.NewPresignClient(user.Client).PresignPostObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: &tc.key},
			func(o *awss3.PresignPostOptions) { o.Conditions = []any{map[string]string{tc.field: "value"}} })
		must(t, err)
		if tc.anonymous {
			post.Values = map[string]string{"key": tc.key}
		}
		post.Values[tc.field] = "value"
		var body bytes.Buffer
		form := multipart.NewWriter(&body)
		for name, value := range post.Values {
			must(t, form.WriteField(name, value))
		}
		file, err := form.CreateFormFile("file", "name")
		must(t, err)
		must(t, errOf(file.Write([]byte("data"))))
		must(t, form.Close())
		resp, err := g.http.Post(post.URL, form.FormDataContentType(), &body)
		must(t, err)
		resp.Body.Close()
		if data, _ := g.tryGet(b, tc.key); resp.StatusCode != tc.want || (data == "data") != (tc.want == http.StatusNoContent) {
			t.Errorf("%s: status %d and content %q, want status %d", tc.key, resp.StatusCode, data, tc.want)
		}
	}
}
