// Package observe records metrics and traces for the operations of all protocols of a gateway.
//
//	p := observer.Protocol("nfs3", names)
//	...
//	op := p.Begin(ctx, procedure)
//	op.Trace(ino)
//	attr, err := fs.GetAttr(op, ino) // op is the operation's context.
//	op.End(status, err)
package observe

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
)

// Observer holds a gateway's metrics. It is a prometheus.Collector.
type Observer struct {
	requests, errors, bytes *prometheus.CounterVec
	seconds                 *prometheus.HistogramVec
	traces                  *optrace.Recorder
	log                     *slog.Logger
	warnings, refusals      rate.Sometimes
}

// New returns an Observer. traces may be nil.
func New(traces *optrace.Recorder, log *slog.Logger) *Observer {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	return &Observer{
		requests: counter("claudefs_nfs_requests_total", "NFS operations completed.", "protocol", "op"),
		errors:   counter("claudefs_nfs_errors_total", "NFS operations that returned an error.", "protocol", "op", "status"),
		bytes:    counter("claudefs_nfs_bytes_total", "File data read and written over NFS.", "protocol", "direction"),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "claudefs_nfs_request_seconds", Help: "Time to execute an NFS operation.",
			Buckets: prometheus.ExponentialBuckets(5e-6, 4, 12), // from a cache hit to a failover
		}, []string{"protocol", "op"}),
		traces: traces, log: log, warnings: rate.Sometimes{First: 10, Interval: time.Second},
		refusals: rate.Sometimes{First: 10, Interval: time.Minute},
	}
}

func (o *Observer) collectors() []prometheus.Collector {
	return []prometheus.Collector{o.requests, o.errors, o.bytes, o.seconds}
}

// Describe implements prometheus.Collector.
func (o *Observer) Describe(ch chan<- *prometheus.Desc) {
	for _, c := range o.collectors() {
		c.Describe(ch)
	}
}

// Collect implements prometheus.Collector.
func (o *Observer) Collect(ch chan<- prometheus.Metric) {
	for _, c := range o.collectors() {
		c.Collect(ch)
	}
}

// Protocol observes the operations of one protocol.
type Protocol struct {
	// ReadBytes and WrittenBytes count file data.
	ReadBytes, WrittenBytes prometheus.Counter

	observer *Observer
	name     string
	ops      []opMetrics
}

type opMetrics struct {
	name     string
	requests prometheus.Counter
	seconds  prometheus.Observer
}

// Protocol adds a protocol. ops holds the lower-case names of its operations by number, and is
// empty where a number is unused.
func (o *Observer) Protocol(name string, ops []string) *Protocol {
	p := &Protocol{
		ReadBytes: o.bytes.WithLabelValues(name, "read"), WrittenBytes: o.bytes.WithLabelValues(name, "written"),
		observer: o, name: name, ops: make([]opMetrics, len(ops)),
	}
	for i, op := range ops {
		if op != "" {
			p.ops[i] = opMetrics{op, o.requests.WithLabelValues(name, op), o.seconds.WithLabelValues(name, op)}
		}
	}
	return p
}

// Has reports whether an operation number is in use.
func (p *Protocol) Has(op uint32) bool { return op < uint32(len(p.ops)) && p.ops[op].name != "" }

// Refused logs, at a limited rate, why a client may not mount. The client learns no reason.
func (p *Protocol) Refused(client netip.AddrPort, reason string) {
	o := p.observer
	o.refusals.Do(func() { o.log.Warn("refused an NFS client", "protocol", p.name, "client", client, "reason", reason) })
}

// Op is an operation in progress, and the context for its calls of vfs.
type Op struct {
	context.Context
	protocol *Protocol
	metrics  *opMetrics
	start    time.Time
	trace    optrace.Op
}

// Begin starts an operation, whose number must be in use.
func (p *Protocol) Begin(ctx context.Context, op uint32) *Op {
	o := &Op{Context: ctx, protocol: p, metrics: &p.ops[op], start: time.Now()}
	o.trace.Begin(p.observer.traces, 0, o.start)
	return o
}

// Trace makes the operation a candidate for the slow traces. It must precede the use of o as a
// context. ino is the inode that it acts on, or 0.
func (o *Op) Trace(ino cfs.Ino) { o.trace.Is(o.metrics.name, uint64(ino)) }

// Value implements context.Context.
func (o *Op) Value(key any) any {
	if key == (optrace.Key{}) {
		return &o.trace
	}
	return o.Context.Value(key)
}

// End completes the operation. status is the lower-case name of the protocol's error, or empty for
// success. cause is the error behind it, if there is one. It is logged if the status is "io",
// which tells the client nothing.
func (o *Op) End(status string, cause error) {
	took, all := time.Since(o.start), o.protocol.observer
	o.metrics.requests.Inc()
	o.metrics.seconds.Observe(took.Seconds())
	if status == "" {
		o.trace.End(took, cfs.KindOK.Name())
		return
	}
	o.trace.End(took, status)
	all.errors.WithLabelValues(o.protocol.name, o.metrics.name, status).Inc()
	if status == "io" && cause != nil {
		all.warnings.Do(func() {
			all.log.Warn("request failed", "protocol", o.protocol.name, "op", o.metrics.name, "err", cause)
		})
	}
}
