package bpf

import (
	"errors"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// Config says what is looked at.
type Config struct {
	// PIDs are processes, by their ids. Their threads count with them, their children do not.
	PIDs []int
	// Programs are names of processes as /proc/PID/comm has them, at most 15 bytes: those
	// that run and those that start later.
	Programs []string
	// Series are those that are wanted; without any, all. What nobody wants costs nothing.
	Series []Series
}

// Missing is a part of the programs that the kernel has refused, or that is not for this architecture.
type Missing struct {
	Series []Series // without figures for that reason; none when only the starts and ends of processes are not seen
	Err    error    // one line
}

// Tracer is programs in the kernel that count latencies, until it is closed. Its methods
// may be called from several goroutines.
type Tracer struct {
	processes *ebpf.Map // that are looked at, until they end
	latencies *ebpf.Map
	names     names
	missing   []Missing
	closers   []func() error

	mu    sync.Mutex     // held by a snapshot
	rings map[uint64]int // numbers of rings, by their addresses
}

// theme is programs that are of use only together.
type theme struct {
	series []Series
	// programs are attached in this order. What ends something comes first: what would
	// begin before that, and end unseen, would stay in the table of what is underway.
	programs []string
	arch     string // as GOARCH, the only one whose registers the programs know; "" when they need none
}

// themes are what the kernel is given, each on its own. The first serves all others.
var themes = []theme{
	{programs: []string{traceProgProcessEnd, traceProgProcessExec}},
	{series: []Series{Block}, programs: []string{traceProgBlockComplete, traceProgBlockIssue}},
	{series: []Series{Uring}, programs: []string{traceProgUringComplete, traceProgUringSubmit}},
	{series: []Series{Fuse}, programs: []string{traceProgFuseEnd, traceProgFuseSend}},
	{series: []Series{Sync}, programs: []string{traceProgSyncExit, traceProgSyncEnter}, arch: "amd64"},
	{series: []Series{RunQueue, OffCPU}, programs: []string{traceProgSchedSwitch, traceProgSchedWakeup}},
	{series: []Series{SendStall, Retransmit}, programs: []string{traceProgNetSend, traceProgNetRetransmit}},
}

// maxHistogramBytes bounds the memory of the histograms. There is one for each key on each
// processor, and room for maxKeys where that fits.
const (
	maxHistogramBytes = 128 << 20
	maxKeys           = 2048
)

// Open gives the kernel the programs of all themes that are wanted. It fails when the
// kernel takes none; what it refuses of them [Tracer.Missing] says.
func Open(cfg Config) (*Tracer, error) {
	spec, err := loadTrace()
	if err != nil {
		return nil, cfs.E("read the eBPF programs", cfs.Corrupt, err)
	}
	return open(cfg, spec)
}

func open(cfg Config, spec *ebpf.CollectionSpec) (_ *Tracer, err error) {
	kernel, types, err := kernelTypes()
	if err != nil {
		return nil, err
	}
	if err := fit(spec); err != nil {
		return nil, err
	}
	t := &Tracer{names: namesOf(kernel), rings: map[uint64]int{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, t.Close())
		}
	}()
	shared := map[string]*ebpf.Map{}
	for _, name := range []string{traceMapProcesses, traceMapPrograms, traceMapLatencies, traceMapUnderway} {
		m, err := ebpf.NewMap(spec.Maps[name])
		if err != nil {
			return nil, refused("create eBPF map "+name, err)
		}
		shared[name] = m
		t.closers = append(t.closers, m.Close)
	}
	t.processes, t.latencies = shared[traceMapProcesses], shared[traceMapLatencies]
	// The table may be full when something is lost, so the count of that has its place from the start.
	if err := t.latencies.Put(traceKey{Series: traceSeriesLOST}, []traceHistogram{}); err != nil {
		return nil, refused("allocate the counters of dropped events", err)
	}
	counts := false
	for _, th := range themes {
		if !th.wanted(cfg) {
			continue
		}
		if err := t.load(th, spec, shared, types); err != nil {
			t.missing = append(t.missing, Missing{Series: th.series, Err: err})
			continue
		}
		counts = counts || th.series != nil
	}
	switch {
	case counts:
	case len(t.missing) > 0:
		return nil, t.missing[len(t.missing)-1].Err
	default:
		return nil, cfs.Errorf("load eBPF programs", cfs.Invalid, "unknown series: %v", cfg.Series)
	}
	if _, err := watch(cfg, shared[traceMapProcesses], shared[traceMapPrograms]); err != nil {
		return nil, err
	}
	return t, nil
}

