package scrape

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/wire"
)

// Server is what a process serves on its metrics port: /metrics, and /healthz where Healthy is given.
type Server struct {
	Registry *prometheus.Registry // the figures of the Go runtime and of the process are added to them
	Healthy  func() error         // nil for no /healthz
	// TLS says who may ask: whoever it trusts, for as long as it does. nil: everybody, unencrypted.
	TLS    *wire.TLS
	Logger *slog.Logger
}

// Serve answers on ln, which it closes, until stop is called.
func (s Server) Serve(ln net.Listener) (stop func()) {
	s.Registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), buildInfo())
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(prometheus.Gatherers{allocations(), s.Registry}, promhttp.HandlerOpts{Registry: s.Registry}))
	if s.Healthy != nil {
		mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
			if err := s.Healthy(); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			_, _ = w.Write([]byte("ok\n"))
		})
	}
	srv := &http.Server{Handler: mux, ReadTimeout: timeout, WriteTimeout: timeout, ErrorLog: slog.NewLogLogger(s.Logger.Handler(), slog.LevelDebug)}
	srv.SetKeepAlivesEnabled(false) // so that every answer is to a certificate that is valid now
	if s.TLS != nil {
		srv.Handler = s.judged(mux)
		ln = tls.NewListener(ln, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.TLS.Config(), nil }})
	}
	var done sync.WaitGroup
	done.Go(func() {
		if err := srv.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			s.Logger.Error("the metrics server ended", "err", err)
		}
	})
	return func() {
		_ = srv.Close()
		done.Wait()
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
			http.Error(w, "no certificate was shown: ask with one of this cluster (cfs admin enrol)", http.StatusForbidden)
			return
		}
		if _, err := s.TLS.Judge(certs); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
