package perf

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/bpf"
	"github.com/claudefs/claudefs/cfs"
)

// FlameConfig says whose time a flame graph shows.
type FlameConfig struct {
	PIDs []int // without any: all of the clusters on this machine, and those that start later
	// OffCPU is for the time in which threads waited, instead of that in which they ran. Those that
	// waited for something to do are left out.
	OffCPU bool
}

// FlameRecorder adds up where time goes, until it is stopped.
type FlameRecorder struct {
	cfg      FlameConfig
	begun    time.Time
	profiler *bpf.Profiler
}

// StartFlame begins to add up.
func StartFlame(cfg FlameConfig) (*FlameRecorder, error) {
	if err := bpf.CheckPIDNamespace(); err != nil {
		return nil, err
	}
	p := bpf.ProfileConfig{PIDs: cfg.PIDs, OffCPU: cfg.OffCPU}
	if len(cfg.PIDs) == 0 {
		p.Programs = ourPrograms
	}
	profiler, err := bpf.StartProfile(p)
	if err != nil {
		return nil, err
	}
	return &FlameRecorder{cfg: cfg, begun: time.Now(), profiler: profiler}, nil
}

// Stop ends the recorder, which is not used again, and gives the graph. It fails when no time was spent.
func (r *FlameRecorder) Stop() (*Flame, error) {
	length := time.Since(r.begun)
	profile, err := r.profiler.Stop()
	if err != nil {
		return nil, err
	}
	what := "ran"
	if r.cfg.OffCPU {
		what = "waited"
		profile.Stacks = slices.DeleteFunc(profile.Stacks, idle)
	}
	if len(profile.Stacks) == 0 {
		return nil, cfs.Errorf("", cfs.Unavailable, "no samples: none of the selected processes %s", what)
	}
	f := newFlame(fmt.Sprintf("Where threads %s in %s", what, length.Round(time.Second/10)), profile)
	f.waits = r.cfg.OffCPU
	return f, nil
}

// idleCalls are those by which a thread waits for something to do: a function, and the one that calls it
// when it waits for other things too.
var idleCalls = [][2]string{
	{"runtime.findRunnable", ""}, {"runtime.stopm", ""}, {"runtime.stoplockedm", ""}, {"runtime.sysmon", ""}, // Go's scheduler
	{"schedule_timeout", "io_wq_worker"}, // io_uring's in the kernel
	{"github.com/claudefs/claudefs/iopath.(*queues).enter", "github.com/claudefs/claudefs/iopath.(*Loop).run"}, // of a mount
}

// idle reports that a stack is of a thread that waited for something to do.
func idle(s bpf.Stack) bool {
	caller := ""
	for _, f := range s.Frames {
		if slices.ContainsFunc(idleCalls, func(c [2]string) bool { return c[0] == f.Name && (c[1] == "" || c[1] == caller) }) {
			return true
		}
		caller = f.Name
	}
	return false
}

// Flame is a flame graph: time by stacks of calls, merged where they begin alike.
type Flame struct {
	title string
	waits bool // it is of time in which threads waited
	root  *flameNode
}

// flameKind says where a function comes from.
type flameKind int

const (
	kindProcess flameKind = iota
	kindOurs              // this module
	kindLibrary
	kindGo // the runtime and the standard library
	kindKernel
	flameKinds
)

// flameNode is a function under the functions that called it.
type flameNode struct {
	name     string
	kind     flameKind
	time     time.Duration // with what it called
	own      time.Duration // without
	children map[string]*flameNode
}

// call adds time to a function that n has called.
func (n *flameNode) call(name string, kind flameKind, t time.Duration) *flameNode {
	c := n.children[name]
	if c == nil {
		c = &flameNode{name: name, kind: kind, children: map[string]*flameNode{}}
		n.children[name] = c
	}
	c.time += t
	return c
}

// sorted are the functions that n has called, those that took most first.
func (n *flameNode) sorted() []*flameNode {
	return slices.SortedFunc(maps.Values(n.children), func(x, y *flameNode) int {
		return cmp.Or(cmp.Compare(y.time, x.time), strings.Compare(x.name, y.name))
	})
}

func newFlame(title string, profile *bpf.Profile) *Flame {
	root := &flameNode{name: "all", children: map[string]*flameNode{}}
	for _, s := range profile.Stacks {
		root.time += s.Time
		n := root.call(processName(s.PID, profile.Commands[s.PID]), kindProcess, s.Time)
		for _, f := range s.Frames {
			n = n.call(shortFunction(f), kindOf(f), s.Time)
		}
		n.own += s.Time
	}
	if profile.Lost > 0 {
		root.time += profile.Lost
		root.call("dropped stacks (table full)", kindProcess, profile.Lost).own = profile.Lost
	}
	return &Flame{title: title, root: root}
}

// kindOf says by a function's name where it comes from.
func kindOf(f bpf.Frame) flameKind {
	first, _, below := strings.Cut(f.Name, "/")
	switch {
	case f.Kernel:
		return kindKernel
	case strings.HasPrefix(f.Name, "github.com/claudefs/") || strings.HasPrefix(f.Name, "main."):
		return kindOurs
	case below && strings.Contains(first, "."), !strings.Contains(f.Name, "."), strings.HasPrefix(f.Name, "["):
		return kindLibrary // a path with a domain, or not Go's at all
	}
	return kindGo
}

// shortFunction is a function's name as people write it: Go's without the package's path and the
// types that it is for, the kernel's without what its compiler has done to it (".part.0").
func shortFunction(f bpf.Frame) string {
	name := f.Name
	if f.Kernel {
		name, _, _ = strings.Cut(name, ".")
		return name
	}
	if open, end := strings.IndexByte(name, '['), strings.LastIndexByte(name, ']'); open > 0 && end > open {
		name = name[:open] + "[…]" + name[end+1:]
	}
	dir, base := path.Split(name)
	if version, function, ok := strings.Cut(base, "."); ok && dir != "" && len(version) > 1 && version[0] == 'v' && strings.Trim(version[1:], "0123456789") == "" {
		return path.Base(dir) + "." + function // a module's major version is not its package's name
	}
	return base
}