// fit puts into the programs what depends on the machine.
func fit(spec *ebpf.CollectionSpec) error {
	const op = "prepare the eBPF programs"
	processors, err := ebpf.PossibleCPU()
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	latencies := spec.Maps[traceMapLatencies]
	latencies.MaxEntries = min(maxKeys, uint32(maxHistogramBytes/processors)/latencies.ValueSize)
	err = errors.Join(spec.Variables[traceVarSysFsync].Set(uint32(unix.SYS_FSYNC)), spec.Variables[traceVarSysFdatasync].Set(uint32(unix.SYS_FDATASYNC)))
	if err != nil {
		return cfs.E(op, cfs.Corrupt, err)
	}
	return nil
}

// wanted reports that somebody asked for what th counts.
func (th theme) wanted(cfg Config) bool {
	return th.series == nil || len(cfg.Series) == 0 ||
		slices.ContainsFunc(th.series, func(s Series) bool { return slices.Contains(cfg.Series, s) })
}

// load gives a theme's programs to the kernel, all or none, with the maps that they share with others.
func (t *Tracer) load(th theme, spec *ebpf.CollectionSpec, shared map[string]*ebpf.Map, types *btf.Cache) error {
	if th.arch != "" && th.arch != runtime.GOARCH {
		return cfs.Errorf("load "+th.String(), cfs.Unsupported, "requires %s, but this machine is %s", th.arch, runtime.GOARCH)
	}
	spec = spec.Copy()
	used := map[string]bool{}
	for name, p := range spec.Programs {
		if !slices.Contains(th.programs, name) {
			delete(spec.Programs, name)
			continue
		}
		for _, ins := range p.Instructions {
			used[ins.Reference()] = true
		}
	}
	maps.DeleteFunc(spec.Maps, func(name string, _ *ebpf.MapSpec) bool { return !used[name] })
	maps.DeleteFunc(spec.Variables, func(_ string, v *ebpf.VariableSpec) bool { return !used[v.SectionName] })
	shared = maps.Clone(shared)
	maps.DeleteFunc(shared, func(name string, _ *ebpf.Map) bool { return !used[name] })

	loaded, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: shared, Cache: types})
	if err != nil {
		return refused("load "+th.String(), err)
	}
	defer loaded.Close() // what is attached stays
	var links []func() error
	for _, name := range th.programs {
		l, err := link.AttachTracing(link.TracingOptions{Program: loaded.Programs[name]})
		if err != nil {
			return errors.Join(refused("attach "+th.String(), err), closeAll(links))
		}
		links = append(links, l.Close)
	}
	t.closers = append(t.closers, links...)
	return nil
}

// String names a theme by its series.
func (th theme) String() string {
	if th.series == nil {
		return "the process lifecycle probe"
	}
	var names []string
	for _, s := range th.series {
		names = append(names, s.String())
	}
	return "the probe for " + strings.Join(names, " and ")
}

// Missing is what does not run, and why.
func (t *Tracer) Missing() []Missing { return slices.Clone(t.missing) }

// Close takes the programs out of the kernel. What they have counted is gone.
func (t *Tracer) Close() error {
	err := closeAll(t.closers)
	t.closers = nil
	if err != nil {
		return cfs.E("unload the eBPF programs", cfs.KindOf(err), err)
	}
	return nil
}

// closeAll closes the last first.
func closeAll(closers []func() error) error {
	var err error
	for _, c := range slices.Backward(closers) {
		err = errors.Join(err, c())
	}
	return err
}
