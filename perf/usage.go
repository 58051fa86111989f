package perf

import (
	"context"
	"time"

	"golang.org/x/sys/unix"
)

// mountUsageCounters are read from a mount. The servers' count of queries would be off by those
// that they send each other while their metrics are read, which matters for a cached data set.
var mountUsageCounters = []counterTerm{
	{FuseRequests, "claudefs_fuse_requests_total", "", 1},
	{queries, "claudefs_wire_seconds_count", `op="query", side="client"`, 1},
}

// outcome is what a workload has done.
type outcome struct {
	ops     int
	bytes   int64
	perByte bool // rates and CPU times refer to bytes instead of operations
	elapsed time.Duration
	appCPU  time.Duration // 0 if the application is the client's process
}

// measureUsage calls run. It returns the rate, and the CPU time of the application, the client and
// the servers.
func measureUsage(client int, servers []int, run func() (outcome, error)) (Values, error) {
	clientBefore, serversBefore, err := cpuTimes(client, servers)
	if err != nil {
		return nil, err
	}
	w, err := run()
	if err != nil {
		return nil, err
	}
	clientAfter, serversAfter, err := cpuTimes(client, servers)
	if err != nil {
		return nil, err
	}
	cpu := []time.Duration{clientAfter - clientBefore, serversAfter - serversBefore, w.appCPU}
	if w.appCPU == 0 {
		cpu = cpu[:2]
	}
	v := Values{}
	if !w.perByte {
		v[IOPS] = float64(w.ops) / w.elapsed.Seconds()
		for i, d := range cpu {
			v[[]Metric{CPUPerOp, ServerCPU, appCPU}[i]] = micros(d) / float64(w.ops)
		}
		return v, nil
	}
	v[BytesPerSecond] = float64(w.bytes) / w.elapsed.Seconds()
	for i, d := range cpu {
		v[[]Metric{CorePerGB, ServerCorePerGB, appCorePerGB}[i]] = d.Seconds() / (float64(w.bytes) / 1e9)
	}
	return v, nil
}

// measure is measureUsage for a client of c. It adds the requests per operation: those to the
// servers and, if metricsAddr is that of a mount, its queries and FUSE requests.
func (c *dataCluster) measure(ctx context.Context, client int, metricsAddr string, run func() (outcome, error)) (Values, error) {
	sources := []counterSource{{addrs: c.wire.addrs, terms: serverTerms(Requests), identityDir: c.wire.identityDir}}
	if metricsAddr != "" {
		sources = append(sources, counterSource{addrs: []string{metricsAddr}, terms: mountUsageCounters, identityDir: c.wire.identityDir})
	}
	var before []counterReading
	for _, s := range sources {
		r, err := s.read(ctx)
		if err != nil {
			return nil, err
		}
		before = append(before, r)
	}
	var done outcome
	v, err := measureUsage(client, c.serverPIDs(), func() (_ outcome, err error) {
		done, err = run()
		return done, err
	})
	if err != nil {
		return nil, err
	}
	for i, s := range sources {
		after, err := s.read(ctx)
		if err != nil {
			return nil, err
		}
		s.perOp(v, before[i], after, done.ops)
	}
	return v, nil
}

func (c *dataCluster) serverPIDs() (pids []int) {
	for node := range fileNodes {
		pids = append(pids, c.PID(node+1))
	}
	return pids
}

// asApplication returns a function that times do. The application is this process and the children
// that do waits for. If bytes is 0, the rate is in operations.
func asApplication(ops int, bytes int64, do func() error) func() (outcome, error) {
	ownCPU := func() (sum time.Duration) {
		for _, who := range []int{unix.RUSAGE_SELF, unix.RUSAGE_CHILDREN} {
			var u unix.Rusage
			_ = unix.Getrusage(who, &u) // It fails only for invalid arguments.
			sum += time.Duration(u.Utime.Nano() + u.Stime.Nano())
		}
		return sum
	}
	return func() (outcome, error) {
		before, start := ownCPU(), time.Now()
		err := do()
		return outcome{ops: ops, bytes: bytes, perByte: bytes > 0, elapsed: time.Since(start), appCPU: ownCPU() - before}, err
	}
}
