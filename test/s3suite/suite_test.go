package s3suite

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/versity/versitygw/tests/integration"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/s3"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// minPassed keeps a suite that stops early from passing.
const minPassed = 659

// unsupported matches the tests of versioning, object lock and websites. They must fail with
// NotImplemented, if they fail.
var unsupported = regexp.MustCompile(`(?i)version|lock|retention|retain_until|legal_?hold|worm|website`)

// partRefused matches the message of a test that fails because GetPart gets NotImplemented.
var partRefused = regexp.MustCompile(`NotImplemented|instead got 501`)

// hugeDocument matches the message of a test that fails at its last step, where it declares a
// document of 1 GiB. The gateway refuses that with its own limit, not with that of the operation.
var hugeDocument = regexp.MustCompile(`a body declared past the limit: .* got (4194304|MaxMessageLengthExceeded)$`)

// adminTool is in the message of a test that needs versitygw's admin API to create users.
const adminTool = "./versitygw"

// differences lists the other tests that fail, and why.
var differences = map[string]string{
	"ListObjects_list_all_objs":   "wants no Marker element; AWS and the gateway send an empty one",
	"ListObjectsV2_list_all_objs": "wants no Prefix element; AWS and the gateway send an empty one",

	"ListMultipartUploads_keyMarker_not_from_list": "wants the upload ID marker of another key accepted",
	"ListMultipartUploads_delimiter_truncated":     "wants a common prefix repeated on the next page",

	"PutObject_racey_success":           "creates its bucket with object lock",
	"PublicBucket_public_bucket_policy": "creates its bucket with object lock",
	"PublicBucket_public_object_policy": "creates its bucket with object lock",

	"IAM_CreateBucket_empty_owner_header": "calls the admin API",
	"IAM_CreateBucket_non_existing_user":  "calls the admin API",
	"ListBuckets_empty_success":           "finds the buckets that failed tests of the admin API have left",

	"HeadObject_not_modified_headers": "creates its bucket with object lock",
	"GetObject_not_modified_headers":  "creates its bucket with object lock",

	"PutObject_conditional_writes":                anyObject,
	"CopyObject_conditional_writes":               anyObject,
	"CopyObject_conditional_writes_precedence":    anyObject,
	"CompleteMultipartUpload_conditional_writes":  anyObject,
	"CompleteMultipartUpload_malformed_upload_id": anyObject,

	"HeadObject_conditional_reads_date_formats":     isoDate,
	"GetObject_conditional_reads_date_formats":      isoDate,
	"CopyObject_conditional_reads_date_formats":     isoDate,
	"UploadPartCopy_conditional_reads_date_formats": isoDate,

	"DeleteObject_conditional_non_existing_object": missingObject,
	"DeleteObjects_conditional":                    missingObject,

	"PutObject_plain_body_with_decoded_length":            decodedLength,
	"UploadPart_plain_body_with_decoded_length":           decodedLength,
	"PutObject_plain_stores_aws_chunked_content_encoding": "wants aws-chunked stored as an object's encoding",

	"ListMultipartUploads_next_markers_not_truncated": "wants markers for a next page on the last page",

	"ListObjects_truncated":             extraMarker,
	"ListObjects_mp_masking_truncation": extraMarker,

	"ListObjects_url_encoding":          spaceAsPlus,
	"ListObjectsV2_url_encoding":        spaceAsPlus,
	"ListMultipartUploads_url_encoding": spaceAsPlus,

	"PutBucketPolicy_condition_conditional_write_keys":    conditionKey,
	"PutBucketPolicy_condition_signature_keys":            conditionKey,
	"PublicBucket_bucket_policy_condition_signature_keys": conditionKey,

	"PutObject_sse_c_invalid_headers":              otherRefusal,
	"HeadObject_sse_c_invalid_headers":             otherRefusal,
	"CopyObject_sse_c_invalid_copy_source_headers": otherRefusal,
	"PutObject_unsupported_sse_not_implemented":    otherRefusal,
	"PostObject_object_lock_missing_bucket_config": otherRefusal,
	"RouterUploadsWithUploadId":                    otherRefusal,
	"RouterObjectAnnotationNotImplemented":         otherRefusal,
	"RouterRenameObjectNotImplemented":             otherRefusal,
	"RouterObjectTorrentMethodNotAllowed":          otherRefusal,
	"RouterPartMethodNotAllowed":                   otherRefusal,

	"PresignedAuth_absolute_form_userinfo_host": badHost,
	"PresignedAuth_userinfo_host_header":        badHost,
	"PresignedAuth_absolute_form_empty_host":    badHost,
}

