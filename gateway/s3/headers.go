package s3

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/gateway/s3/internal/object"
	"github.com/claudefs/claudefs/gateway/s3/internal/transport"
)

const (
	aclHeader       = "x-amz-acl"
	legalHoldHeader = "x-amz-object-lock-legal-hold"
	metaPrefix      = "x-amz-meta-"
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

// dateConditions are the headers that versitygw ignores unless they hold an HTTP date.
var dateConditions = []string{
	"If-Modified-Since", "If-Unmodified-Since", "x-amz-copy-source-if-modified-since", "x-amz-copy-source-if-unmodified-since",
}

// normalizeHeaders rewrites the headers that the gateway supports and that versitygw would ignore
// or refuse. Like adoptQueryHeaders, it invalidates the signature.
func normalizeHeaders(rc *fasthttp.RequestCtx) {
	header := &rc.Request.Header
	for _, name := range dateConditions {
		if value := header.Peek(name); len(value) > 0 {
			if date, err := time.Parse(time.RFC3339, string(value)); err == nil {
				header.Set(name, date.UTC().Format(http.TimeFormat))
			}
		}
	}
	if string(header.Peek(legalHoldHeader)) == string(types.ObjectLockLegalHoldStatusOff) {
		header.Del(legalHoldHeader)
	}
	// versitygw refuses this condition in a completion, but passes it on in other writes.
	if rc.IsPost() && rc.QueryArgs().Has("uploadId") && string(header.Peek(fasthttp.HeaderIfMatch)) == "*" {
		header.Del(fasthttp.HeaderIfMatch)
		requestOf(rc).ifMatchAny = true
	}
}

// asksForLock reports whether a request has valid headers for object lock.
func asksForLock(rc *fasthttp.RequestCtx) bool {
	lock, err := utils.ParsObjectLockHdrs(requestOf(rc).fiber)
	return err == nil && (lock.ObjectLockMode != "" || lock.LegalHoldStatus != "")
}

// adoptDecodedLength sets the length of an upload to its x-amz-decoded-content-length, if it has
// one. versitygw ignores that header unless it decodes the body, which it never does for a
// presigned URL. The chunk framing would then be stored as data.
func adoptDecodedLength(rc *fasthttp.RequestCtx, length *int64) error {
	value := rc.Request.Header.Peek("x-amz-decoded-content-length")
	if len(value) == 0 {
		return nil
	}
	n, err := strconv.ParseUint(string(value), 10, 63)
	if err != nil {
		return s3err.GetAPIError(s3err.ErrInvalidRequest)
	}
	*length = int64(n)
	return nil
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
