package s3

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// fiber decodes and normalizes every path that it routes, and versitygw hides the path from it.
// These tests fail if a request reaches another key or bucket than the one that it names.

const testDomain = "s3.localhost"

// hostStyle returns a view of g whose S3 client names the bucket in the host.
func (g *gateway) hostStyle() *gateway {
	view := *g
	view.http = &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, g.server.Addr().String())
	}}}
	view.Client = awss3.New(g.Options(), func(o *awss3.Options) {
		o.BaseEndpoint, o.UsePathStyle, o.HTTPClient = new("http://"+testDomain), false, view.http
	})
	return &view
}

func TestKeysWithEscapesAreStoredLiterally(t *testing.T) {
	root := start(t, Config{Domain: testDomain})
	user := root.as(1000, 1000)
	for _, g := range []*gateway{user, user.hostStyle()} {
		bucket := user.bucket()
		// The policy names what the keys would become if they were decoded again or masked.
		user.putPolicy(bucket, `"Effect":"Deny","Action":"s3:*","Resource":["ARN/A","ARN/_41","ARN/a/b","ARN/a","ARN/b","ARN/c","ARN/%42"]`)
		for _, key := range []string{"100%", "%41", "%2541", "a%2fb", "a%2Fb", "%2e/a", "%2e%2e/b", "dir/%2E%2E/c", ".../a", "..a/.b", `dir\..\c`, "a?versionId=null"} {
			if _, err := g.tryPut(bucket, key, key); err != nil {
				t.Errorf("put %q: %v", key, err)
			} else if _, err := g.stat(bucket + "/" + key); err != nil {
				t.Errorf("%q is stored under another name: %v", key, err)
			} else if got := g.get(bucket, key); got != key {
				t.Errorf("get %q: got the content of %q", key, got)
			}
			value(g.CopyObject(t.Context(), &awss3.CopyObjectInput{Bucket: &bucket, Key: new("copy"), CopySource: new(bucket + "/" + url.QueryEscape(key))}))
			if got := g.get(bucket, "copy"); got != key {
				t.Errorf("copy %q: got the content of %q", key, got)
			}
		}
		wantCode(t, errOf(g.tryPut(bucket, "%42", "")), "AccessDenied")
	}
}

func TestPathsAreNotNormalized(t *testing.T) {
	g := start(t, Config{})
	b, other := g.bucket(), g.bucket()
	g.put(b, "dir/key", "precious")
	g.put(other, "key", "precious")
	for _, bucket := range []string{b, other} { // No signature or permission hides a wrong key.
		g.putPolicy(bucket, `"Effect":"Allow","Action":"s3:*","Resource":"ARN/*"`)
	}
	for _, name := range []string{b, b + "/dir", b + "/dir/key", other, other + "/key"} {
		g.chmod(name, 0, 0, 0o777)
	}
	for _, key := range []string{
		"./dir/key", "dir/./key", "dir/../dir/key", "dir/key/.", "dir/key/x/..", "dir//key", "/dir/key",
		".", "..", "../", "dir/..", "dir/./", "../" + other + "/key", "dir/../../" + other + "/key", "../../" + other + "/key",
	} {
		for _, path := range []string{key, strings.NewReplacer(".", "%2E", "/", "%2F").Replace(key)} {
			for _, request := range []string{"GET ", "GET ?tagging", "PUT ", "DELETE ", "DELETE ?tagging"} {
				method, query, _ := strings.Cut(request, " ")
				if status, body := g.send(method, g.url+"/"+b+"/"+path+query, ""); status != http.StatusBadRequest {
					t.Errorf("%s %s%s: status %d and %s", method, path, query, status, body)
				}
			}
			if got := g.exchange(b, "PUT /copy|x-amz-copy-source:BUCKET/"+path); !strings.Contains(got, "InvalidArgument") {
				t.Errorf("copy of %s:\n%s", path, got)
			}
		}
		for _, request := range []string{"POST /" + key + "?uploads", "PUT /" + key + "|x-amz-copy-source:BUCKET/dir/key", "PUT /" + key + "|x-amz-acl:public-read"} {
			if got := g.exchange(b, request); !strings.HasPrefix(got, "HTTP/1.1 400") {
				t.Errorf("%s:\n%s", request, got)
			}
		}
		if status := g.submitForm(b, key, nil, false); status != http.StatusBadRequest {
			t.Errorf("form for %q: status %d", key, status)
		}
		batch := &types.Delete{Objects: []types.ObjectIdentifier{{Key: &key}}}
		if out, err := g.DeleteObjects(t.Context(), &awss3.DeleteObjectsInput{Bucket: &b, Delete: batch}); err == nil && len(out.Errors) != 1 {
			t.Errorf("DeleteObjects accepted %q", key)
		}
	}
	g.wantTree(b, "dir/", "dir/key")
	if g.get(b, "dir/key") != "precious" || g.get(other, "key") != "precious" {
		t.Error("a request changed an object")
	}
}

// The gateway and versitygw each find the key of a request, and must agree on the host for that.
func TestRequestTargetWithHost(t *testing.T) {
	g := start(t, Config{Domain: testDomain})
	b, key := g.bucket(), copyOf("secret")
	g.put(b, key, "precious")
	g.putPolicy(b, `"Effect":"Allow","Action":"s3:GetObject","Resource":"ARN/*"`, `"Effect":"Deny","Action":"s3:GetObject","Resource":"ARN/secret"`)
	hosts := []string{testDomain, b + "." + testDomain, strings.ToUpper(b + "." + testDomain), "user@" + testDomain, ""}
	for _, scheme := range []string{"http://", "//", "x//", "://"} {
		for _, inTarget := range hosts {
			for _, inHeader := range hosts {
				for _, path := range []string{"/" + key, "/" + b + "/" + key} {
					c, target := g.dialRaw(), scheme+inTarget+path+"?x-next=a://b"
					value(fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", target, inHeader))
					if resp := value(http.ReadResponse(c.responses, nil)); resp.StatusCode/100 != 4 {
						t.Errorf("GET %s at host %q: status %d", target, inHeader, resp.StatusCode)
					}
					must(t, c.Close())
				}
			}
		}
	}
}
