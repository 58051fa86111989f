package s3

import (
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/valyala/fasthttp"

	"github.com/claudefs/claudefs/gateway/s3/internal/object"
	"github.com/claudefs/claudefs/gateway/s3/internal/transport"
)

const (
	aclHeader  = "x-amz-acl"
	metaPrefix = "x-amz-meta-"
	// emptyCRC32 is the checksum that some SDKs put into a presigned URL before the body is known.
	emptyCRC32 = "AAAAAA=="
)

// queryHeaders match the headers that a presigner may move into the query, where versitygw ignores
// them.
var queryHeaders = []string{
	aclHeader, "x-amz-checksum-", "x-amz-copy-source-", "x-amz-expected-bucket-owner", "x-amz-grant-", "x-amz-if-match-",
	"x-amz-max-parts", "x-amz-metadata-directive", "x-amz-mp-object-size", "x-amz-object-", "x-amz-part-number-marker",
	"x-amz-source-expected-bucket-owner", "x-amz-tagging", "x-amz-website-redirect-location",
}

// adoptQueryHeaders copies queryHeaders from the query to the headers. That invalidates the
// signature, which must have been verified.
func adoptQueryHeaders(rc *fasthttp.RequestCtx) {
	for key, value := range rc.QueryArgs().All() {
		name := strings.ToLower(string(key))
		if hasAnyPrefix(name, queryHeaders) && string(value) != emptyCRC32 && len(rc.Request.Header.Peek(name)) == 0 {
			rc.Request.Header.SetBytesV(name, value)
		}
	}
}

// addQueryMetadata adds the user metadata in the query to that from the headers.
func addQueryMetadata(rc *fasthttp.RequestCtx, metadata map[string]string) {
	for key, value := range rc.QueryArgs().All() {
		if name, ok := strings.CutPrefix(strings.ToLower(string(key)), metaPrefix); ok {
			metadata[name] = string(value)
		}
	}
}

func objectOptions(rc *fasthttp.RequestCtx) object.Options {
	header := func(name string) *string {
		if value := rc.Request.Header.Peek(name); len(value) > 0 {
			return new(string(value))
		}
		return nil
	}
	return object.Options{
		Private:    aws.ToString(header(aclHeader)) == string(types.ObjectCannedACLPrivate),
		IfRange:    aws.ToString(header("If-Range")),
		Conditions: object.Conditions{IfMatch: header("If-Match"), IfNoneMatch: header("If-None-Match")},
		Received:   func() { transport.WatchHangUp(rc) },
	}
}
