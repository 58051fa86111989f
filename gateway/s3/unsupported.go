package s3

import (
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3err"
)

// versitygw ignores the query keys and headers that it does not know, so it would take
// "DELETE /bucket/key?encryption" for DeleteObject. This file finds such requests.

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

// unroutedReads lists unsupported subresources. For most of them, versitygw would return a listing
// or the object. A read may have other unknown keys, because links add them to bypass caches.
var unroutedReads = map[route][]string{
	{http.MethodGet, false}: {
		"abac", "default-storage-class", "metadataAnnotationTable", "metadataConfiguration",
		"metadataInventoryTable", "metadataJournalTable", "metadataTable", "session",
	},
	{http.MethodGet, true}: {"annotation", "encryption", "renameObject", "restore", "select", "torrent"},
}

// neutralPrefixes match the query keys that select no operation: signatures, headers that a
// presigner has moved into the URL, and the "x-" keys that S3 leaves to clients, such as x-id.
var neutralPrefixes = []string{"x-", "content-", "response-", "cache-control", "expires", "awsaccesskeyid", "signature"}

// unsupportedHeaders match headers that ask for a feature, unless they have the default value.
// Ignoring one would store unencrypted data, or replace an object with a fragment.
var unsupportedHeaders = []struct{ prefix, defaultValue, feature string }{
	{"x-amz-server-side-encryption", "false", "Server-side encryption"},
	{"x-amz-copy-source-server-side-encryption", "", "Server-side encryption"},
	{"x-amz-write-offset-bytes", "", "Appending to an object"},
	{"content-range", "", "Writing a range of an object"},
	{"x-amz-rename-source", "", "Renaming an object"},
	{"x-amz-request-route", "", "Object Lambda"},
	{"x-amz-storage-class", "STANDARD", "A storage class other than STANDARD"},
	{"x-amz-object-lock-event-hold", "OFF", "Object lock"},
	{"x-amz-mfa", "", "Multi-factor authentication"},
	{"x-amz-bucket-namespace", "global", "A bucket namespace"},
}

// headerOnly lists the headers that versitygw reads before adoptQueryHeaders can run.
var headerOnly = []string{"x-amz-bucket-object-lock-enabled", "x-amz-copy-source", "x-amz-object-ownership"}

// unsupportedHeader is like unsupported for one header, with a lower-case name.
func (r route) unsupportedHeader(name, value string) string {
	if value == "" {
		return ""
	}
	for _, h := range unsupportedHeaders {
		if strings.HasPrefix(name, h.prefix) && value != h.defaultValue {
			return h.feature
		}
	}
	if r.object && strings.HasPrefix(name, "x-amz-grant-") {
		return "An object ACL"
	}
	return ""
}

// ignoresCondition reports whether a header is a precondition that a write would not check. keys
// are the query keys that select the operation.
func (r route) ignoresCondition(name, value string, keys []string) bool {
	if _, write := writeQueries[r]; !write || value == "" {
		return false
	}
	writesObject := r.object && (r.method == http.MethodPost || len(keys) == 0 || slices.Equal(keys, []string{"versionId"}))
	switch name {
	case "if-match":
		return !writesObject
	case "if-none-match":
		return !writesObject || r.method == http.MethodDelete
	case "if-unmodified-since":
		return true
	}
	return false
}

// unsupported returns the name of a feature that a request asks for and that versitygw would
// ignore, or "". domain is Config.Domain.
func unsupported(req *fasthttp.Request, domain string) string {
	r, query := route{string(req.Header.Method()), objectKey(req, domain) != ""}, req.URI().QueryArgs()
	var keys []string
	for key := range query.All() {
		if name := strings.ToLower(string(key)); slices.Contains(headerOnly, name) && len(req.Header.Peek(name)) == 0 {
			return "The header " + name + " in the query"
		} else if !hasAnyPrefix(name, neutralPrefixes) {
			keys = append(keys, string(key))
		}
	}
	for _, pairs := range []iter.Seq2[[]byte, []byte]{req.Header.All(), query.All()} {
		for key, value := range pairs {
			name := strings.ToLower(string(key))
			if feature := r.unsupportedHeader(name, string(value)); feature != "" {
				return feature
			}
			if r.ignoresCondition(name, string(value), keys) {
				return fmt.Sprintf("The condition %s: %s in this request", name, value)
			}
		}
	}
	if string(query.Peek("x-id")) == "ListDirectoryBuckets" {
		return "Listing directory buckets"
	}
	// Without an upload, "part" is an ordinary unknown key, which a link may add.
	if query.Has("part") && query.Has("uploadId") {
		return "Reading a part of an upload"
	}
	if !r.accepts(keys) {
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
		if feature := (route{http.MethodPost, true}).unsupportedHeader(field, value); feature != "" {
			return feature
		}
	}
	return ""
}

func notImplemented(feature string) s3err.APIError {
	err := s3err.GetAPIError(s3err.ErrNotImplemented)
	err.Description = feature + " is not implemented."
	return err
}

func hasAnyPrefix(s string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(s, p) })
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
// It must be called before versitygw's handlers.
func objectKey(req *fasthttp.Request, domain string) string {
	path, _ := url.PathUnescape(string(req.URI().PathOriginal())) // versitygw refuses a bad escape.
	path = strings.TrimPrefix(path, "/")
	if domain == "" || strings.Index(string(req.Host()), "."+domain) <= 0 {
		_, path, _ = strings.Cut(path, "/")
	}
	return path
}
