package transport

import (
	"bytes"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
)

var errTimeout = s3err.APIError{
	Code: "RequestTimeout", HTTPStatusCode: fasthttp.StatusBadRequest,
	Description: "The client sent no data for too long.",
}

const (
	// MaxDocumentBytes bounds a body that versitygw reads into memory. The largest valid one lists
	// 10,000 parts with their checksums.
	MaxDocumentBytes = 4 << 20
	// maxTailBytes and tailTimeout bound the wait for the end of a chunked body.
	maxTailBytes = 256 << 10
	tailTimeout  = time.Second
)

// body is the body of a request. Unlike fasthttp's reader, it reports truncation, and it can be
// read again after its end.
type body struct {
	stream io.Reader
	left   int // bytes; negative for a chunked body
	err    error
}

// openBody prepares the body of a request. It returns nil if nothing remains on the connection.
func openBody(rc *fasthttp.RequestCtx, domain string) (*body, s3err.S3Error) {
	b := &body{stream: rc.RequestBodyStream(), left: rc.Request.Header.ContentLength()}
	switch {
	case b.stream == nil || b.left == 0:
		return nil, nil
	case IsUpload(rc, domain):
		rc.SetUserValue(string(utils.ContextKeyBodyReader), io.Reader(b))
		return b, nil
	case b.left > MaxDocumentBytes:
		return nil, s3err.GetMaxMessageLengthExceeded(MaxDocumentBytes)
	case b.left > 0:
		return b, nil // It stays on the connection until its sender is authenticated.
	}
	document, err := io.ReadAll(io.LimitReader(b, MaxDocumentBytes+1))
	switch {
	case err != nil:
		return nil, s3err.GetAPIError(s3err.ErrIncompleteBody)
	case len(document) > MaxDocumentBytes:
		return nil, s3err.GetMaxMessageLengthExceeded(MaxDocumentBytes)
	}
	rc.Request.SetBodyRaw(document)
	return nil, nil
}

// IsUpload reports whether versitygw streams the body of a request, instead of buffering it.
func IsUpload(rc *fasthttp.RequestCtx, domain string) bool {
	key := bytes.Trim(rc.Path(), "/")
	if domain == "" || bytes.Index(rc.Host(), []byte("."+domain)) <= 0 {
		_, key, _ = bytes.Cut(key, []byte("/"))
	}
	query := rc.QueryArgs()
	if rc.IsPost() { // a browser's form
		return len(key) == 0 && !query.Has("delete") && len(rc.Request.Header.Peek("X-Amz-Content-Sha256")) == 0
	}
	return rc.IsPut() && len(key) > 0 && len(rc.Request.Header.Peek("X-Amz-Copy-Source")) == 0 &&
		!slices.ContainsFunc([]string{"tagging", "retention", "legal-hold", "acl"}, query.Has)
}

// Read implements io.Reader. Its errors, other than io.EOF, are S3 errors.
func (b *body) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}
	n, err = b.stream.Read(p)
	if b.left > 0 {
		b.left -= n
	}
	switch {
	case err == nil, err == io.EOF && b.left <= 0:
		b.err = err
	case errors.Is(err, os.ErrDeadlineExceeded):
		b.err = errTimeout
	default:
		b.err = s3err.GetAPIError(s3err.ErrIncompleteBody)
	}
	return n, b.err
}

// finish reports whether the body has been read to its end, so that the next request can follow.
// A handler may stop reading an aws-chunked body at its trailer, before the last HTTP chunk.
func (b *body) finish(rc *fasthttp.RequestCtx) bool {
	switch {
	case b == nil || b.err == io.EOF || rc.RequestBodyStream() == nil:
		return true
	case b.left >= 0:
		return b.err == nil && !rc.Response.ConnectionClose()
	}
	_ = rc.Conn().SetReadDeadline(time.Now().Add(tailTimeout)) // Read fails too.
	_, err := io.CopyN(io.Discard, b, maxTailBytes)
	return err == io.EOF
}
