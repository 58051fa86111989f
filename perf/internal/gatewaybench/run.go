package gatewaybench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
	"github.com/claudefs/claudefs/sdk"
)

// jobRun is one run of a job. An adapter uses it to start servers and to time requests.
type jobRun struct {
	Options
	engine  string
	cluster *cluster.Cluster
	scratch string
	block   []byte // the content of each MiB of a large file

	pids     []int // the processes whose CPU time and memory count
	cleanups []func() error
	sample   Sample
}

// cleanup registers a function for finish, which calls them in reverse order.
func (r *jobRun) cleanup(f func() error) { r.cleanups = append(r.cleanups, f) }

// finish completes the sample of a job that returned err, and stops the job's servers.
func (r *jobRun) finish(err error) (Sample, error) {
	for _, pid := range r.pids {
		peak, peakErr := benchutil.PeakMemory(pid)
		r.sample.ServerBytes += float64(peak)
		err = cmp.Or(err, peakErr)
	}
	for _, f := range slices.Backward(r.cleanups) {
		err = errors.Join(err, f())
	}
	return r.sample, err
}

// measure records the duration of work, and the CPU time that the engine uses meanwhile.
func (r *jobRun) measure(work func() error) error {
	before, err := benchutil.CPUTime(r.pids...)
	if err != nil {
		return err
	}
	start := time.Now()
	err = work()
	r.sample.Elapsed = time.Since(start)
	after, cpuErr := benchutil.CPUTime(r.pids...)
	r.sample.ServerCPU = after - before
	return cmp.Or(err, cpuErr)
}

// recordLatency records the latency of a request. It is not safe for concurrent use.
func (r *jobRun) recordLatency(request func() error) error {
	start := time.Now()
	err := request()
	r.sample.LatenciesUS = append(r.sample.LatenciesUS, float64(time.Since(start))/1e3)
	return err
}

// each makes numbered requests from Depth workers while more reports true for the next number.
func (r *jobRun) each(more func(i int) bool, request func(worker, i int) error) error {
	var next atomic.Int64
	return benchutil.Parallel(r.Depth, func(worker int, stop *atomic.Bool) (err error) {
		for err == nil && !stop.Load() {
			i := int(next.Add(1) - 1)
			if !more(i) {
				break
			}
			err = request(worker, i)
		}
		return err
	})
}

func below(n int) func(int) bool { return func(i int) bool { return i < n } }

// repeat measures the rate of requests for Runtime. It makes at least one.
func (r *jobRun) repeat(request func(i int) error) error {
	var ops atomic.Int64
	err := r.measure(func() error {
		start := time.Now()
		return r.each(func(i int) bool { return i == 0 || time.Since(start) < r.Runtime }, func(_, i int) error {
			ops.Add(1)
			return request(i)
		})
	})
	r.sample.Ops = float64(ops.Load())
	return err
}

// eachBlock makes one request for each block of the large file, and counts the bytes.
func (r *jobRun) eachBlock(request func(worker int, off int64) error) error {
	r.sample.Bytes = float64(r.LargeBytes)
	return r.each(below(int(r.LargeBytes/blockBytes)), func(worker, i int) error { return request(worker, int64(i)*blockBytes) })
}

// mount mounts the cluster until the job ends.
func (r *jobRun) mount(ctx context.Context, name string, args ...string) (*cluster.Mount, error) {
	m, err := r.cluster.Mount(ctx, name, args...)
	if err == nil {
		r.cleanup(func() error { return m.Unmount(context.WithoutCancel(ctx)) })
	}
	return m, err
}

// startGateway runs the gateway until the job ends. It calls create for a round's first job.
func (r *jobRun) startGateway(ctx context.Context, create func() (*cluster.Gateway, error)) (addr string, err error) {
	g := r.cluster.Gateway(Gateway)
	if g == nil {
		g, err = create()
	} else {
		err = g.Start(ctx)
	}
	if err != nil {
		return "", err
	}
	r.pids = []int{g.Process.PID}
	r.cleanup(func() error { g.Stop(); return nil })
	return g.Addr, nil
}

func (r *jobRun) dialSDK(ctx context.Context, cfg sdk.Config) (*sdk.Client, error) {
	cfg.Servers, cfg.DisableTLS, cfg.User, cfg.Logger = r.cluster.Addrs(), true, &sdk.User{}, slog.New(slog.DiscardHandler)
	return sdk.Dial(ctx, cfg)
}

func listedName(i int) string { return fmt.Sprintf("%09d", i) }

// populate creates dir in root with empty files numbered 1 to n, unless it exists.
func (r *jobRun) populate(ctx context.Context, root, dir string, n int) error {
	c, err := r.dialSDK(ctx, sdk.Config{Root: root, WriteBehind: true})
	if err != nil {
		return err
	}
	if _, err = c.Stat(ctx, dir); errors.Is(err, os.ErrNotExist) {
		err = c.Mkdir(ctx, dir, 0o755)
		for i := 1; i <= n && err == nil; i++ {
			err = c.WriteFile(ctx, path.Join(dir, listedName(i)), nil, 0o644)
		}
	}
	return errors.Join(err, c.Close(ctx))
}
