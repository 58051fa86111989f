package perf

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/latency"
)

// Metric is the name of one number that a bench measures, as JSON and targets have it.
type Metric string

// The metrics. Not every row has all of them.
const (
	IOPS           Metric = "iops"             // operations a second
	Seconds        Metric = "seconds"          // that one piece of work took
	BytesPerSecond Metric = "bytes_per_second" // of payload
	P50            Metric = "p50_us"           // latency, microseconds
	P99            Metric = "p99_us"
	P999           Metric = "p999_us"
	DeviceP99      Metric = "device_p99_us" // of requests of disks, from the kernel's histograms
	FuseP99        Metric = "fuse_p99_us"   // of requests of the kernel to mounts, from the same
	CPUPerOp       Metric = "cpu_us_per_op" // user and system time, microseconds
	AllocsPerOp    Metric = "allocs_per_op" // of the Go heap, rounded to a hundredth

	PutsPerSync    Metric = "puts_per_sync"      // acknowledged puts for each flush or synced write of the device
	SyncsPerPut    Metric = "syncs_per_put"      // its inverse
	WritesPerPut   Metric = "writes_per_put"     // write operations of the device
	WrittenPerByte Metric = "written_per_byte"   // bytes written to the device for each byte put
	KernelSyncs    Metric = "kernel_syncs_ratio" // flushes that the kernel counted on the disk for each sync of ours
	KernelBytes    Metric = "kernel_bytes_ratio" // bytes that the kernel counted on the disk for each byte of ours

	OpenSeconds    Metric = "open_s"                // until OpenLog returns
	Records        Metric = "records"               // live after it
	OpenReadBytes  Metric = "open_read_bytes"       // read from the device by it
	HeapPerRecord  Metric = "heap_bytes_per_record" // of the Go heap, after a collection
	Amplification  Metric = "write_amplification"   // record bytes written, by puts and by the cleaner, for each byte put
	DeviceWritten  Metric = "device_amplification"  // all bytes written to the device for each byte put
	RecordsPerHead Metric = "records_per_write"     // records that share one write

	CorePerGB     Metric = "core_s_per_gb"     // processor seconds for each 10^9 bytes of data
	Reads         Metric = "reads"             // by the application
	SlowShare     Metric = "slow_share"        // reads of shards that the slow node served for each read
	OccupiedBytes Metric = "occupied_per_byte" // of device segments that hold anything, for each byte of the file
	LiveBytes     Metric = "live_per_byte"     // of live records on devices, for each byte of the file
	SettleSeconds Metric = "settle_s"          // until the devices' figures came to rest
	MovedRate     Metric = "moved_per_second"  // bytes read and written on devices by a rebuild, each second

	ServerCPU    Metric = "server_cpu_us_per_op" // user and system time of all servers, microseconds
	LeaderSyncs  Metric = "leader_syncs_per_op"  // fdatasyncs of the leader for each operation, counted by the kernel
	LeastSyncs   Metric = "least_syncs_per_op"   // those of the voter that has made the fewest
	GapSeconds   Metric = "gap_s"                // the longest time without an answer
	StartSeconds Metric = "start_s"              // from the start of the servers to the first answer
	ServerMemory Metric = "server_bytes"         // the most resident memory that a server has had
	ClientMemory Metric = "client_heap_bytes"    // the most that the client's heap has grown

	Requests      Metric = "requests_per_op"       // from the client to the servers
	LogEntries    Metric = "log_entries_per_op"    // of the Raft log
	LogSyncs      Metric = "log_syncs_per_op"      // of the Raft log, summed over the voters
	DeviceFlushes Metric = "device_flushes_per_op" // summed over the devices
	FuseRequests  Metric = "fuse_requests_per_op"  // from the kernel to the mount
	WireBytes     Metric = "wire_bytes_per_op"     // between the client and the servers, both ways
	MountAllocs   Metric = "mount_allocs_per_op"   // heap allocations of the mount's daemon
	ServerAllocs  Metric = "server_allocs_per_op"  // heap allocations, summed over the servers

	ServerCorePerGB Metric = "server_core_s_per_gb" // CPU seconds of all servers per 10^9 bytes
	WirePerByte     Metric = "wire_bytes_per_byte"  // wire bytes, both ways, per byte read

	appCPU       Metric = "app_cpu_us_per_op" // of the program that uses a mount, microseconds
	appCorePerGB Metric = "app_core_s_per_gb" // the same in seconds per 10^9 bytes

	queries   Metric = "queries_per_op"    // metadata queries served
	shardPuts Metric = "shard_puts_per_op" // summed over the servers
	shardGets Metric = "shard_gets_per_op" // summed over the servers

	roundTrips Metric = "round_trips_per_op" // serial ones, between a front end and the servers

	timedRuns    Metric = "runs"    // of a workload in one round
	timedSeconds Metric = "timed_s" // the sum of those runs
)

