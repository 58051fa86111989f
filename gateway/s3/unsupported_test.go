package s3

import (
	"context"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/valyala/fasthttp"

	"github.com/claudefs/claudefs/internal/testkit"
)

// implemented lists the SDK's operations that the gateway serves.
var implemented = strings.Fields(`
	AbortMultipartUpload CompleteMultipartUpload CopyObject CreateBucket CreateMultipartUpload
	DeleteBucket DeleteBucketCors DeleteBucketOwnershipControls DeleteBucketPolicy DeleteBucketTagging
	DeleteObject DeleteObjectTagging DeleteObjects GetBucketAcl GetBucketCors GetBucketLocation
	GetBucketOwnershipControls GetBucketPolicy GetBucketPolicyStatus GetBucketTagging
	GetBucketVersioning GetObject GetObjectAttributes GetObjectTagging HeadBucket HeadObject
	ListBuckets ListMultipartUploads ListObjectVersions ListObjects ListObjectsV2 ListParts
	PutBucketAcl PutBucketCors PutBucketOwnershipControls PutBucketPolicy PutBucketTagging PutObject
	PutObjectTagging UploadPart UploadPartCopy`)

// callOperation calls a method of the SDK's client. The input has those of fields that it declares.
func callOperation(ctx context.Context, method reflect.Value, fields map[string]any) error {
	in := reflect.New(method.Type().In(1).Elem())
	for name, v := range fields {
		if f := in.Elem().FieldByName(name); f.IsValid() {
			f.Set(reflect.ValueOf(v))
		}
	}
	skipValidation := awss3.WithAPIOptions(func(stack *middleware.Stack) error {
		_, _ = stack.Initialize.Remove("OperationInputValidation") // Not every operation has one.
		return nil
	})
	results := method.Call([]reflect.Value{reflect.ValueOf(ctx), in, reflect.ValueOf(skipValidation)})
	if out, _ := results[0].Interface().(*awss3.SelectObjectContentOutput); out != nil {
		<-out.GetStream().Events() // The error arrives in the event stream.
		return out.GetStream().Close()
	}
	err, _ := results[1].Interface().(error)
	return err
}

// TestEverySDKOperation checks that each operation either reaches its own handler, or is refused
// without effect. It covers new operations when the SDK is updated.
func TestEverySDKOperation(t *testing.T) {
	g, served := start(t, Config{}), 0
	g.Client = awss3.New(g.Options(), func(o *awss3.Options) {
		o.DisableS3ExpressSessionAuth = new(true)
		o.HTTPClient = smithyhttp.ClientDoFunc(func(r *http.Request) (*http.Response, error) {
			r.URL.Host = g.server.Addr().String() // Some operations add a prefix to the host.
			return g.http.Do(r)
		})
	})
	for m, method := range reflect.ValueOf(g.Client).Methods() {
		if m.Name == "Options" {
			continue
		}
		b := g.bucket()
		_, onObject := method.Type().In(1).Elem().FieldByName("Key")
		if onObject { // Other buckets stay empty, so that a mistaken DeleteBucket would succeed.
			g.put(b, "key", "precious")
		}
		requests := func() float64 {
			testkit.Eventually(t, "all requests are counted", func() bool { return g.server.inFlight.Load() == 0 })
			return g.metric("claudefs_s3_requests_total", strings.Replace(m.Name, "ListBuckets", "ListAllMyBuckets", 1))
		}
		before := requests()
		err := callOperation(t.Context(), method, map[string]any{
			"Bucket": &b, "Key": new("key"), "Id": new("id"), "UploadId": new("id"), "PartNumber": new(int32(1)),
			"CopySource": new(b + "/key"), "AnnotationName": new("name"), "RequestRoute": new("route"),
			// versitygw validates these documents before it asks the backend.
			"VersioningConfiguration": &types.VersioningConfiguration{Status: "Enabled"},
			"WebsiteConfiguration":    &types.WebsiteConfiguration{IndexDocument: &types.IndexDocument{Suffix: new("index")}},
			"ObjectLockConfiguration": &types.ObjectLockConfiguration{ObjectLockEnabled: "Enabled"},
			"LegalHold":               &types.ObjectLockLegalHold{Status: "ON"},
			"Retention":               &types.ObjectLockRetention{Mode: "GOVERNANCE", RetainUntilDate: new(time.Now().Add(time.Hour))},
			"RestoreRequest":          &types.RestoreRequest{},
		})
		if slices.Contains(implemented, m.Name) {
			if served++; codeOf(err) == "NotImplemented" || requests() != before+1 {
				t.Errorf("%s did not reach its handler: %v", m.Name, err)
			}
			continue
		}
		if codeOf(err) != "NotImplemented" {
			t.Errorf("%s returned %v, want NotImplemented", m.Name, err)
		}
		if data, _ := g.tryGet(b, "key"); errOf(g.stat(b)) != nil || onObject && data != "precious" {
			t.Errorf("%s removed the bucket or changed the object", m.Name)
		}
	}
	if served != len(implemented) {
		t.Errorf("the SDK has %d of the %d implemented operations", served, len(implemented))
	}
}

