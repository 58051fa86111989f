package s3

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/s3/internal/keys"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/object"
	"github.com/claudefs/claudefs/gateway/s3/internal/transport"
	"github.com/claudefs/claudefs/internal/optrace"
)

// requestKey is the key of a request, both in fasthttp's user values and in its own context.
type requestKey struct{}

// request is the state of an HTTP request, and the context for its calls of vfs. fasthttp's own
// context is unfit for that: it is reused, and it ends as soon as a shutdown begins.
type request struct {
	context.Context
	server *Server
	start  time.Time
	trace  optrace.Op
	fiber  fiber.Ctx // valid only until the handlers return

	key              cfs.AccessKey // zero until the caller is authenticated
	memory, document reservation
	// guestOf holds the ACLs of the buckets in which the key is a guest; see readACL.
	guestOf map[string]auth.ACL
	// objectKey is read from the path before versitygw replaces that with its decoded form.
	objectKey string
	// isUpload is set if the backend reads the body. It too depends on the original path.
	isUpload bool
	// ifMatchAny is set if normalizeHeaders has removed the header "If-Match: *".
	ifMatchAny bool
	// policyBroadened is set if policy.Effective has broadened a Deny that the request has met.
	policyBroadened bool
	// checkedKey is the key that is being authorized, if the gateway and not versitygw has chosen it.
	checkedKey string
	// omittedMarker is the NextMarker of a ListObjects without a delimiter, which versitygw drops.
	omittedMarker string
	// The outcome, which observer.Send sets.
	action string
	err    error
	cause  error // the backend's error behind err
}

// traceKinds maps HTTP methods to the kinds of their traces.
var traceKinds = map[string]string{
	http.MethodGet: optrace.S3Get, http.MethodHead: optrace.S3Head, http.MethodPut: optrace.S3Put,
	http.MethodPost: optrace.S3Post, http.MethodDelete: optrace.S3Delete,
}

// admit is the first handler of a request.
func (s *Server) admit(c fiber.Ctx) error {
	rc := c.RequestCtx()
	r := &request{Context: transport.Context(rc).For(kindOf(rc)), server: s, start: time.Now(), fiber: c}
	r.objectKey, r.isUpload = objectKey(&rc.Request, s.cfg.Domain), transport.IsUpload(rc, s.cfg.Domain)
	r.trace.Begin(s.cfg.Client.Traces(), 0, r.start)
	r.trace.Is(traceKinds[c.Method()], 0)
	rc.SetUserValue(requestKey{}, r)
	defer r.delayRefusal(rc)
	var refusal s3err.APIError
	// versitygw's own limit ends with the handler, before an object's data is sent.
	if n := s.inFlight.Add(1); s.cfg.MaxRequests > 0 && n > int64(s.cfg.MaxRequests) {
		refusal = s3err.GetAPIError(s3err.ErrSlowDown)
	} else if r.cause = contact.Await(r); r.cause != nil {
		refusal = keyspace.S3Error(r.cause).BaseError()
	} else if feature := unsupported(c.Request(), s.cfg.Domain); feature != "" {
		refusal = notImplemented(feature)
	} else if r.cause = r.reserveDocument(rc); r.cause != nil {
		refusal = keyspace.S3Error(r.cause).BaseError()
	} else if err := c.Next(); err != nil {
		return err
	} else {
		return r.amendResponse(c)
	}
	return r.refuse(c, refusal)
}

// refuse makes an error the response to a request.
func (r *request) refuse(c fiber.Ctx, refusal s3err.APIError) error {
	r.err = refusal
	c.Response().Header.SetContentType(fiber.MIMEApplicationXML)
	return c.Status(refusal.StatusCode()).Send(refusal.XMLBody(utils.EnsureRequestIDs(c)))
}

// delayRefusal holds back a response that asks for a retry, while a retry would fail too.
func (r *request) delayRefusal(rc *fasthttp.RequestCtx) {
	if rc.Response.StatusCode() == http.StatusServiceUnavailable {
		r.releaseMemory() // The reads that wait for the cluster will need it.
		contact.DelayRefusal(r, transport.LastRead(rc))
	}
}

// Value implements context.Context.
func (r *request) Value(key any) any {
	switch key {
	case optrace.Key{}:
		return &r.trace
	case requestKey{}:
		return r
	}
	return r.Context.Value(key)
}

// Close ends the request. fasthttp calls it after it has sent the response.
func (r *request) Close() error {
	r.server.observer.end(r)
	r.releaseMemory()
	r.server.inFlight.Add(-1)
	return nil
}

// httpOf returns the HTTP request behind a context that versitygw has passed to the backend.
func httpOf(ctx context.Context) *fasthttp.RequestCtx { return ctx.(*fasthttp.RequestCtx) }

