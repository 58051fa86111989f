package nfs

import (
	"context"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs3"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nlm"
)

// Operations returns the names of a gateway's operations, as metrics and traces show them.
func Operations() []string {
	names := slices.Concat(nfs3.Operations(), nfs4.Operations(), nlm.Operations())
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" || name == "null" })
}

// registerMetrics registers the metrics of the operations and of the transport.
func (s *Server) registerMetrics(context.Context) error {
	gauge := func(name, help string, value func() int64) prometheus.Collector {
		opts := prometheus.GaugeOpts{Name: name, Help: help}
		return prometheus.NewGaugeFunc(opts, func() float64 { return float64(value()) })
	}
	counter := func(name, help string, labels prometheus.Labels, value func() uint64) prometheus.Collector {
		opts := prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels}
		return prometheus.NewCounterFunc(opts, func() float64 { return float64(value()) })
	}
	dropped := func(reason string, value func() uint64) prometheus.Collector {
		return counter("claudefs_nfs_dropped_connections_total", "Connections that the gateway closed.",
			prometheus.Labels{"reason": reason}, value)
	}
	return s.register(
		s.observer,
		gauge("claudefs_nfs_connections", "Open connections.", func() int64 { return s.rpc.Stats().Conns }),
		gauge("claudefs_nfs_missing_exports", "Exported paths that are not served because the directory was not found.",
			func() int64 { return int64(s.exports.Table().Missing()) }),
		gauge("claudefs_nfs_requests_in_flight", "Calls that have not been answered yet.",
			func() int64 { return s.rpc.Stats().Calls }),
		gauge("claudefs_nfs_buffer_bytes", "Memory in use for large requests and replies.",
			func() int64 { return s.rpc.Stats().BufferBytes }),
		counter("claudefs_nfs_rpc_errors_total", "Calls that got an RPC error, such as malformed arguments.",
			nil, func() uint64 { return s.rpc.Stats().Rejected }),
		counter("claudefs_nfs_replayed_total", "NFSv3 retransmissions answered from the duplicate request cache.",
			nil, s.nfs3.Replays),
		dropped("stalled", func() uint64 { return s.rpc.Stats().Stalled }),
		dropped("malformed", func() uint64 { return s.rpc.Stats().Malformed }),
		dropped("limit", func() uint64 { return s.rpc.Stats().Evicted }),
	)
}

// register registers collectors until the server is closed.
func (s *Server) register(collectors ...prometheus.Collector) error {
	if s.cfg.Registerer == nil {
		return nil
	}
	for _, c := range collectors {
		if err := s.cfg.Registerer.Register(c); err != nil {
			return cfs.E("register NFS metrics", cfs.Usage, err)
		}
		s.onStop(func() { s.cfg.Registerer.Unregister(c) })
	}
	return nil
}
