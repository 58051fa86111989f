package fuse

import (
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/fuse/internal/passthrough"
)

// op numbers the requests for metrics.
type op uint8

const (
	opLookup op = iota
	opGetAttr
	opSetAttr
	opStatx
	opMknod
	opMkdir
	opUnlink
	opRmdir
	opRename
	opLink
	opSymlink
	opReadlink
	opGetXattr
	opListXattr
	opSetXattr
	opRemoveXattr
	opCreate
	opOpen
	opRead
	opWrite
	opFlush
	opFsync
	opRelease
	opFallocate
	opCopyFileRange
	opLseek
	opOpenDir
	opReadDir
	opReadDirPlus
	opReleaseDir
	opFsyncDir
	opStatfs
	opTmpfile
	opGetLk
	opSetLk
	opSetLkw
	opSyncFS
	opIoctl
	opEnd
)

// opNames are the labels, as linux/fuse.h names the opcodes.
var opNames = [opEnd]string{
	"lookup", "getattr", "setattr", "statx", "mknod", "mkdir", "unlink", "rmdir", "rename", "link", "symlink", "readlink",
	"getxattr", "listxattr", "setxattr", "removexattr", "create", "open", "read", "write", "flush", "fsync", "release",
	"fallocate", "copy_file_range", "lseek", "opendir", "readdir", "readdirplus", "releasedir", "fsyncdir", "statfs", "tmpfile",
	"getlk", "setlk", "setlkw", "syncfs", "ioctl",
}

// Operations are the kinds of requests that a mount answers, as metrics and traces call them.
func Operations() []string { return slices.Clone(opNames[:]) }

// Metrics are the counters and histograms of a mount, named claudefs_fuse_*.
type Metrics struct {
	requests [opEnd]prometheus.Counter
	seconds  [opEnd]prometheus.Observer
	errors   *prometheus.CounterVec
	bytes    struct{ read, written prometheus.Counter }
	opens    struct{ kept, given, dropped prometheus.Counter }
	passed   [passthrough.NumOutcomes]prometheus.Counter
	open     prometheus.Gauge
	stopped  prometheus.Gauge
	told     [tellEnd]prometheus.Counter
}

// NewMetrics makes the metrics of a mount and registers them with reg; nil
// registers them nowhere. It panics if reg has them already, as MustRegister does.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "claudefs_fuse_requests_total", Help: "FUSE requests completed."}, []string{"op"})
	seconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "claudefs_fuse_request_seconds", Help: "Time from reading a FUSE request to replying.",
		// 5 us to 20 s by fours: from an answer out of memory to a cluster that has just lost a node.
		Buckets: prometheus.ExponentialBuckets(5e-6, 4, 12)}, []string{"op"})
	bytes := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "claudefs_fuse_bytes_total", Help: "Bytes read and written through the daemon."}, []string{"direction"})
	opens := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "claudefs_fuse_opens_total", Help: "File opens, by whether the page cache was kept or invalidated."}, []string{"pages"})
	passed := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "claudefs_fuse_passthrough_opens_total", Help: "File opens on a mount with a cache directory, by passthrough mode or the reason for not using passthrough."}, []string{"how"})
	m := &Metrics{
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "claudefs_fuse_errors_total", Help: "FUSE requests that returned an error."}, []string{"op", "errno"}),
		open: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "claudefs_fuse_open_files", Help: "Open file handles."}),
		stopped: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "claudefs_fuse_stopped_jobs", Help: "Running jobs whose changes are refused, because they have lost an earlier one."}),
	}
	told := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "claudefs_fuse_notifications_total", Help: "Cache invalidations sent to the kernel."}, []string{"what"})
	for i, name := range tellNamed {
		m.told[i] = told.WithLabelValues(name)
	}
	for i, name := range opNames {
		m.requests[i] = requests.WithLabelValues(name)
		m.seconds[i] = seconds.WithLabelValues(name)
	}
	m.bytes.read, m.bytes.written = bytes.WithLabelValues("read"), bytes.WithLabelValues("written")
	m.opens.kept, m.opens.given, m.opens.dropped = opens.WithLabelValues("kept"), opens.WithLabelValues("given"), opens.WithLabelValues("dropped")
	for o := range passthrough.NumOutcomes {
		m.passed[o] = passed.WithLabelValues(o.String())
	}
	if reg != nil {
		reg.MustRegister(requests, seconds, bytes, opens, told, passed, m.errors, m.open, m.stopped)
	}
	return m
}

// record counts one answer.
func (m *Metrics) record(o op, took time.Duration, errno syscall.Errno) {
	m.requests[o].Inc()
	m.seconds[o].Observe(took.Seconds())
	if errno != 0 {
		name := unix.ErrnoName(errno)
		if name == "" {
			name = "unknown"
		}
		m.errors.WithLabelValues(opNames[o], name).Inc()
	}
}
