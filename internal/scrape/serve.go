package scrape

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/wire"
)

// Server is what a process serves on its metrics port: /metrics, and /healthz where Healthy is given.
type Server struct {
	Registry *prometheus.Registry // the figures of the Go runtime and of the process are added to them
	Healthy  func() error         // nil for no /healthz
	// TLS says who may ask: whoever it trusts, for as long as it does. nil: everybody, unencrypted.
	TLS *wire.TLS
	// Public lets everyone ask over plain HTTP, although the process has TLS.
	Public bool
	Logger *slog.Logger
	// Cluster, if not nil, collects metrics that take requests to other processes. A request with
	// ?cluster=off leaves them out, so that it does not disturb a measurement.
	Cluster prometheus.Collector
	// Redact, if not nil, may change each metric family before it is sent.
	Redact func(*dto.MetricFamily)
}

// maxConns bounds the open connections of a metrics port.
const maxConns = 64

// ownOnly is the query that leaves out Server.Cluster.
const ownOnly = "cluster=off"

// Serve serves HTTP on ln until stop is called, and then closes ln. Several servers may share a
// registry.
func (s Server) Serve(ln net.Listener) (stop func()) {
	process := prometheus.NewRegistry()
	process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), buildInfo(), newCertificateExpiry(s.TLS))
	cluster := prometheus.NewRegistry()
	if s.Cluster != nil {
		cluster.MustRegister(s.Cluster)
	}
	own, all := s.handler(allocations(), process, s.Registry), s.handler(allocations(), process, s.Registry, cluster)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery == ownOnly {
			own.ServeHTTP(w, r)
		} else {
			all.ServeHTTP(w, r)
		}
	})
	if s.Healthy != nil {
		mux.HandleFunc("GET /healthz", s.health)
	}
	return s.serve(ln, mux)
}

// ServeHealth is like Server.Serve, but serves only /_health, to everyone and over plain HTTP. It
// is for load balancers, which have no certificate of the cluster.
func ServeHealth(ln net.Listener, healthy func() error, log *slog.Logger) (stop func()) {
	s, mux := Server{Healthy: healthy, Logger: log}, http.NewServeMux()
	mux.HandleFunc("GET /_health", s.health)
	return s.serve(ln, mux)
}

func (s Server) health(w http.ResponseWriter, _ *http.Request) {
	if err := s.Healthy(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_, _ = w.Write([]byte("ok\n"))
}

func (s Server) serve(ln net.Listener, mux *http.ServeMux) (stop func()) {
	srv := &http.Server{Handler: mux, ReadTimeout: timeout, WriteTimeout: timeout, ErrorLog: slog.NewLogLogger(s.Logger.Handler(), slog.LevelDebug)}
	srv.ConnState = limitConns(maxConns)
	srv.SetKeepAlivesEnabled(false) // Every request then checks the certificate again.
	if s.TLS != nil && !s.Public {
		srv.Handler = s.judged(mux)
		ln = tls.NewListener(ln, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.TLS.Config(), nil }})
	}
	var done sync.WaitGroup
	done.Go(func() {
		if err := srv.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			s.Logger.Error("metrics server failed", "err", err)
		}
	})
	return func() {
		_ = srv.Close()
		done.Wait()
	}
}

// handler serves the redacted metrics of the sources.
func (s Server) handler(sources ...prometheus.Gatherer) http.Handler {
	gather := func() ([]*dto.MetricFamily, error) {
		families, err := prometheus.Gatherers(sources).Gather()
		if s.Redact != nil {
			for _, family := range families {
				s.Redact(family)
			}
			families = slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return len(f.Metric) == 0 })
		}
		return families, err
	}
	return promhttp.HandlerFor(prometheus.GathererFunc(gather), promhttp.HandlerOpts{Registry: s.Registry})
}

// limitConns returns a ConnState hook that closes new connections while limit others are open.
func limitConns(limit int32) func(net.Conn, http.ConnState) {
	var open atomic.Int32
	return func(conn net.Conn, state http.ConnState) {
		switch {
		case state == http.StateNew && open.Add(1) > limit:
			_ = conn.Close()
		case state == http.StateClosed:
			open.Add(-1)
		}
	}
}

// buildInfo returns a constant gauge whose labels identify the running build.
func buildInfo() prometheus.Collector {
	levels := cfs.SupportedLevels()
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "claudefs_build_info", Help: "Always 1. The labels give the version and the supported feature levels.",
		ConstLabels: prometheus.Labels{"version": version.String(), "min_level": fmt.Sprint(levels.Min), "max_level": fmt.Sprint(levels.Max)},
	}, func() float64 { return 1 })
}

// judged answers whoever is not trusted with the reason alone.
func (s Server) judged(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		certs := r.TLS.PeerCertificates
		if len(certs) == 0 {
			http.Error(w, "client certificate required: get one with \"cfs admin enrol\"", http.StatusForbidden)
			return
		}
		who, err := s.TLS.Judge(certs)
		if err == nil && who.Grant != 0 { // Labels name the volumes of other tenants.
			err = errors.New("a confined certificate cannot read metrics: use one with the role monitor")
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