func requestOf(rc *fasthttp.RequestCtx) *request { return rc.UserValue(requestKey{}).(*request) }

// accountOf returns the ID of the access key that has signed a request, or "".
func accountOf(rc *fasthttp.RequestCtx) string {
	account, _ := rc.UserValue(string(utils.ContextKeyAccount)).(auth.Account)
	return account.Access
}

// authenticate returns a context with the credentials of the account that versitygw has verified,
// or with anonymous ones if there is none.
func (r *request) authenticate(rc *fasthttp.RequestCtx) (context.Context, error) {
	id, umask := accountOf(rc), r.server.cfg.Umask
	if id == "" {
		return keyspace.WithCred(r, keyspace.AnonymousCred(umask)), nil
	}
	if r.key.ID != id { // An account has no supplementary groups.
		key, err := r.server.keys[kindOf(rc)].Get(id)
		if errors.Is(err, auth.ErrNoSuchUser) {
			err = s3err.GetInvalidAccessKeyIdErr(id)
		}
		if err != nil {
			return nil, err
		}
		r.key = key
	}
	ctx := keyspace.WithCred(r, cfs.Cred{UID: r.key.UID, GID: r.key.GID, Groups: r.key.Groups, Umask: umask})
	for bucket := range r.guestOf {
		ctx = keyspace.WithGuest(ctx, bucket)
	}
	return ctx, nil
}

// ownerID returns the ID that a response shows for a user. Clients expect to own what they have
// created, so the caller's own user has the ID of the caller's key.
func ownerID(ctx context.Context, uid uint32) string {
	if r, ok := ctx.Value(requestKey{}).(*request); ok && r.key.ID != "" && r.key.UID == uid {
		return r.key.ID
	}
	return keys.UserID(uid)
}

// call runs a backend method for versitygw. It gives the method a copy of its input and the
// request's own context, and converts its error. For a change, it is a step with a deadline.
func call[In, Out any](ctx context.Context, in In, method func(context.Context, In) (Out, error)) (Out, error) {
	rc := httpOf(ctx)
	return invoke(ctx, in, func(ctx context.Context, in In) (Out, error) {
		switch {
		case isBatch(rc):
			return inStep(ctx, contact.BatchStep, in, method)
		case isChange(rc):
			ctx, cancel := contact.WithDeadline(ctx, transport.LastRead(rc))
			defer cancel()
			return inStep(ctx, contact.Step, in, method)
		}
		return method(ctx, in)
	})
}

// callLong is like call, for a change whose duration depends on the amount of data. It goes on
// while its client is connected. A transfer ends its first step, and it starts the others itself.
func callLong[In, Out any](ctx context.Context, in In, method func(context.Context, In) (Out, error)) (Out, error) {
	return invoke(ctx, in, func(ctx context.Context, in In) (Out, error) { return inStep(ctx, contact.Step, in, method) })
}

// stepRunner is contact.Step or contact.BatchStep.
type stepRunner func(context.Context, func(context.Context) error) error

func inStep[In, Out any](ctx context.Context, run stepRunner, in In, method func(context.Context, In) (Out, error)) (out Out, _ error) {
	err := run(ctx, func(ctx context.Context) (err error) {
		out, err = method(ctx, in)
		return err
	})
	return out, err
}

func isChange(rc *fasthttp.RequestCtx) bool { return !rc.IsGet() && !rc.IsHead() && !rc.IsOptions() }

// isBatch reports whether a request is a DeleteObjects.
func isBatch(rc *fasthttp.RequestCtx) bool { return rc.IsPost() && rc.QueryArgs().Has("delete") }

func kindOf(rc *fasthttp.RequestCtx) contact.Kind {
	if isChange(rc) {
		return contact.Change
	}
	return contact.Read
}

// invoke is the part that call and callLong share.
func invoke[In, Out any](ctx context.Context, in In, method func(context.Context, In) (Out, error)) (out Out, err error) {
	rc := httpOf(ctx)
	r := requestOf(rc)
	// An upload reads the connection itself, and starts the watch when it has all its data.
	if isChange(rc) && !r.isUpload {
		transport.WatchHangUp(rc)
	}
	if ctx, err = r.authenticate(rc); err != nil {
		return out, err
	}
	if err := r.reserveOnce(rc); err != nil {
		r.cause = err
		return out, keyspace.S3Error(err)
	}
	cloneStrings(&in)
	if out, err = method(object.WithOptions(ctx, objectOptions(rc)), in); err != nil {
		r.cause = err
		return out, keyspace.S3Error(err)
	}
	return out, nil
}

// do is like call for a method without a result.
func do[In any](ctx context.Context, in In, method func(context.Context, In) error) error {
	_, err := call(ctx, in, func(ctx context.Context, in In) (struct{}, error) { return struct{}{}, method(ctx, in) })
	return err
}
