package s3

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/bucket"
	"github.com/claudefs/claudefs/vfs"
)

// TestPolicyIsEnforcedOrRefused goes through the elements, condition keys and operators of a Deny.
func TestPolicyIsEnforcedOrRefused(t *testing.T) {
	g := start(t, Config{})
	b, user := g.bucket(), g.as(1000, 1000)
	g.chmod(b, 0, 0, 0o777)
	g.put(b, "key", "x")
	const (
		refused, denied, allowed = "MalformedPolicy", "AccessDenied", "200 OK"
		who, what, where         = `"Principal":"*",`, `"Action":"s3:*",`, `"Resource":["ARN","ARN/*"],`
		get                      = "GET /key"
	)
	when := func(operator, key, value string) string {
		return fmt.Sprintf(`%s"Condition":{%q:{%q:%q}},`, who+what+where, operator, key, value)
	}
	type row struct{ statement, request, want string }
	rows := []row{
		{`"Sid":"a",` + who + what + where, get, denied},
		{who + what + where, "PUT /%2Ax", denied},
		{who + what + `"Resource":"ARN/a*",`, "PUT /%2Ax", allowed},
		{who + where + `"Action":"s3:GetObject",`, get + "?versionId=null", denied},
		{who + where + `"Action":"s3:DeleteObject",`, "DELETE /key?versionId=null", denied},
		{who + where + `"Action":"s3:GetObjectAnnotation",`, get, refused},
		{who + where + `"Action":"s3:GetIncompleteUpload",`, get, refused},
		{who + where + `"Action":"s3:ListObject*",`, get, refused},
		{who + where + `"Action":["s3:List*","s3:GetObject*"],`, get, denied},
		{who + what + `"Resource":"ARN/key",`, "PUT /copy|x-amz-copy-source:BUCKET/key?versionId=null", denied},
		{`"Principal":{"AWS":["CFSOTHERSITE22222222","` + user.key.ID + `"]},` + what + where, get, denied},
		{`"Principal":{"AWS":"uid-1000"},` + what + where, get, denied},
		{`"Principal":{"AWS":"uid-1001"},` + what + where, get, allowed},
		{when("IpAddress", "aws:SourceIp", "127.0.0.0/8"), get + "|X-Forwarded-For:192.0.2.1", denied},
		{when("NotIpAddress", "aws:SourceIp", "192.0.2.1"), get + "|X-Real-IP:192.0.2.1|Forwarded:for=192.0.2.1", denied},
		{when("NotIpAddress", "aws:SourceIp", "127.0.0.0/8"), get, allowed},
		{when("Bool", "aws:SecureTransport", "false"), get + "|X-Forwarded-Proto:https", denied},
		{when("StringEquals", "aws:UserAgent", "a"), get + "|User-Agent:a", denied},
		{when("StringEquals", "s3:prefix", "a"), "GET ?prefix=a", denied},
		{when("StringEquals", "s3:delimiter", "a"), "GET ?delimiter=a", denied},
		{when("NumericEquals", "s3:max-keys", "1"), "GET ?max-keys=1", denied},
		{when("StringEquals", "s3:VersionId", "null"), get + "?versionId=null", denied},
		{when("StringEquals", "s3:x-amz-acl", "private"), "PUT /new?x-amz-acl=private", denied},
		{when("Null", "aws:Referer", "true"), get, denied},
	}
	for want, operators := range map[string]string{
		denied:  "StringEquals StringEqualsIgnoreCase StringLike StringLikeIfExists ArnEquals ArnLike BinaryEquals ForAnyValue:StringEquals ForAllValues:StringEquals",
		allowed: "StringNotEquals StringNotEqualsIgnoreCase StringNotLike ArnNotEquals ArnNotLike",
		refused: "NumericEquals DateEquals Bool Null Future",
	} {
		for operator := range strings.FieldsSeq(operators) {
			rows = append(rows, row{when(operator, "aws:Referer", "a"), get + "|Referer:a", want})
		}
	}
	for comparison, want := range map[string]string{
		"Equals": allowed, "LessThan": allowed, "LessThanEquals": allowed, "NotEquals": denied, "GreaterThan": denied, "GreaterThanEquals": denied,
	} {
		rows = append(rows, row{when("Numeric"+comparison, "aws:EpochTime", "1"), get, want}, row{when("Date"+comparison, "aws:CurrentTime", "2001-01-01T00:00:00Z"), get, want})
	}
	for key := range strings.FieldsSeq("aws:PrincipalArn aws:username aws:userid aws:MultiFactorAuthAge aws:SourceVpc s3:ExistingObjectTag/a s3:authType s3:signatureAge s3:if-match") {
		rows = append(rows, row{when("StringEquals", key, "a"), get, refused})
	}
	for _, statement := range []string{
		what + where, who + where, who + what, who + who + what + where, `"Conditions":{},` + who + what + where,
		`"NotPrincipal":"uid-1",` + what + where, who + `"NotAction":"s3:PutObject",` + where, who + what + `"NotResource":"ARN/a",`,
		`"Principal":{"AWS":"uid-1","CanonicalUser":"a"},` + what + where, `"Principal":{"Service":"a"},` + what + where,
		`"Principal":"uid-01",` + what + where, who + what + `"Resource":"ARN2/*",`,
		who + what + `"Resource":"ARN/${aws:username}/*",`, when("StringLike", "s3:prefix", "${aws:userid}"),
	} {
		rows = append(rows, row{statement, get, refused})
	}
	for _, r := range rows {
		document := `{"Version":"2012-10-17","Id":"a","Statement":[{` + strings.ReplaceAll(r.statement, "ARN", "arn:aws:s3:::"+b) + `"Effect":"Deny"}]}`
		got := codeOf(errOf(g.PutBucketPolicy(t.Context(), &awss3.PutBucketPolicyInput{Bucket: &b, Policy: &document})))
		if got == "" {
			got = user.exchange(b, r.request)
		}
		if !strings.Contains(got, r.want) {
			t.Errorf("%s with %s: want %s, got:\n%s", r.request, r.statement, r.want, got)
		}
	}
}

