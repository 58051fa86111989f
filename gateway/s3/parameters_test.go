package s3

import (
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// exchange sends a request of the form "[presigned ]METHOD TARGET|HEADER:VALUE|body:TEXT", and
// returns the whole response. TARGET follows the bucket's name, unless it starts with "^".
func (g *gateway) exchange(bucket, request string) string {
	request, presigned := strings.CutPrefix(strings.ReplaceAll(request, "BUCKET", bucket), "presigned ")
	fields, header := strings.Split(request, "|"), map[string]string{}
	for _, field := range fields[1:] {
		name, text, _ := strings.Cut(field, ":")
		header[name] = text
	}
	body := header["body"]
	delete(header, "body")
	method, target, _ := strings.Cut(fields[0], " ")
	req := g.signRaw(method, strings.TrimPrefix(bucket+target, bucket+"^"), header, len(body))
	if presigned {
		req.Header, req.URL.RawQuery = http.Header{}, req.URL.RawQuery+"&X-Amz-Expires=600"
		key := aws.Credentials{AccessKeyID: g.key.ID, SecretAccessKey: g.key.Secret}
		signed, _, err := v4.NewSigner().PresignHTTP(g.t.Context(), key, req, "UNSIGNED-PAYLOAD", "s3", DefaultRegion, time.Now())
		must(g.t, err)
		req.URL = value(url.Parse(signed))
	}
	if body != "" {
		req.Body = io.NopCloser(strings.NewReader(body))
	}
	resp := value(g.http.Do(req))
	defer resp.Body.Close()
	return string(value(httputil.DumpResponse(resp, true)))
}

// TestParametersAreEnforcedOrRefused goes through the headers and query keys of the implemented
// operations. It fails if an update of the SDK adds one.
func TestParametersAreEnforcedOrRefused(t *testing.T) {
	g := start(t, Config{})
	b, other := g.bucket(), g.as(1, 1)
	g.put(b, "dir/a b", "")
	etag, u := g.put(b, "key", "0123456789"), g.startUpload(b, "up load")
	expand := strings.NewReplacer(
		"ETAG", etag, "MTIME", value(g.headObject(b, "key")).LastModified.Format(http.TimeFormat), "PAST", "Mon, 01 Jan 2001 00:00:00 GMT",
		"COPY", "x-amz-copy-source:BUCKET/key", "UPLOAD", "/up%20load?uploadId="+u.id,
		"PARTS", "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"+*u.part(g, 1, "part").ETag+"</ETag></Part></CompleteMultipartUpload>",
	)
	// These fields are the path and the body.
	covered := strings.Fields("Bucket Key Body AccessControlPolicy CORSConfiguration CreateBucketConfiguration Delete MultipartUpload OwnershipControls Policy")
	for line := range strings.Lines(string(value(os.ReadFile("testdata/parameters.txt")))) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		columns, got := strings.Split(line, " => "), ""
		covered = append(covered, strings.Fields(columns[0])...)
		for request := range strings.SplitSeq(expand.Replace(columns[1]), " ; ") {
			if got != "" && !strings.HasPrefix(got, "HTTP/1.1 20") {
				t.Errorf("%s: the first request failed:\n%s", line, got)
			}
			if request, ok := strings.CutPrefix(request, "other "); ok {
				got = other.exchange(b, request)
			} else {
				got = g.exchange(b, request)
			}
		}
		if !regexp.MustCompile("(?s)" + columns[2]).MatchString(got) {
			t.Errorf("%s: got:\n%s", line, got)
		}
	}
	for _, operation := range implemented {
		for field := range reflect.ValueOf(g.Client).MethodByName(operation).Type().In(1).Elem().Fields() {
			if field.IsExported() && !slices.Contains(covered, field.Name) {
				t.Errorf("no line covers %s of %s", field.Name, operation)
			}
		}
	}
	quiet := &types.Delete{Quiet: new(true), Objects: []types.ObjectIdentifier{{Key: new("key")}, {Key: new("a//b")}}}
	if out := value(g.DeleteObjects(t.Context(), &awss3.DeleteObjectsInput{Bucket: &b, Delete: quiet})); len(out.Deleted) != 0 || len(out.Errors) != 1 {
		t.Errorf("a quiet delete reports %d keys and %d errors, want only one error", len(out.Deleted), len(out.Errors))
	}
}
