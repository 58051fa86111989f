package s3

import (
	"bytes"
	"maps"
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
		{"customer-key", "X-Amz-Server-Side-Encryption-Customer-Algorithm", false, http.StatusNotImplemented},
		{"acl", "acl", false, http.StatusNotImplemented},
		{"locked", "X-Amz-Object-Lock-Mode", false, http.StatusNotImplemented},
	} {
		status := user.submitForm(b, tc.key, map[string]string{tc.field: "value"}, tc.anonymous)
		if data, _ := g.tryGet(b, tc.key); status != tc.want || (data == "data") != (tc.want == http.StatusNoContent) {
			t.Errorf("%s: status %d and content %q, want status %d", tc.key, status, data, tc.want)
		}
	}
}

func TestPolicyAppliesToFormFields(t *testing.T) {
	g := start(t, Config{})
	b, user := g.bucket(), g.as(1000, 100)
	g.chmod(b, 0, 0, 0o777)
	g.putPolicy(b, `"Effect":"Allow","Action":"s3:Put*","Resource":"ARN/*"`,
		`"Effect":"Deny","Action":"s3:PutObject","Resource":"ARN/*.env"`,
		`"Effect":"Deny","Action":"s3:PutObjectTagging","Resource":"ARN/*.txt"`,
		`"Effect":"Deny","Action":"s3:PutObject","Resource":"ARN/private*","Condition":{"StringNotEquals":{"s3:x-amz-acl":"private"}}`)
	tagged := map[string]string{"tagging": "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"}
	for _, tc := range []struct {
		key    string
		fields map[string]string
		want   int
	}{
		{"a.env", nil, http.StatusForbidden},
		{copyOf("a.env"), nil, http.StatusForbidden},
		{"a.txt", nil, http.StatusNoContent},
		{"a.txt", tagged, http.StatusForbidden},
		{copyOf("a.txt"), tagged, http.StatusForbidden},
		{"tagged", tagged, http.StatusNoContent},
		{"private", nil, http.StatusForbidden},
		{"private", map[string]string{"acl": "private"}, http.StatusNoContent},
		{"held", map[string]string{"x-amz-object-lock-legal-hold": "ON"}, http.StatusNotImplemented},
	} {
		for _, anonymous := range []bool{false, true} {
			if status := user.submitForm(b, tc.key, tc.fields, anonymous); status != tc.want {
				t.Errorf("%s with %v, anonymous %v: status %d, want %d", tc.key, tc.fields, anonymous, status, tc.want)
			}
		}
	}
}

// submitForm uploads "data" with a form that has further fields, and returns the response's status.
func (g *gateway) submitForm(bucket, key string, fields map[string]string, anonymous bool) int {
	post := value(awss3.NewPresignClient(g.Client).PresignPostObject(g.t.Context(), &awss3.PutObjectInput{Bucket: &bucket, Key: &key},
		func(o *awss3.PresignPostOptions) {
			for name, text := range fields {
				o.Conditions = append(o.Conditions, map[string]string{name: text})
			}
		}))
	if anonymous {
		post.Values = map[string]string{"key": key}
	}
	maps.Copy(post.Values, fields)
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for name, text := range post.Values {
		must(g.t, form.WriteField(name, text))
	}
	value(value(form.CreateFormFile("file", "name")).Write([]byte("data")))
	// A field after the file makes the file shorter than versitygw's estimate.
	must(g.t, form.WriteField("submit", "Upload"))
	must(g.t, form.Close())
	resp := value(g.http.Post(post.URL, form.FormDataContentType(), &body))
	defer resp.Body.Close()
	return resp.StatusCode
}