func TestStoredPolicyThatCannotBeEnforced(t *testing.T) {
	owner := start(t, Config{}).as(1, 1)
	ctx, b, other := t.Context(), owner.bucket(), owner.as(2, 2)
	owner.put(b, "key", "x")
	store := func(elements string) string {
		document := `{"Statement":[{` + elements + `,"Action":"s3:GetObject","Resource":"arn:aws:s3:::` + b + `/*"}]}`
		owner.setXattr(b, string(bucket.Policy), []byte(document))
		return document
	}
	store(`"Effect":"Allow","Principal":"*","Condition":{"StringNotEquals":{"aws:userid":"anonymous"}}`)
	wantCode(t, errOf(owner.with(cfs.AccessKey{}).tryGet(b, "key")), "AccessDenied")
	other.get(b, "key")

	document := store(`"Effect":"Deny","NotPrincipal":"` + owner.key.ID + `"`)
	if _, err := other.tryGet(b, "key"); codeOf(err) != "AccessDenied" || !strings.Contains(err.Error(), "NotPrincipal") {
		t.Errorf("error = %v, want a refusal that names the element", err)
	}
	if got := *value(owner.GetBucketPolicy(ctx, &awss3.GetBucketPolicyInput{Bucket: &b})).Policy; got != document {
		t.Errorf("policy = %s, want %s", got, document)
	}
	value(owner.PutBucketPolicy(ctx, &awss3.PutBucketPolicyInput{Bucket: &b, Policy: policyOf("Allow", "*", "s3:GetObject", b+"/*")}))
	must(t, errOf(owner.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b, Key: new("public"), ACL: "public-read"})))
	other.get(b, "public")
}

