package s3

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/prometheus/client_golang/prometheus"
	vgwmetrics "github.com/versity/versitygw/metrics"
	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// unknownAction labels a request that was refused before its action was known.
const unknownAction = "unknown"

// observer records the metrics and traces of requests, and logs failures of the gateway.
type observer struct {
	requests, errors, bytes *prometheus.CounterVec
	seconds                 *prometheus.HistogramVec
	log                     *slog.Logger
	warnings                rate.Sometimes
}

func newObserver(log *slog.Logger) *observer {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	o := &observer{
		requests: counter("claudefs_s3_requests_total", "S3 requests completed.", "op"),
		errors:   counter("claudefs_s3_errors_total", "S3 requests that returned an error.", "op", "code"),
		bytes:    counter("claudefs_s3_bytes_total", "Object data of successful S3 downloads and uploads.", "direction"),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "claudefs_s3_request_seconds", Help: "Time from the headers of an S3 request to the end of its response.",
			Buckets: prometheus.ExponentialBuckets(50e-6, 4, 12), // from a cache hit to a large object
		}, []string{"op"}),
		log: log, warnings: rate.Sometimes{First: 10, Interval: time.Second},
	}
	o.bytes.WithLabelValues("read")
	o.bytes.WithLabelValues("written")
	return o
}

// Send implements versitygw's metrics.Manager. It receives the outcome of each request.
func (o *observer) Send(c fiber.Ctx, err error, action string, count int64, _ int) {
	r, ok := c.RequestCtx().UserValue(requestKey{}).(*request)
	if !ok {
		return
	}
	if r.err = err; action != vgwmetrics.ActionUndetected {
		r.action = strings.TrimPrefix(action, "s3_")
	}
	switch {
	case err != nil || count <= 0:
	case action == vgwmetrics.ActionGetObject:
		o.bytes.WithLabelValues("read").Add(float64(count))
	case action == vgwmetrics.ActionPutObject, action == vgwmetrics.ActionUploadPart, action == vgwmetrics.ActionPostObject:
		o.bytes.WithLabelValues("written").Add(float64(count))
	}
}

// SendWithBucket implements versitygw's metrics.Manager. The metrics have no label for the bucket.
func (o *observer) SendWithBucket(c fiber.Ctx, err error, action string, count int64, status int, _ string) {
	o.Send(c, err, action, count, status)
}

// Close implements versitygw's metrics.Manager.
func (o *observer) Close() {}

func (o *observer) end(r *request) {
	took, action, outcome := time.Since(r.start), cmp.Or(r.action, unknownAction), cfs.KindOK.Name()
	if r.err != nil {
		response := keyspace.S3Error(r.err).BaseError()
		outcome = response.Code
		o.errors.WithLabelValues(action, outcome).Inc()
		// The client has been told nothing about the cause of these.
		if status := response.HTTPStatusCode; status == http.StatusInternalServerError || outcome == "ServiceUnavailable" {
			o.warnings.Do(func() { o.log.Warn("request failed", "op", action, "key_id", r.key.ID, "err", cmp.Or(r.cause, r.err)) })
		}
	}
	r.trace.End(took, outcome)
	o.seconds.WithLabelValues(action).Observe(took.Seconds())
	o.requests.WithLabelValues(action).Inc()
	if o.log.Enabled(r, slog.LevelDebug) {
		o.log.Debug("request", "op", action, "key_id", r.key.ID, "outcome", outcome, "took", took)
	}
}

// registerMetrics registers the gateway's metrics until the server is closed.
func (s *Server) registerMetrics(context.Context) error {
	if s.cfg.Registerer == nil {
		return nil
	}
	connections := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "claudefs_s3_connections", Help: "Open connections."},
		func() float64 { return float64(s.http.Connections()) })
	inFlight := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "claudefs_s3_requests_in_flight", Help: "Requests whose response has not been sent yet."},
		func() float64 { return float64(s.inFlight.Load()) })
	o := s.observer
	for _, c := range []prometheus.Collector{o.requests, o.errors, o.bytes, o.seconds, connections, inFlight} {
		if err := s.cfg.Registerer.Register(c); err != nil {
			return cfs.E("register S3 metrics", cfs.Usage, err)
		}
		s.registered = append(s.registered, c)
	}
	return nil
}