// The bytes that all disks of the machine moved during one run of a workload.
const (
	DiskReadBytes    Metric = "disk_read_bytes"
	DiskWrittenBytes Metric = "disk_written_bytes"
)

// metricInfo says how a metric is shown.
type metricInfo struct {
	metric Metric
	title  string  // of its column
	format string  // of its cells
	scale  float64 // cells and benchmark lines show value*scale
	unit   string  // in the benchmark format
	bench  float64 // value*bench is in that unit
	better string  // higher or lower, for benchstat; "" for neither
	in     string  // what values are in, of unitTable; "" for plain numbers
}

// metricTable is in the order of the columns.
var metricTable = []metricInfo{
	{IOPS, "IOPS", "%.0f", 1, "op/s", 1, "higher", "/s"},
	{BytesPerSecond, "MB/s", "%.1f", 1e-6, "MB/s", 1e-6, "higher", "B/s"},
	{Seconds, "s", "%.3f", 1, "work-ns", 1e9, "lower", "s"},
	{P50, "p50 us", "%.1f", 1, "p50-ns", 1e3, "lower", "us"},
	{P99, "p99 us", "%.1f", 1, "p99-ns", 1e3, "lower", "us"},
	{P999, "p99.9 us", "%.1f", 1, "p99.9-ns", 1e3, "lower", "us"},
	{DeviceP99, "disk p99 us", "%.1f", 1, "device-p99-ns", 1e3, "lower", "us"},
	{FuseP99, "FUSE p99 us", "%.1f", 1, "fuse-p99-ns", 1e3, "lower", "us"},
	{appCPU, "app CPU us/op", "%.1f", 1, "app-cpu-ns/op", 1e3, "lower", "us"},
	{CPUPerOp, "CPU us/op", "%.2f", 1, "cpu-ns/op", 1e3, "lower", "us"},
	{AllocsPerOp, "allocs/op", "%.2f", 1, "allocs/op", 1, "lower", ""},
	{PutsPerSync, "puts/sync", "%.2f", 1, "", 0, "", ""},
	{SyncsPerPut, "syncs/put", "%.3f", 1, "syncs/op", 1, "lower", ""},
	{WritesPerPut, "writes/put", "%.3f", 1, "writes/op", 1, "lower", ""},
	{WrittenPerByte, "written/byte", "%.3f", 1, "written/B", 1, "lower", ""},
	{KernelSyncs, "disk flushes/sync", "%.2f", 1, "", 0, "", ""},
	{KernelBytes, "disk bytes/byte", "%.2f", 1, "", 0, "", ""},
	{OpenSeconds, "open s", "%.3f", 1, "open-ns", 1e9, "lower", "s"},
	{Records, "records", "%.0f", 1, "records", 1, "", ""},
	{OpenReadBytes, "read MB", "%.1f", 1e-6, "read-MB", 1e-6, "lower", "B"},
	{HeapPerRecord, "heap B/record", "%.1f", 1, "heap-B/record", 1, "lower", "B"},
	{Amplification, "write amplification", "%.3f", 1, "amplification", 1, "lower", ""},
	{DeviceWritten, "with headers", "%.3f", 1, "device-amplification", 1, "lower", ""},
	{RecordsPerHead, "records/write", "%.1f", 1, "records/write", 1, "", ""},
	{appCorePerGB, "app core s/GB", "%.3f", 1, "app-core-ns/GB", 1e9, "lower", "s/GB"},
	{CorePerGB, "core s/GB", "%.3f", 1, "core-ns/GB", 1e9, "lower", "s/GB"},
	{ServerCorePerGB, "server core s/GB", "%.3f", 1, "server-core-ns/GB", 1e9, "lower", "s/GB"},
	{Reads, "reads", "%.0f", 1, "reads", 1, "", ""},
	{SlowShare, "slow node share", "%.2f", 1, "", 0, "", ""},
	{OccupiedBytes, "occupied/byte", "%.2f", 1, "occupied/B", 1, "lower", ""},
	{LiveBytes, "live/byte", "%.2f", 1, "live/B", 1, "lower", ""},
	{SettleSeconds, "settle s", "%.1f", 1, "settle-ns", 1e9, "lower", "s"},
	{MovedRate, "moved MB/s", "%.1f", 1e-6, "moved-MB/s", 1e-6, "higher", "B/s"},
	{ServerCPU, "server CPU us/op", "%.1f", 1, "server-cpu-ns/op", 1e3, "lower", "us"},
	{LeaderSyncs, "leader syncs/op", "%.3f", 1, "leader-syncs/op", 1, "lower", ""},
	{LeastSyncs, "min voter syncs/op", "%.3f", 1, "", 0, "", ""},
	{GapSeconds, "gap s", "%.3f", 1, "gap-ns", 1e9, "lower", "s"},
	{StartSeconds, "start s", "%.3f", 1, "start-ns", 1e9, "lower", "s"},
	{ServerMemory, "server MB", "%.1f", 1e-6, "server-MB", 1e-6, "lower", "B"},
	{ClientMemory, "client heap MB", "%.1f", 1e-6, "client-heap-MB", 1e-6, "lower", "B"},
	{Requests, "requests/op", "%.3f", 1, "requests/op", 1, "lower", ""},
	{LogEntries, "log entries/op", "%.3f", 1, "log-entries/op", 1, "lower", ""},
	{queries, "queries/op", "%.3f", 1, "queries/op", 1, "lower", ""},
	{shardPuts, "shard puts/op", "%.3f", 1, "shard-puts/op", 1, "lower", ""},
	{shardGets, "shard gets/op", "%.3f", 1, "shard-gets/op", 1, "lower", ""},
	{roundTrips, "round trips/op", "%.1f", 1, "round-trips/op", 1, "lower", ""},
	{LogSyncs, "log syncs/op", "%.3f", 1, "log-syncs/op", 1, "lower", ""},
	{DeviceFlushes, "flushes/op", "%.3f", 1, "flushes/op", 1, "lower", ""},
	{FuseRequests, "FUSE requests/op", "%.3f", 1, "fuse-requests/op", 1, "lower", ""},
	{WireBytes, "wire B/op", "%.0f", 1, "wire-B/op", 1, "lower", "B"},
	{WirePerByte, "wire B/B", "%.2f", 1, "wire-B/B", 1, "lower", ""},
	{MountAllocs, "mount allocs/op", "%.1f", 1, "mount-allocs/op", 1, "lower", ""},
	{ServerAllocs, "server allocs/op", "%.1f", 1, "server-allocs/op", 1, "lower", ""},
	{timedRuns, "runs", "%.0f", 1, "", 0, "", ""},
	{timedSeconds, "timed s", "%.1f", 1, "", 0, "", "s"},
	{DiskReadBytes, "disk read MB", "%.1f", 1e-6, "disk-read-MB", 1e-6, "", "B"},
	{DiskWrittenBytes, "disk written MB", "%.1f", 1e-6, "disk-written-MB", 1e-6, "", "B"},
}

