package perf

import (
	"context"
	"os"
	"slices"

	"github.com/claudefs/claudefs/bpf"
	"github.com/claudefs/claudefs/internal/latency"
)

// observer looks at rounds from outside. It goes with the context, so that a bench need not
// know of it.
type observer struct {
	tracer *bpf.Tracer // nil where the kernel's histograms are not wanted, or cannot be had
	draws  bool        // flame graphs
}

type (
	observerKey struct{}
	rowKey      struct{}
)

// kernelSeries are the metrics that the kernel's histograms give.
var kernelSeries = []struct {
	metric Metric
	series bpf.Series
	title  string
}{
	{DeviceP99, bpf.Block, "requests of disks, in the kernel"},
	{FuseP99, bpf.Fuse, "requests of the kernel to mounts"},
}

// observe begins to look at a round of a row; the caller calls what is returned at its end.
func observe(ctx context.Context, row *Row) (context.Context, func(v Values) error) {
	o, _ := ctx.Value(observerKey{}).(*observer)
	if o == nil {
		return ctx, func(Values) error { return nil }
	}
	ctx = context.WithValue(ctx, rowKey{}, row)
	if o.tracer == nil {
		return ctx, func(Values) error { return nil }
	}
	before, err := o.tracer.Snapshot()
	return ctx, func(v Values) error {
		if err != nil {
			return err
		}
		now, err := o.tracer.Snapshot()
		if err != nil {
			return err
		}
		counted := now.Since(before)
		for _, k := range kernelSeries {
			h := counted.Merged(func(key bpf.Key) bool { return key.Series == k.series })
			if h.Count() > 0 {
				v[k.metric] = micros(h.Quantile(0.99))
				row.keep(k.title, h)
			}
		}
		return nil
	}
}

// keepLatencies keeps those of a load with the row that is being measured, if anybody looks.
func keepLatencies(ctx context.Context, h *latency.Histogram) {
	if row, ok := ctx.Value(rowKey{}).(*Row); ok {
		row.keep("operations, as their callers saw them", h)
	}
}

// keep adds to a histogram of the row.
func (r *Row) keep(title string, h *latency.Histogram) {
	if r.latencies == nil {
		r.latencies = map[string]*latency.Histogram{}
	}
	sum := r.latencies[title]
	if sum == nil {
		sum = new(latency.Histogram)
		r.latencies[title] = sum
	}
	sum.Merge(h)
}

// openObserver looks into the kernel where a target needs that, or somebody wants to see it.
// why says what the kernel has refused.
func openObserver(files []*TargetFile, see bool) (o *observer, why error) {
	o = &observer{draws: see}
	needed := slices.ContainsFunc(files, func(f *TargetFile) bool { return slices.ContainsFunc(f.Targets, Target.fromKernel) })
	if !see && !needed {
		return o, nil
	}
	var series []bpf.Series
	for _, k := range kernelSeries {
		series = append(series, k.series)
	}
	if o.tracer, why = bpf.Open(bpf.Config{Programs: append([]string{"cfs-perf"}, ourPrograms...), Series: series}); why != nil {
		return o, why
	}
	if missing := o.tracer.Missing(); len(missing) > 0 {
		why = missing[0].Err
	}
	return o, why
}

// watch runs the bench of a file, and looks at it.
func (o *observer) watch(ctx context.Context, f *TargetFile, run func(context.Context) (*Report, error)) (*Report, error) {
	kind, here := benchTable[f.Bench], *o
	if !kind.disk {
		here.tracer = nil
	}
	ctx = context.WithValue(ctx, observerKey{}, &here)
	if !o.draws {
		return run(ctx)
	}
	var who FlameConfig // those of clusters
	if !kind.servers {
		who.PIDs = []int{os.Getpid()}
	}
	recorder, why := StartFlame(who)
	rep, err := run(ctx)
	var flame *Flame
	if why == nil {
		flame, why = recorder.Stop()
	}
	if err != nil {
		return nil, err
	}
	if rep.flame = flame; why != nil {
		rep.note("no flame graph: %v", why)
	}
	return rep, nil
}

func (o *observer) close() error {
	if o.tracer == nil {
		return nil
	}
	return o.tracer.Close()
}

// fromKernel reports that the target's number comes from the kernel's histograms.
func (t Target) fromKernel() bool {
	for _, k := range kernelSeries {
		if k.metric == t.Metric {
			return true
		}
	}
	return false
}