// The reasons that several differences share.
const (
	anyObject     = "wants a write with If-Match: * refused; the gateway enforces the condition"
	isoDate       = "wants a condition with an RFC 3339 date ignored; the gateway enforces it"
	missingObject = "wants NoSuchKey for a missing object; the gateway lets a repeated delete succeed"
	decodedLength = "wants a wrong x-amz-decoded-content-length ignored, which can store chunk framing as data"
	conditionKey  = "uses a condition key that the gateway refuses"
	otherRefusal  = "wants another error for a request that the gateway refuses with NotImplemented"
	extraMarker   = "wants no NextMarker without a delimiter; the gateway sends one"
	spaceAsPlus   = "wants a space encoded as +; the gateway sends %20, which every decoder understands"
	badHost       = "wants another error than BadRequest for a malformed host"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startGateway starts a node and a gateway, and returns the suite's configuration for them.
func startGateway(t *testing.T) *integration.S3Conf {
	ctx := t.Context()
	cluster := testcluster.New(t, testcluster.Options{Devices: 1, DeviceBytes: 8 << 30})
	c, err := client.New(ctx, client.Config{Servers: cluster.Addrs, NoExclusiveLeases: true})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close(context.Background())) })
	key, err := cluster.Admin.CreateAccessKey(ctx, cfs.AccessKey{})
	must(t, err)
	// Anonymous callers write into public buckets, which needs a umask of 0. The suite also expects
	// other regions to be refused.
	g, err := s3.Start(ctx, s3.Config{Client: c, BucketsFollowUmask: true, Region: s3.DefaultRegion, Listen: "127.0.0.1:0"})
	must(t, err)
	t.Cleanup(func() { must(t, g.Close(context.Background())) })
	return integration.NewS3Conf(integration.WithEndpoint("http://"+g.Addr().String()), integration.WithRegion(s3.DefaultRegion),
		integration.WithAccess(key.ID), integration.WithSecret(key.Secret))
}

// runSuite returns the output of the suite, which reports only on standard output.
func runSuite(t *testing.T, conf *integration.S3Conf) string {
	out, err := os.Create(filepath.Join(t.TempDir(), "output"))
	must(t, err)
	defer out.Close()
	defer func(stdout *os.File) { os.Stdout = stdout }(os.Stdout)
	os.Stdout = out
	// In parallel the suite runs 100 tests at once, which miss its timeouts on a small machine.
	state := integration.NewTestState(t.Context(), conf, false)
	integration.TestFullFlow(state)
	state.Wait()
	text, err := os.ReadFile(out.Name())
	must(t, err)
	return regexp.MustCompile("\x1b\\[[0-9]+m").ReplaceAllString(string(text), "")
}

func TestVersitygwSuite(t *testing.T) {
	testkit.Long(t)
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	counts, failed := map[string]int{}, map[string]bool{}
	for line := range strings.Lines(runSuite(t, startGateway(t))) {
		verdict, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		name, message, _ := strings.Cut(rest, ":")
		switch {
		case verdict == "PASS" && differences[name] != "":
			t.Errorf("%s passes: remove it from the differences", name)
		case verdict == "PASS":
			counts["passed"]++
		case verdict != "FAIL" || failed[name]:
		case differences[name] != "":
			counts["listed differences"]++
		case strings.Contains(message, adminTool):
			counts["admin API"]++
		case unsupported.MatchString(name) && strings.Contains(message, "NotImplemented"):
			counts["versioning, object lock and websites"]++
		case strings.HasPrefix(name, "GetPart_") && partRefused.MatchString(message):
			counts["GetPart"]++
		case hugeDocument.MatchString(message):
			counts["limit on documents"]++
		default:
			t.Errorf("%s:%s", name, message)
		}
		failed[name] = failed[name] || verdict == "FAIL"
	}
	t.Logf("%d tests: %v", integration.RunCount.Load(), counts)
	if counts["passed"] < minPassed {
		t.Errorf("%d tests passed, want at least %d", counts["passed"], minPassed)
	}
}
