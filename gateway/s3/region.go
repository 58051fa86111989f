package s3

import (
	"bytes"
	"encoding/xml"
	"io"
	"log/slog"
	"sync"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
)

const (
	// maxRouters bounds the regions whose routers are kept, at under 2 MiB for each.
	maxRouters = 32
	// maxRegionBytes bounds the name of a region.
	maxRegionBytes = 64
	// maxFormFieldBytes is how much of a form is searched for its credential. S3 allows 20 KB of
	// fields before the file.
	maxFormFieldBytes = 32 << 10
)

// anyRegion serves each request in the region for which it is signed. A router of versitygw accepts
// only one region, so each gets its own.
type anyRegion struct {
	newRouter func(region string) (fasthttp.RequestHandler, error)
	fallback  fasthttp.RequestHandler // for DefaultRegion, and for requests without a signature
	log       *slog.Logger

	mu      sync.Mutex
	routers map[string]fasthttp.RequestHandler
}

func (a *anyRegion) handle(rc *fasthttp.RequestCtx) {
	if body, ok := rc.UserValue(string(utils.ContextKeyBodyReader)).(io.Reader); ok && rc.IsPost() {
		a.handleForm(rc, body)
		return
	}
	a.router(signedRegion(credentialOf(rc)))(rc)
}

// credentialOf returns the header or query value that holds a request's credential.
func credentialOf(rc *fasthttp.RequestCtx) []byte {
	if header := rc.Request.Header.Peek(fasthttp.HeaderAuthorization); len(header) > 0 {
		return header
	}
	return rc.QueryArgs().Peek("X-Amz-Credential")
}

// handleForm serves a browser's upload, whose credential is in its body.
func (a *anyRegion) handleForm(rc *fasthttp.RequestCtx, body io.Reader) {
	fields, _ := io.ReadAll(io.LimitReader(body, maxFormFieldBytes)) // The body repeats its error.
	body = io.MultiReader(bytes.NewReader(fields), body)

	// fasthttp recycles the stream of a request when it is replaced, so the router gets a copy.
	form := new(fasthttp.RequestCtx)
	form.Init2(rc.Conn(), rc.Logger(), false)
	rc.Request.Header.CopyTo(&form.Request.Header)
	form.Request.SetBodyStream(body, rc.Request.Header.ContentLength())
	form.SetUserValue(string(utils.ContextKeyBodyReader), body)
	defer form.ResetUserValues() // This ends the request.
	a.router(signedRegion(fields))(form)
	form.Response.CopyTo(&rc.Response)
}

// signedRegion returns the region of the first credential in text, or DefaultRegion. The router
// verifies the signature, which covers the region.
func signedRegion(text []byte) string {
	scope, _, found := bytes.Cut(text, []byte("/s3/aws4_request"))
	region := scope[bytes.LastIndexByte(scope, '/')+1:]
	// Responses repeat the region in their headers.
	unprintable := func(r rune) bool { return r <= ' ' || r > '~' }
	if !found || len(region) > maxRegionBytes || bytes.ContainsFunc(region, unprintable) {
		return DefaultRegion
	}
	return string(region)
}

func (a *anyRegion) router(region string) fasthttp.RequestHandler {
	if region == DefaultRegion {
		return a.fallback
	}
	a.mu.Lock()
	router := a.routers[region]
	a.mu.Unlock()
	if router != nil {
		return router
	}
	// The lock is not held meanwhile, so that a caller who invents regions delays no other.
	router, err := a.newRouter(region)
	if err != nil {
		a.log.Error("cannot serve a region", "region", region, "err", err)
		return a.fallback
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.routers) >= maxRouters {
		clear(a.routers)
	}
	a.routers[region] = router
	return router
}

// allowMissingLocation returns a handler that lets CreateBucket omit its location constraint, which
// versitygw requires outside DefaultRegion. Its only switch for that also accepts any region in the
// signature and the constraint, so the handler checks the first, and checkLocation the second.
func allowMissingLocation(region string) fiber.Handler {
	return func(c fiber.Ctx) error {
		rc := c.RequestCtx()
		if region != DefaultRegion && rc.IsPut() && requestOf(rc).objectKey == "" && signedRegion(credentialOf(rc)) == region {
			utils.ContextKeyAnyRegion.Set(c, true)
		}
		return c.Next()
	}
}

// checkLocation refuses a CreateBucket whose location constraint names another region.
func checkLocation(rc *fasthttp.RequestCtx) error {
	var config struct{ LocationConstraint *string }
	_ = xml.Unmarshal(rc.Request.Body(), &config) // versitygw has refused a malformed body.
	if where := config.LocationConstraint; where != nil && *where != rc.UserValue(string(utils.ContextKeyRegion)) {
		return s3err.GetInvalidLocationConstraintErr(*where)
	}
	return nil
}