func TestQueryKeys(t *testing.T) {
	g := start(t, Config{})
	b, empty := g.bucket(), g.bucket()
	g.put(b, "key", "precious")
	for want, requests := range map[int][]string{
		http.StatusNotImplemented: {
			"PUT B/key?future", "POST B/key?uploads&future", "DELETE B/key?future=1", "DELETE B/key?Tagging",
			"PUT B/key?policy", "DELETE B/key?cors", "DELETE B/key?acl", "DELETE B/key?partNumber=1",
			"PUT B/key?versionId=1", "DELETE B/key?tagging&uploadId=1", "GET B/key?torrent",
			"PUT B/key?x-amz-copy-source=a/b", "PUT B/key?X-Amz-Write-Offset-Bytes=8",
			"PUT B/key?x-amz-server-side-encryption=AES256",
			"DELETE E?versioning", "DELETE E?id=1", "DELETE E/?uploadId=1", "DELETE E?versionId=1",
		},
		http.StatusOK: {
			"GET B/key?v=2&session=1&part=1", "HEAD B/key?v=2", "GET B?list-type=2&metadata=true", "POST B/new?uploads",
			"PUT B/new?x-id=PutObject&x-user=me", "PUT B/new?Content-Type=a/b&Cache-Control=no-cache",
		},
		http.StatusBadRequest: {"DELETE E//", "DELETE E//?uploadId=1"},
		http.StatusNoContent:  {"DELETE B/new?versionId=null", "DELETE E/?policy"},
	} {
		for _, request := range requests {
			method, path, _ := strings.Cut(request, " ")
			path = map[byte]string{'B': b, 'E': empty}[path[0]] + path[1:]
			if got := g.sendAndHangUp(g.signRaw(method, path, nil, 0), nil); got != want {
				t.Errorf("%s: status %d, want %d", request, got, want)
			}
		}
	}
	if g.get(b, "key") != "precious" || errOf(g.stat(empty)) != nil {
		t.Error("a request changed the object or removed the bucket")
	}
}

// FuzzUnsupported checks that nothing in a URL hides an unknown key, and that both styles of
// addressing a bucket have the same result.
func FuzzUnsupported(f *testing.F) {
	for _, path := range []string{"", "/", "key", "a/..", "%2F", "%"} {
		f.Add(path, "policy")
		f.Add(path, "uploadId=1&x-id=a")
	}
	f.Fuzz(func(t *testing.T, path, query string) {
		check := func(host, prefix, query string) string {
			var req fasthttp.Request
			req.Header.SetMethod(http.MethodDelete)
			req.SetHost(host)
			req.URI().SetPath(prefix + path)
			req.URI().SetQueryString(query)
			return unsupported(&req, "s3.test")
		}
		if a, b := check("s3.test", "/b/", query), check("b.s3.test", "/", query); a != b {
			t.Errorf("path style gives %q, and host style %q", a, b)
		}
		if check("s3.test", "/b/", query+"&future") == "" {
			t.Error("an unknown key was accepted")
		}
	})
}