func TestStoredDenyRefusesOnlyWhatItMayCover(t *testing.T) {
	g := start(t, Config{}).as(1, 1)
	b := g.bucket()
	g.put(b, "key", "x")
	for _, c := range []struct{ statement, denied, allowed string }{
		{`"NotPrincipal":"uid-2","Action":"s3:DeleteObject","Resource":"ARN/*"`, "DELETE /key", "GET /key"},
		{`"Principal":"*","NotAction":"s3:GetObject","Resource":"ARN/a/*"`, "PUT /a/x", "PUT /x"},
		{`"Principal":"*","Action":"s3:Put*","NotResource":"ARN/a"`, "PUT /%2A/x", "GET /key"},
		{`"Principal":"*","Action":"s3:*","Resource":"ARN/a/${aws:username}/*"`, "PUT /a/b/c", "PUT /x"},
		{`"Principal":"*","Action":"s3:PutObject","Resource":"ARN/*","Condition":{"StringEquals":{"aws:userid":"a"}}`, "PUT /x", "GET /key"},
		{`"NotPrincipal":"uid-2","Action":"s3:*","Resource":"ARN/*","Condition":{"StringEquals":{"aws:Referer":"a"}}`, "GET /key|Referer:a", "GET /key"},
	} {
		document := `{"Statement":[{"Effect":"Deny",` + strings.ReplaceAll(c.statement, "ARN", "arn:aws:s3:::"+b) + `}]}`
		g.setXattr(b, string(bucket.Policy), []byte(document))
		for request, want := range map[string]string{c.denied: "must replace the policy", c.allowed: "200 OK"} {
			if got := g.exchange(b, request); !strings.Contains(got, want) {
				t.Errorf("%s with %s: want %q, got:\n%s", request, c.statement, want, got)
			}
		}
	}
}

func TestDenyOfPolicyActionsBindsOwner(t *testing.T) {
	root := start(t, Config{})
	owner := root.as(1, 1)
	b := owner.bucket()
	put := "PUT ?policy|body:" + *policyOf("Deny", "*", "s3:GetObject", b+"/*")
	requests := map[string]string{"s3:GetBucketPolicy": "GET ?policy", "s3:PutBucketPolicy": put, "s3:DeleteBucketPolicy": "DELETE ?policy"}
	for denied := range requests {
		for action, request := range requests {
			root.putPolicy(b, `"Effect":"Deny","Action":"`+denied+`","Resource":"ARN"`)
			want := map[bool]string{true: "explicit deny", false: "HTTP/1.1 20"}[action == denied]
			if got := owner.exchange(b, request); !strings.Contains(got, want) {
				t.Errorf("%s with a Deny of %s: want %q, got:\n%s", action, denied, want, got)
			}
		}
	}
}

func TestAllowCoversNullVersion(t *testing.T) {
	g := start(t, Config{})
	b := g.bucket()
	g.putPolicy(b, `"Effect":"Allow","Action":"s3:GetObject","Resource":"ARN/public"`)
	for key, want := range map[string]int{"public": http.StatusOK, "private": http.StatusForbidden} {
		g.put(b, key, "data")
		if status, _ := g.send(http.MethodGet, g.url+"/"+b+"/"+key+"?versionId=null", ""); status != want {
			t.Errorf("%s: status %d, want %d", key, status, want)
		}
	}
}

func TestDenySurvivesRenameOfBucket(t *testing.T) {
	g := start(t, Config{}).as(1, 1)
	ctx, b, root := t.Context(), g.bucket(), g.posix.Root()
	g.put(b, "secret/key", "x")
	g.put(b, "key", "x")
	value(g.PutBucketPolicy(ctx, &awss3.PutBucketPolicyInput{Bucket: &b, Policy: policyOf("Deny", "*", "s3:GetObject", b+"/secret/*")}))
	value(g.posix.Rename(ctx, cfs.Cred{}, root, b, root, "renamed", vfs.RenameOptions{}))
	wantCode(t, errOf(g.tryGet("renamed", "secret/key")), "AccessDenied")
	g.get("renamed", "key")
}

func TestPublicBucketIsRefusedUnderClosedUmask(t *testing.T) {
	g := start(t, Config{Umask: 0o077})
	in := &awss3.CreateBucketInput{Bucket: new("bucket"), ACL: "public-read", ObjectOwnership: "BucketOwnerPreferred"}
	wantCode(t, errOf(g.CreateBucket(t.Context(), in)), "NotImplemented")
	in.ACL = ""
	must(t, errOf(g.CreateBucket(t.Context(), in)))
}
