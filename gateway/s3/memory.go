package s3

import (
	"context"
	"errors"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/transport"
)

// What a request is charged against Config.MemoryBytes.
const (
	// readBytes is for a download: a transfer buffer of 64 KiB, and as much for the buffers of its
	// connection, its stack and its open file.
	readBytes = 128 << 10
	// writeBytes is for an upload or copy, which has a second transfer buffer.
	writeBytes = readBytes + 64<<10
	// listBytes is for a request about a thousand keys or parts.
	listBytes = 1 << 20

	// A document in a request is charged several times, for its parsed form. A small one is part of
	// its request's charge.
	documentCopies     = 2
	smallDocumentBytes = 16 << 10
)

const (
	// largeBufferShare divides Config.MemoryBytes. That part is for the larger buffers which speed
	// up transfers while few are running. No request waits for one.
	largeBufferShare = 4
	// queueTimeout is how long a request waits for memory before it gets SlowDown.
	queueTimeout = 10 * time.Second
	// documentCaller is charged for large documents, because versitygw reads them before the
	// backend learns of their sender. It is not a valid key ID.
	documentCaller = "(documents)"
	// unverifiedCaller is charged for a signed request while versitygw reads the bucket's CORS
	// rules, which it does before it verifies the signature.
	unverifiedCaller = "(unverified)"
)

// reservation is memory that a request holds until its end. The zero value is none.
type reservation struct {
	caller string
	bytes  int64
}

// requestBytes returns the charge for a request.
func requestBytes(rc *fasthttp.RequestCtx, domain string) int64 {
	switch isObject := objectKey(&rc.Request, domain) != ""; {
	case rc.IsPut(), transport.IsUpload(rc, domain):
		return writeBytes
	case rc.IsHead(), isObject && !rc.QueryArgs().Has("uploadId"):
		return readBytes
	}
	return listBytes
}

// reserveDocument charges for a large body that versitygw will read into memory.
func (r *request) reserveDocument(rc *fasthttp.RequestCtx) (err error) {
	if n := rc.Request.Header.ContentLength(); n > smallDocumentBytes && !transport.IsUpload(rc, r.server.cfg.Domain) {
		r.document, err = r.reserve(documentCaller, documentCopies*int64(n))
	}
	return err
}

// reserveOnce charges the request to its access key. Anonymous callers share one account.
func (r *request) reserveOnce(rc *fasthttp.RequestCtx) (err error) {
	caller := r.key.ID
	if caller == "" && len(credentialOf(rc)) > 0 {
		caller = unverifiedCaller
	}
	if held := r.memory; held.bytes > 0 && held.caller != caller { // The caller has been verified.
		r.server.memory.Release(held.caller, held.bytes)
		r.memory = reservation{}
	}
	if r.memory.bytes == 0 {
		r.memory, err = r.reserve(caller, requestBytes(rc, r.server.cfg.Domain))
	}
	return err
}

func (r *request) reserve(caller string, bytes int64) (reservation, error) {
	ctx, cancel := context.WithTimeout(r, queueTimeout)
	defer cancel()
	switch err := r.server.memory.Acquire(ctx, caller, bytes); {
	case err == nil:
		return reservation{caller, bytes}, nil
	case errors.Is(err, context.Canceled):
		return reservation{}, err
	}
	return reservation{}, cfs.Errorf("", cfs.Overloaded, "the gateway has no memory for more requests of this key")
}

func (r *request) releaseMemory() {
	for _, held := range [...]reservation{r.memory, r.document} {
		if held.bytes > 0 {
			r.server.memory.Release(held.caller, held.bytes)
		}
	}
	r.memory, r.document = reservation{}, reservation{}
}
