package api

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/apidoc"
	"github.com/claudefs/claudefs/mgmt/internal/audit"
	"github.com/claudefs/claudefs/mgmt/internal/auth"
	"github.com/claudefs/claudefs/mgmt/internal/deleted"
	"github.com/claudefs/claudefs/mgmt/internal/index"
	"github.com/claudefs/claudefs/mgmt/internal/load"
	"github.com/claudefs/claudefs/mgmt/internal/query"
)

const (
	// Prefix starts the path of every versioned route.
	Prefix = "/api/v1/"
	// MaxBodyBytes bounds a request's body. It has room for the longest SQL text with escapes.
	MaxBodyBytes = 256 << 10

	// maxCallerRequests bounds the requests in progress for one token or local user.
	maxCallerRequests = 64
	// Responses above largeBytes share largeBudgetBytes while they are sent, which has room for four
	// of the largest query results. This bounds the memory that slow readers hold.
	largeBytes       = 1 << 20
	largeBudgetBytes = 4 * 129 << 20
	// writeTimeout bounds the transfer of a response.
	writeTimeout = 2 * time.Minute
)

// Config holds the parts behind the API.
type Config struct {
	// Cluster, Index and Deleted return an error until the server has its identity for the cluster.
	Cluster func() (*admin.Client, error)
	Index   func() (*index.Index, error)
	Deleted func() (*deleted.Log, error)
	Query   *query.Engine
	Tokens  *auth.Store
	Audit   *audit.Log
	Load    *load.Sampler
	// UI serves the paths that are not routes. It needs no authentication.
	UI http.Handler
	// URL is the address of the dashboard, with a final slash.
	URL string
	// OwnsHost reports whether a host name or IP address, without a port, belongs to this server.
	OwnsHost func(string) bool
	Logger   *slog.Logger
}

// Handler serves the API. Its http.Server must use [ConnContext].
type Handler struct {
	cfg      Config
	routes   []Route
	metrics  *metrics
	openAPI  func() ([]byte, error)
	failures auth.Limiter
	surveys  surveys
	large    *semaphore.Weighted

	mu       sync.Mutex
	inFlight map[string]int // by caller
}

// New returns a handler.
func New(cfg Config) *Handler {
	return &Handler{
		cfg: cfg, routes: Routes(), metrics: newMetrics(cfg.Index), openAPI: sync.OnceValues(OpenAPI), inFlight: map[string]int{},
		large: semaphore.NewWeighted(largeBudgetBytes),
	}
}

type connKey struct{}

// ConnContext is the http.Server.ConnContext that lets the handler identify a unix socket's peer.
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// call is a request in progress.
type call struct {
	*Handler
	ctx      context.Context
	w        http.ResponseWriter
	r        *http.Request
	route    *Route
	socket   *net.UnixConn // nil for HTTPS
	caller   Caller
	admitted bool // inFlight counts the request
}

// ServeHTTP serves one request.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	setSecurityHeaders(w.Header())
	c := &call{Handler: h, ctx: r.Context(), w: w, r: r}
	c.socket, _ = c.ctx.Value(connKey{}).(*net.UnixConn)
	i := slices.IndexFunc(h.routes, func(route Route) bool { return route.Path == r.URL.Path })
	if i >= 0 {
		c.route = &h.routes[i]
	}
	switch err := c.checkSite(); {
	case err != nil:
		c.respond(nil, c.refuse(err))
	case c.route != nil:
		defer c.leave()
		c.respond(c.serve())
	case strings.HasPrefix(r.URL.Path, "/api/"):
		c.respond(nil, cfs.Errorf("", cfs.NotFound, "no such route: see %sopenapi.json", Prefix))
	default:
		c.limitWrite()
		w.Header().Del("Cache-Control")
		h.cfg.UI.ServeHTTP(w, r)
	}
}

// serve returns the response of a route.
func (c *call) serve() (any, error) {
	if m := c.r.Method; m != c.route.Method && (m != http.MethodHead || c.route.Method != http.MethodGet) {
		c.w.Header().Set("Allow", c.route.Method)
		return nil, newError(CodeMethod, "this route takes the method %s", c.route.Method)
	}
	if c.route.Access != Public {
		if err := c.admit(); err != nil {
			return nil, c.refuse(err)
		}
	}
	in, err := c.decode()
	switch {
	case err != nil:
		return nil, c.refuse(err)
	case c.route.Change:
		return c.serveChange(in)
	}
	return c.route.serve(c, in)
}

// admit authenticates and authorizes the caller, and counts its request until leave is called.
func (c *call) admit() (err error) {
	if c.caller, err = c.authenticate(); err != nil {
		return err
	}
	if err := c.caller.authorize(c.route.Access); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inFlight[c.caller.key()] >= maxCallerRequests {
		return newError(CodeRateLimited, "too many requests in progress: the limit is %d for each token or user", maxCallerRequests)
	}
	c.inFlight[c.caller.key()]++
	c.admitted = true
	return nil
}

func (c *call) leave() {
	if !c.admitted {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	key := c.caller.key()
	if c.inFlight[key]--; c.inFlight[key] == 0 {
		delete(c.inFlight, key)
	}
}

// rawResponse is a response that is not a JSON document of package apidoc.
type rawResponse []byte

// respond sends a document, or an error if there is one.
func (c *call) respond(doc any, err error) {
	status, contentType := http.StatusOK, jsonType
	body, raw := doc.(rawResponse)
	if err == nil && !raw {
		body, err = apidoc.Marshal(doc)
	}
	if size := int64(len(body)); size > largeBytes && c.large.TryAcquire(size) {
		defer c.large.Release(size)
	} else if size > largeBytes {
		err = newError(CodeRateLimited, "too many large responses are being sent: try again later, or ask for fewer rows")
	}
	switch {
	case err != nil:
		e := classify(err)
		status = e.setHeaders(c.w.Header())
		if e.Code == CodeInternal {
			c.cfg.Logger.Error("request failed", "path", c.r.URL.Path, "err", err)
		}
		body, _ = apidoc.Marshal(e) // Strings always encode.
	case raw:
		contentType = c.route.contentType
	}
	c.metrics.observe(c.route, status)
	c.limitWrite()
	c.w.Header().Set("Content-Type", contentType)
	c.w.WriteHeader(status)
	_, _ = c.w.Write(body) // It fails only if the client has gone.
}

// limitWrite keeps a client that does not read from holding its response.
func (c *call) limitWrite() {
	// The connections of net/http support deadlines.
	_ = http.NewResponseController(c.w).SetWriteDeadline(time.Now().Add(writeTimeout))
}
