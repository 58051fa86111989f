package object

import (
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"

	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// The headers that are stored with an object.
const (
	cacheControl       = "Cache-Control"
	contentDisposition = "Content-Disposition"
	contentEncoding    = "Content-Encoding"
	contentLanguage    = "Content-Language"
	contentType        = "Content-Type"
	expires            = "Expires"
	redirectLocation   = "X-Amz-Website-Redirect-Location"
)

// defaultContentType is not stored, so most objects need no extended attribute.
const defaultContentType = "binary/octet-stream"

// storedHeaders returns the headers that are stored with an object, by name.
func storedHeaders(cache, disposition, encoding, language, mediaType, expiry, redirect *string) map[string]*string {
	return map[string]*string{
		cacheControl: cache, contentDisposition: disposition, contentEncoding: encoding, contentLanguage: language,
		contentType: mediaType, expires: expiry, redirectLocation: redirect,
	}
}

// metadataRequest holds the fields that all requests which create an object have in common.
type metadataRequest struct {
	headers   map[string]*string
	user      map[string]string
	tagging   *string
	lockMode  types.ObjectLockMode
	legalHold types.ObjectLockLegalHoldStatus
}

// parse validates the request and returns the metadata to store.
func (r metadataRequest) parse() (keyspace.Metadata, error) {
	if r.lockMode != "" || r.legalHold == types.ObjectLockLegalHoldStatusOn {
		return keyspace.Metadata{}, notImplemented("Object lock is not supported.")
	}
	tags, err := backend.ParseObjectTags(aws.ToString(r.tagging))
	if err != nil {
		return keyspace.Metadata{}, err
	}
	m := keyspace.Metadata{Headers: keyspace.Pairs{}, User: r.user, Tags: tags}
	for name, p := range r.headers {
		value := aws.ToString(p)
		if name == contentEncoding {
			value = withoutChunkedEncoding(value)
		}
		if value != "" && (name != contentType || value != defaultContentType) {
			m.Headers[name] = value
		}
	}
	return m, m.Check()
}

// withoutChunkedEncoding removes "aws-chunked", which describes the request and not the object,
// from a list of encodings.
func withoutChunkedEncoding(list string) string {
	encodings := slices.DeleteFunc(strings.Split(list, ","), func(e string) bool {
		return strings.EqualFold(strings.TrimSpace(e), "aws-chunked")
	})
	return strings.TrimSpace(strings.Join(encodings, ","))
}
