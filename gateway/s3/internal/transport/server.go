package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/gateway/internal/contact"
)

const (
	// maxHeaderBytes bounds the request line and the headers together, as in AWS.
	maxHeaderBytes = 8 << 10
	// writeBufferBytes lets a small object leave with its headers in one system call.
	writeBufferBytes = 16 << 10
	// idleTimeout is how long a connection is kept between requests.
	idleTimeout = 2 * time.Minute
)

var errNoConnection = s3err.APIError{
	Code: "SlowDown", HTTPStatusCode: fasthttp.StatusServiceUnavailable,
	Description: "All of the gateway's connections have requests in flight. Try again.",
}

// Config configures a Server.
type Config struct {
	TLS *tls.Config // nil for plain HTTP
	// Handler is versitygw's router.
	Handler fasthttp.RequestHandler
	// Domain is the suffix of the hosts that name a bucket, or empty.
	Domain string
	// MaxConnections bounds the connections that serve any request. 0 means DefaultMaxConnections.
	MaxConnections int
	// IsProbe reports whether a request is a health check, which is served even beyond that limit.
	IsProbe func(*fasthttp.RequestCtx) bool
	// StallTimeout bounds the arrival of a request's headers, and every pause in a body.
	StallTimeout time.Duration
	// Context is the parent of the requests' contexts, and Contact, if set, applies its rules.
	Context context.Context
	Contact *contact.Monitor
	Logger  *slog.Logger
}

// Server is a running HTTP server.
type Server struct {
	cfg      Config
	listener *listener
	http     *fasthttp.Server
	served   chan struct{}
}

// Serve serves connections from l, which the Server closes.
func Serve(l net.Listener, cfg Config) *Server {
	s := &Server{cfg: cfg, served: make(chan struct{})}
	s.listener = newListener(l, &cfg)
	s.http = &fasthttp.Server{
		Handler: s.handle, ErrorHandler: rejectMalformed, Name: "ClaudeFS", Logger: logger{cfg.Logger},
		ReadBufferSize: maxHeaderBytes, WriteBufferSize: writeBufferBytes,
		ReadTimeout: cfg.StallTimeout, IdleTimeout: idleTimeout, CloseOnShutdown: true,
		StreamRequestBody: true, ConnState: noteState,
		// Otherwise a form is spooled to local files before its sender is authenticated.
		DisablePreParseMultipartForm: true,
		// Otherwise errors quote the request, which may hold a signature.
		SecureErrorLogMessage: true,
	}
	l = s.listener
	if cfg.TLS != nil {
		l = tls.NewListener(l, cfg.TLS)
	}
	go func() {
		defer close(s.served)
		if err := s.http.Serve(l); err != nil {
			cfg.Logger.Error("the S3 port accepts no more connections", "err", err)
		}
	}()
	return s
}

func (s *Server) handle(rc *fasthttp.RequestCtx) {
	_ = rc.Conn().SetReadDeadline(time.Time{}) // The deadline was for the headers.
	c := connOf(rc)
	c.answered = false     // A pipelined request needs no Read before its body.
	if !c.usage.resume() { // The connection is closed, so its client will send the request again.
		closeAfterResponse(rc)
		return
	}
	if c.spare.Load() && !s.admitSpare(rc, c) {
		return
	}
	b, err := openBody(rc, s.cfg.Domain)
	if err != nil {
		reject(rc, err)
		return
	}
	s.cfg.Handler(rc)
	c.watch.stop(c)
	// A stale connection would refuse the client's retry too.
	if !b.finish(rc) || c.requests.IsStale() {
		closeAfterResponse(rc)
	}
	c.answered = true
}

// admitSpare reports whether the request of a spare connection may run, and otherwise refuses it.
func (s *Server) admitSpare(rc *fasthttp.RequestCtx, c *conn) bool {
	const chunked = -1
	length := rc.Request.Header.ContentLength()
	hasBody := length > 0 || length == chunked // Its sender could keep the spare place.
	if !hasBody && s.cfg.IsProbe != nil && s.cfg.IsProbe(rc) {
		rc.SetConnectionClose()
		return true
	}
	if s.listener.promote(c) {
		return true
	}
	reject(rc, errNoConnection)
	c.usage.rest(s.listener.now() + firstRequestTime) // Its lingering must not keep a probe out.
	return false
}

// noteState protects a connection from the first byte of a request. A spare one is protected only
// when its headers are complete, or else slow senders could keep a probe out.
func noteState(nc net.Conn, state fasthttp.ConnState) {
	if c := unwrap(nc); state == fasthttp.StateActive && !c.spare.Load() {
		c.answered = false // The rest of a pipelined request may still have to be read.
		c.usage.resume()
	}
}

// rejectMalformed responds to a request that could not be read.
func rejectMalformed(rc *fasthttp.RequestCtx, err error) {
	if _, ok := errors.AsType[*fasthttp.ErrSmallBuffer](err); ok {
		reject(rc, s3err.GetRequestHeaderSectionTooLargeErr(maxHeaderBytes))
	} else if errors.Is(err, os.ErrDeadlineExceeded) {
		reject(rc, errTimeout)
	} else {
		reject(rc, s3err.GetAPIError(s3err.ErrCannotParseHTTPRequest))
	}
}

func reject(rc *fasthttp.RequestCtx, err s3err.S3Error) {
	rc.SetStatusCode(err.StatusCode())
	rc.SetContentType("application/xml")
	requestID, hostID := utils.NewS3RequestID(), utils.NewS3HostID()
	rc.Response.Header.Set(utils.HeaderAmzRequestID, requestID)
	rc.Response.Header.Set(utils.HeaderAmzID2, hostID)
	rc.SetBody(err.XMLBody(requestID, hostID))
	closeAfterResponse(rc)
}

// closeAfterResponse ends a connection on which a part of the request may be unread.
func closeAfterResponse(rc *fasthttp.RequestCtx) {
	rc.SetConnectionClose()
	connOf(rc).linger.Store(true)
}

// Connections returns the number of open connections.
func (s *Server) Connections() int {
	s.listener.mu.Lock()
	defer s.listener.mu.Unlock()
	return len(s.listener.conns)
}

// ReachedLimit reports whether a new connection has met the limit within the given time.
func (s *Server) ReachedLimit(within time.Duration) bool {
	s.listener.mu.Lock()
	defer s.listener.mu.Unlock()
	return !s.listener.lastFull.IsZero() && time.Since(s.listener.lastFull) < within
}

// Close stops accepting requests, and waits for those in flight. When ctx ends, it breaks their
// connections, calls cancel, which must make their handlers return, and waits again.
func (s *Server) Close(ctx context.Context, cancel func()) {
	_ = s.listener.Close() // Shutdown does not close it if Serve has not started yet.
	<-s.served
	_ = s.http.ShutdownWithContext(ctx) // It reports the closed listener, or the end of ctx.
	s.listener.abort()
	cancel()
	s.listener.open.Wait()
}

// logger receives fasthttp's messages, which are about the faults of clients.
type logger struct{ log *slog.Logger }

// Printf implements fasthttp.Logger.
func (l logger) Printf(format string, args ...any) {
	l.log.Debug("HTTP server", "message", fmt.Sprintf(format, args...))
}
