package s3

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"net/url"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/conflictname"
)

func copyOf(name string) string { return conflictname.Prefix(name) + "site-7" }

func (g *gateway) putPolicy(bucket string, statements ...string) {
	document := `{"Statement":[{"Principal":"*",` + strings.Join(statements, `},{"Principal":"*",`) + `}]}`
	document = strings.ReplaceAll(document, "ARN", "arn:aws:s3:::"+bucket)
	must(g.t, errOf(g.PutBucketPolicy(g.t.Context(), &awss3.PutBucketPolicyInput{Bucket: &bucket, Policy: &document})))
}

// listAnonymously returns the response to an unsigned listing.
func (g *gateway) listAnonymously(bucket, query string) string {
	resp := value(g.http.Get(g.url + "/" + bucket + query))
	defer resp.Body.Close()
	return string(value(io.ReadAll(resp.Body)))
}

func TestDenyCoversConflictCopies(t *testing.T) {
	g := start(t, Config{})
	b, user := g.bucket(), g.as(1000, 1000)
	g.chmod(b, 0, 0, 0o777)
	g.putPolicy(b, `"Effect":"Deny","Action":"s3:*","Resource":["ARN/env/*.env","ARN/secret/*","ARN/a*b/x","ARN/`+copyOf("dir")+`/x"]`)
	long := strings.Repeat("n", 200)
	for key, denied := range map[string]bool{
		"env/" + copyOf("prod.env"):                        true,
		"env/" + copyOf("*.env") + "+":                     true,
		"env/" + copyOf("100%.env"):                        true,
		"env/" + copyOf("a%20b.env"):                       true,
		copyOf("secret") + "/x%":                           true,
		"env/" + copyOf("100%.txt"):                        false,
		"env/" + copyOf("prod.txt"):                        false,
		copyOf("secret") + "/x":                            true,
		copyOf("env") + "/" + copyOf("prod.env"):           true,
		copyOf("a*b") + "/x":                               true,
		copyOf("dir") + "/" + copyOf("x"):                  true,
		copyOf("dir") + "/" + copyOf("y"):                  false,
		"env/" + copyOf(long+".env"):                       true,
		"open/" + copyOf(long+".env"):                      false,
		copyOf(conflictname.LostName) + "/x":               true,
		conflictname.ParkedTag + "7-0-1/x":                 true,
		"env/" + strings.Repeat(copyOf("d")+"/", 5) + "x":  true,
		"open/" + strings.Repeat(copyOf("d")+"/", 5) + "x": false,
	} {
		g.put(b, key, "data") // A policy does not bind user 0.
		path := "/" + strings.ReplaceAll(url.QueryEscape(key), "%2F", "/")
		batch := "<Delete><Object><Key>" + strings.ReplaceAll(key, "cfs", "&#99;fs") + "</Key></Object></Delete>"
		sum := md5.Sum([]byte(batch))
		upload := *value(user.CreateMultipartUpload(t.Context(), &awss3.CreateMultipartUploadInput{Bucket: &b, Key: new("copy")})).UploadId
		requests := []string{
			"GET " + path, "GET " + path + "?versionId=null", "GET " + path + "?tagging",
			"PUT /copy|x-amz-copy-source:BUCKET" + path,
			"PUT /copy?partNumber=1&uploadId=" + upload + "|x-amz-copy-source:BUCKET" + path,
		}
		if denied { // The modes would refuse these for the other keys.
			requests = append(requests, "PUT "+path, "DELETE "+path, "POST "+path+"?uploads", "PUT "+path+"|x-amz-copy-source:BUCKET/plain",
				"POST ?delete|Content-MD5:"+base64.StdEncoding.EncodeToString(sum[:])+"|body:"+batch)
		}
		for _, request := range requests {
			got := user.exchange(b, request)
			if want := map[bool]string{true: "explicit deny", false: "200 OK"}[denied]; !strings.Contains(got, want) {
				t.Errorf("%s: want %s, got:\n%s", request, want, got)
			}
		}
	}
}

func TestAllowMustMatchOriginalToo(t *testing.T) {
	g := start(t, Config{})
	b, anonymous := g.bucket(), g.with(cfs.AccessKey{})
	g.putPolicy(b, `"Effect":"Allow","Action":"s3:GetObject","Resource":["ARN/public/*","ARN/*-7","ARN/*.txt"]`)
	for key, want := range map[string]string{
		"public/" + copyOf("x"):                     "",
		"public/" + copyOf(conflictname.LostName):   "",
		"private/x-7":                               "",
		"private/" + copyOf("x"):                    "AccessDenied",
		"private/" + copyOf(conflictname.LostName):  "AccessDenied",
		copyOf("public") + "/x":                     "AccessDenied",
		copyOf("private") + "/" + copyOf("x.txt"):   "",
		copyOf("private") + "/" + copyOf("x.other"): "AccessDenied",
	} {
		g.put(b, key, "data")
		if got := codeOf(errOf(anonymous.tryGet(b, key))); got != want {
			t.Errorf("GET %s: got %q, want %q", key, got, want)
		}
	}
}

func TestPrefixConditionCoversConflictCopies(t *testing.T) {
	g := start(t, Config{})
	b, user := g.bucket(), g.as(1000, 1000)
	const listing = `"Action":["s3:ListBucket","s3:ListBucketVersions"],"Resource":"ARN"`
	g.putPolicy(b, `"Effect":"Allow",`+listing, `"Effect":"Deny",`+listing+`,"Condition":{"StringLike":{"s3:prefix":"secret*"}}`)
	secret, lost := copyOf("secret"), copyOf(conflictname.LostName)
	for _, key := range []string{secret + "/hidden", lost + "/hidden", ".secrets/" + copyOf("shown"), copyOf("open") + "/shown"} {
		g.put(b, key, "data")
	}
	for prefix, want := range map[string]string{
		secret + "/": "AccessDenied", secret: "AccessDenied", lost + "/": "AccessDenied",
		".secret": "shown", ".secret.cfs-c": "<IsTruncated>", copyOf("open") + "/": "shown", ".op": "shown",
	} {
		for _, kind := range []string{"", "&list-type=2", "&versions"} {
			query := fmt.Sprintf("?prefix=%s%s", url.QueryEscape(prefix), kind)
			for _, got := range []string{user.exchange(b, "GET "+query), g.listAnonymously(b, query)} {
				if !strings.Contains(got, want) || strings.Contains(got, "hidden") {
					t.Errorf("%s: want %s, got:\n%s", query, want, got)
				}
			}
		}
	}
	if got := g.exchange(b, "GET ?prefix="+lost+"/"); !strings.Contains(got, "hidden") {
		t.Errorf("user 0 cannot list a copy:\n%s", got)
	}
}