func infoOf(m Metric) *metricInfo {
	for i := range metricTable {
		if metricTable[i].metric == m {
			return &metricTable[i]
		}
	}
	return nil
}

// Values are what one round of a row gave. A metric that was not measured is absent.
type Values map[Metric]float64

// Labels say what a row measured: rw=randread, depth=32, engine=native.
type Labels map[string]string

// labelOrder is the order in which labels are shown.
var labelOrder = []string{"job", "op", "rw", "bs", "depth", "sync", "skew", "records", "state", "engine", "acl", "on"}

// has reports whether l has all of want.
func (l Labels) has(want Labels) bool {
	for k, v := range want {
		if l[k] != v {
			return false
		}
	}
	return true
}

// String is the labels as benchmark names have them: rw=randread/depth=32.
func (l Labels) String() string {
	var parts []string
	for _, k := range labelOrder {
		if v, ok := l[k]; ok {
			parts = append(parts, k+"="+v)
		}
	}
	return strings.Join(parts, "/")
}

// Row is one of the things that a bench compares.
type Row struct {
	Labels Labels   `json:"labels"`
	Rounds []Values `json:"rounds"` // in the order in which they ran
	Median Values   `json:"median"`
	// RatioTo names the row that Ratios are taken to; empty for none.
	RatioTo string `json:"ratio_to,omitempty"`
	// Ratios of IOPS and CPU time, or what the bench compares, each the median over the rounds.
	Ratios Values `json:"ratios,omitempty"`

	// Layers say which part of each resource the layers below the row have used.
	Layers map[Resource]Shares `json:"layers,omitempty"`

	layers meter // nil where one layer alone is at work
	spent  spending
	// latencies are kept where somebody looks at the rounds, by what they are of.
	latencies map[string]*latency.Histogram
	base      *Row
	compare   []Metric // what Ratios are of; nil for IOPS and CPU time
}

