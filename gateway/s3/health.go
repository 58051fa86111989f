package s3

import (
	"context"
	"net/http"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"

	"github.com/claudefs/claudefs/internal/ratelimit"
)

const (
	// healthPath is not a valid bucket name, so it hides no bucket.
	healthPath = "/_health"
	// healthTimeout outlasts the election of a leader.
	healthTimeout = 3 * time.Second
	// limitWarningTime is how long AtConnectionLimit remembers the limit.
	limitWarningTime = 10 * time.Minute
)

// isProbe reports whether a request is a health check.
func (s *Server) isProbe(rc *fasthttp.RequestCtx) bool {
	reads := rc.IsGet() || rc.IsHead()
	return reads && string(rc.URI().PathOriginal()) == healthPath && objectKey(&rc.Request, s.cfg.Domain) == ""
}

// AtConnectionLimit reports whether the gateway has had to close an idle connection, or to refuse a
// new one, in the last ten minutes.
func (s *Server) AtConnectionLimit() bool { return s.http.ReachedLimit(limitWarningTime) }

// health answers a load balancer's check, and passes other requests on. The gateway is healthy if
// the leader answers and the root exists. Concurrent checks share one query.
func (s *Server) health(c fiber.Ctx) error {
	if !s.isProbe(c.RequestCtx()) {
		return c.Next()
	}
	_, err, _ := s.probes.Do("", func() (any, error) {
		ctx, cancel := context.WithTimeout(s.ctx, healthTimeout)
		defer cancel()
		if err := s.contact.Probe(ctx); err != nil {
			return nil, err
		}
		// The attributes are usually cached. A miss must not wait behind the requests of a busy gateway.
		return s.fs.GetAttr(ratelimit.Exempt(ctx), s.fs.Root())
	})
	if err != nil {
		return c.Status(http.StatusServiceUnavailable).SendString("cannot reach the exported directory\n")
	}
	return c.SendString("ok\n")
}
