package s3

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3err"
)

// versitygw ignores the query keys and headers that it does not know, so it would take
// "DELETE /bucket/key?annotation" for DeleteObject. This file finds such requests.

// route is a method, applied to either a bucket or an object.
type route struct {
	method string
	object bool
}

// writeQueries lists the queries that versitygw routes for the methods that change something. It
// refuses some of them itself. An entry is a required key followed by optional ones.
var writeQueries = map[route][][]string{
	{http.MethodPut, false}: {
		{"accelerate"}, {"acl"}, {"analytics", "id"}, {"cors"}, {"encryption"}, {"intelligent-tiering", "id"},
		{"inventory", "id"}, {"lifecycle"}, {"logging"}, {"metrics", "id"}, {"notification"}, {"object-lock"},
		{"ownershipControls"}, {"policy"}, {"publicAccessBlock"}, {"replication"}, {"requestPayment"},
		{"tagging"}, {"versioning"}, {"website"},
	},
	{http.MethodDelete, false}: {
		{"analytics", "id"}, {"cors"}, {"encryption"}, {"intelligent-tiering", "id"}, {"inventory", "id"},
		{"lifecycle"}, {"metrics", "id"}, {"ownershipControls"}, {"policy"}, {"publicAccessBlock"},
		{"replication"}, {"tagging"}, {"website"},
	},
	{http.MethodPost, false}: {{"delete"}, {"uploadId"}},
	{http.MethodPut, true}: {
		{"acl", "versionId"}, {"legal-hold", "versionId"}, {"retention", "versionId"}, {"tagging", "versionId"},
		{"uploadId", "partNumber"}, {"partNumber"},
	},
	{http.MethodDelete, true}: {{"tagging", "versionId"}, {"uploadId"}, {"versionId"}},
	{http.MethodPost, true}:   {{"restore", "versionId"}, {"select", "select-type"}, {"uploadId"}, {"uploads"}},
}

// unroutedReads lists the subresources for which versitygw would return a listing or the object.
// A read may have other unknown keys, because links add them to bypass caches.
var unroutedReads = map[route][]string{
	{http.MethodGet, false}: {
		"abac", "metadataAnnotationTable", "metadataConfiguration", "metadataInventoryTable",
		"metadataJournalTable", "metadataTable", "session",
	},
	{http.MethodGet, true}: {"annotation", "encryption", "renameObject", "restore", "select", "torrent"},
}

// neutralPrefixes match the query keys that select no operation: signatures, headers that a
// presigner has moved into the URL, and the "x-" keys that S3 leaves to clients, such as x-id.
var neutralPrefixes = []string{"x-", "content-", "response-", "cache-control", "expires", "awsaccesskeyid", "signature"}

// unsupportedHeaders ask for features. Ignoring one would store unencrypted data, or replace an
// object with a fragment.
var unsupportedHeaders = []struct{ name, feature string }{
	{"X-Amz-Server-Side-Encryption", "Server-side encryption"},
	{"X-Amz-Server-Side-Encryption-Customer-Algorithm", "Server-side encryption"},
	{"X-Amz-Write-Offset-Bytes", "Appending to an object"},
	{"X-Amz-Rename-Source", "Renaming an object"},
	{"X-Amz-Request-Route", "Object Lambda"},
}

// unsupported returns the name of a feature that a request asks for and that versitygw would
// ignore, or "". domain is Config.Domain.
func unsupported(req *fasthttp.Request, domain string) string {
	query := req.URI().QueryArgs()
	var keys []string
	for key := range query.All() {
		keys = append(keys, string(key))
	}
	inHeader := func(name string) bool { return len(req.Header.Peek(name)) > 0 }
	inQuery := func(name string) bool {
		return slices.ContainsFunc(keys, func(key string) bool { return strings.EqualFold(key, name) })
	}
	for _, h := range unsupportedHeaders {
		if inHeader(h.name) || inQuery(h.name) {
			return h.feature
		}
	}
	if inQuery("X-Amz-Copy-Source") && !inHeader("X-Amz-Copy-Source") {
		return "A copy source in the query"
	}
	if string(query.Peek("x-id")) == "ListDirectoryBuckets" {
		return "Listing directory buckets"
	}

	r := route{string(req.Header.Method()), objectKey(req, domain) != ""}
	if keys = slices.DeleteFunc(keys, isNeutral); !r.accepts(keys) {
		return fmt.Sprintf("%s with the query %q", r.method, strings.Join(keys, "&"))
	}
	return ""
}

// unsupportedInForm is like unsupported for the fields of a form upload, with lower-case names.
func unsupportedInForm(fields map[string]string) string {
	for field, value := range fields {
		if value == "" {
			continue
		}
		if strings.HasPrefix(field, "x-amz-object-lock-") && value != "OFF" {
			return "Object lock"
		}
		for _, h := range unsupportedHeaders {
			if strings.EqualFold(field, h.name) {
				return h.feature
			}
		}
	}
	return ""
}

func notImplemented(feature string) s3err.APIError {
	err := s3err.GetAPIError(s3err.ErrNotImplemented)
	err.Description = feature + " is not implemented."
	return err
}

func isNeutral(key string) bool {
	key = strings.ToLower(key)
	return slices.ContainsFunc(neutralPrefixes, func(p string) bool { return strings.HasPrefix(key, p) })
}

// accepts reports whether versitygw recognizes the operation that the query keys select.
func (r route) accepts(keys []string) bool {
	queries, write := writeQueries[r]
	if !write {
		return !slices.ContainsFunc(keys, func(key string) bool { return slices.Contains(unroutedReads[r], key) })
	}
	return len(keys) == 0 || slices.ContainsFunc(queries, func(known []string) bool {
		unknown := func(key string) bool { return !slices.Contains(known, key) }
		return slices.Contains(keys, known[0]) && !slices.ContainsFunc(keys, unknown)
	})
}

// objectKey returns the path after the bucket. Like the router, it does not resolve "." or "..".
func objectKey(req *fasthttp.Request, domain string) string {
	path, _ := url.PathUnescape(string(req.URI().PathOriginal())) // versitygw refuses a bad escape.
	path = strings.TrimPrefix(path, "/")
	if domain == "" || strings.Index(string(req.Host()), "."+domain) <= 0 {
		_, path, _ = strings.Cut(path, "/")
	}
	return path
}