// finish takes the medians.
func (r *Row) finish() {
	r.Median, r.Layers = Values{}, r.spent.shares()
	for _, info := range metricTable {
		if v, ok := r.median(info.metric); ok {
			r.Median[info.metric] = v
		}
	}
	if r.base == nil {
		return
	}
	r.RatioTo, r.Ratios = r.base.Labels.String(), Values{}
	compare := r.compare
	if compare == nil {
		compare = []Metric{IOPS, CPUPerOp}
	}
	for _, m := range compare {
		if v, ok := r.ratio(r.base, m); ok {
			r.Ratios[m] = v
		}
	}
}

// median is the middle of a metric's rounds, false when none has it.
func (r *Row) median(m Metric) (float64, bool) { return Median(r.values(m)) }

// values are those of a metric in the rounds that have it.
func (r *Row) values(m Metric) []float64 {
	var all []float64
	for _, v := range r.Rounds {
		if x, ok := v[m]; ok {
			all = append(all, x)
		}
	}
	return all
}

// ratio is the median of the ratios of each round to the same round of base.
func (r *Row) ratio(base *Row, m Metric) (float64, bool) { return Median(r.ratios(base, m)) }

// ratios are those of each round to the same round of base.
func (r *Row) ratios(base *Row, m Metric) []float64 {
	var all []float64
	for i := range min(len(r.Rounds), len(base.Rounds)) {
		a, aok := r.Rounds[i][m]
		b, bok := base.Rounds[i][m]
		if aok && bok && b != 0 {
			all = append(all, a/b)
		}
	}
	return all
}

// Median is the middle value, of an even number the mean of the two in the
// middle; false for none.
func Median(v []float64) (float64, bool) {
	if len(v) == 0 {
		return 0, false
	}
	v = slices.Sorted(slices.Values(v))
	mid := len(v) / 2
	if len(v)%2 == 0 {
		return (v[mid-1] + v[mid]) / 2, true
	}
	return v[mid], true
}

// Machine is where a report was made.
type Machine struct {
	Kernel string `json:"kernel"`
	Go     string `json:"go"`
	CPUs   int    `json:"cpus"`
	Fio    string `json:"fio,omitempty"`
}

// thisMachine describes the machine, as far as it can be known.
func thisMachine() Machine {
	m := Machine{Go: runtime.Version(), CPUs: runtime.GOMAXPROCS(0)}
	var uts unix.Utsname
	if unix.Uname(&uts) == nil {
		m.Kernel = unix.ByteSliceToString(uts.Release[:])
	}
	return m
}

// Report is what a bench measured.
type Report struct {
	Bench   string   `json:"bench"`
	Device  string   `json:"device"`
	Machine Machine  `json:"machine"`
	Notes   []string `json:"notes,omitempty"` // what a reader of the numbers must know
	Rows    []*Row   `json:"rows"`
	// Seconds are what a gate has spent on it, preparations included.
	Seconds float64 `json:"seconds,omitempty"`

	flame  *Flame   // nil where nobody has asked for one
	absent []Labels // of rows that were left out, for want of something on this machine
}

func newReport(bench, device string) *Report {
	return &Report{Bench: bench, Device: device, Machine: thisMachine()}
}

// note adds a note once.
func (r *Report) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.Notes, text) {
		r.Notes = append(r.Notes, text)
	}
}

// row adds a row; base is what its ratios are taken to, or nil.
func (r *Report) row(labels Labels, base *Row) *Row {
	row := &Row{Labels: labels, base: base}
	r.Rows = append(r.Rows, row)
	return row
}

// lacks has it that each of a label's values for which there is no row was left out.
func (r *Report) lacks(label string, values []string) {
	for _, v := range values {
		want := Labels{label: v}
		if !slices.ContainsFunc(r.Rows, func(row *Row) bool { return row.Labels.has(want) }) {
			r.absent = append(r.absent, want)
		}
	}
}

// finish takes all medians.
func (r *Report) finish() *Report {
	for _, row := range r.Rows {
		row.finish()
	}
	return r
}

// find is the only row that has the labels; false when it is not exactly one.
func (r *Report) find(want Labels) (*Row, bool) {
	var found *Row
	for _, row := range r.Rows {
		if row.Labels.has(want) {
			if found != nil {
				return nil, false
			}
			found = row
		}
	}
	return found, found != nil
}

// round2 rounds to a hundredth.
func round2(v float64) float64 { return math.Round(v*100) / 100 }
