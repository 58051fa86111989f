package perf

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claudefs/claudefs/bpf"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// ourPrograms are the names of a cluster's processes.
var ourPrograms = []string{"cfs", "cfs-storaged"}

// Trace times what processes do and wait for, in the kernel, until it is closed.
type Trace struct {
	tracer *bpf.Tracer
	pids   []int // that were asked for; none for those of clusters
	last   *bpf.Snapshot
	known  map[int]*traced
}

// traced is a process, as it was at the last snapshot.
type traced struct {
	name string
	cpu  time.Duration
}

// Activity is what there was in an interval.
type Activity struct {
	Seconds   float64           `json:"seconds"`
	Processes []ProcessActivity `json:"processes"`
	Ended     []int             `json:"ended"` // of those that were asked for
	// Latencies begin with what the most was underway of.
	Latencies []LatencyActivity `json:"latencies"`
	// Lost is how many latencies found no room in the kernel's tables.
	Lost uint64 `json:"lost"`
}

// ProcessActivity is a process in an interval. Its shares are of one processor, and of
// one thread: with several they may exceed 1.
type ProcessActivity struct {
	PID       int     `json:"pid"`
	Name      string  `json:"name"`
	CPU       float64 `json:"cpu"`        // it ran
	RunQueue  float64 `json:"run_queue"`  // it could have run, and had no processor
	DiskSleep float64 `json:"disk_sleep"` // it waited as for a disk
}

// LatencyActivity is what a series has counted under a key in an interval.
type LatencyActivity struct {
	bpf.Key
	PerSecond float64 `json:"per_second"`
	P50NS     int64   `json:"p50_ns"` // these are at most an eighth above the truth
	P99NS     int64   `json:"p99_ns"`
	MaxNS     int64   `json:"max_ns"`
	Underway  float64 `json:"underway"` // at a time, in the mean
}

// StartTrace begins to time what the processes do; without any, all those of clusters on
// this machine, and those that start later. What the kernel refuses to time
// [Trace.Missing] says.
func StartTrace(pids []int) (*Trace, error) {
	if err := bpf.CheckPIDNamespace(); err != nil {
		return nil, err
	}
	cfg := bpf.Config{PIDs: pids}
	if len(pids) == 0 {
		cfg.Programs = ourPrograms
	}
	tracer, err := bpf.Open(cfg)
	if err != nil {
		return nil, err
	}
	t := &Trace{tracer: tracer, pids: pids, known: map[int]*traced{}, last: &bpf.Snapshot{}}
	if _, err := t.Next(); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// Close ends the timing.
func (t *Trace) Close() error { return t.tracer.Close() }

// Missing is what is not timed, and why: a line for each.
func (t *Trace) Missing() []string {
	var lines []string
	for _, m := range t.tracer.Missing() {
		lines = append(lines, m.Err.Error())
	}
	return lines
}

// Next is what there was since the call before it, or the start. Its error is of kind
// Unavailable when no process is left.
func (t *Trace) Next() (*Activity, error) {
	now, err := t.tracer.Snapshot()
	if err != nil {
		return nil, err
	}
	diff, seconds := now.Since(t.last), now.At.Sub(t.last.At).Seconds()
	t.last = now
	a := &Activity{Seconds: seconds, Ended: []int{}, Latencies: []LatencyActivity{}, Lost: diff.Lost}
	if err := t.addProcesses(a); err != nil {
		return nil, err
	}
	mounts, err := mountinfo.Read()
	if err != nil {
		return nil, cfs.E("read the mount table", cfs.KindOf(err), err)
	}
	points := map[string]string{}
	for _, m := range mounts {
		points[m.Dev] = m.Point
	}
	a.add(diff, points)
	return a, nil
}

// addProcesses adds the processes, with the processors that they have used.
func (t *Trace) addProcesses(a *Activity) error {
	pids := t.pids
	if len(pids) == 0 {
		var err error
		if pids, err = bpf.Processes(ourPrograms...); err != nil {
			return err
		}
	}
	for _, pid := range pids {
		cpu, err := benchutil.CPUTime(pid)
		if err != nil { // that of a process that is there can be read
			a.Ended = append(a.Ended, pid)
			continue
		}
		p := t.known[pid]
		if p == nil {
			// That of a process which ends meanwhile is empty.
			cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			p = &traced{name: processName(pid, cmdline), cpu: cpu}
			t.known[pid] = p
		}
		a.Processes = append(a.Processes, ProcessActivity{PID: pid, Name: p.name, CPU: (cpu - p.cpu).Seconds() / a.Seconds})
		p.cpu = cpu
	}
	switch {
	case len(a.Processes) > 0:
		return nil
	case len(t.pids) == 0:
		return cfs.Errorf("", cfs.Unavailable, "no %s process is running", strings.Join(ourPrograms, " or "))
	}
	return cfs.Errorf("", cfs.Unavailable, "process %s has exited", strings.Trim(fmt.Sprint(t.pids), "[]"))
}

// add adds what was counted. points are where file systems are mounted, by their device numbers.
func (a *Activity) add(counted *bpf.Snapshot, points map[string]string) {
	for k, h := range counted.Latencies {
		if point, ok := points[k.Object]; ok && k.Series == bpf.Fuse {
			k.Object = point
		}
		l := LatencyActivity{
			Key: k, PerSecond: float64(h.Count()) / a.Seconds, Underway: h.Sum().Seconds() / a.Seconds,
			P50NS: int64(h.Quantile(0.5)), P99NS: int64(h.Quantile(0.99)), MaxNS: int64(h.Quantile(1)),
		}
		a.Latencies = append(a.Latencies, l)
		i := slices.IndexFunc(a.Processes, func(p ProcessActivity) bool { return p.PID == k.PID })
		switch {
		case i < 0:
		case k.Series == bpf.RunQueue:
			a.Processes[i].RunQueue = l.Underway
		case k.Series == bpf.OffCPU && k.Op == bpf.DiskSleep:
			a.Processes[i].DiskSleep = l.Underway
		}
	}
	slices.SortFunc(a.Latencies, func(x, y LatencyActivity) int {
		return cmp.Or(-cmp.Compare(x.Underway, y.Underway), cmp.Compare(fmt.Sprint(x.Key), fmt.Sprint(y.Key)))
	})
}

// Tables are the activity for people: the processes, and what there was to wait for.
func (a *Activity) Tables() (processes, latencies [][]string) {
	percent := func(share float64) string { return fmt.Sprintf("%.0f", 100*share) }
	processes = [][]string{{"PID", "PROCESS", "CPU %", "QUEUED %", "DISK %"}}
	for _, p := range a.Processes {
		processes = append(processes, []string{strconv.Itoa(p.PID), p.Name, percent(p.CPU), percent(p.RunQueue), percent(p.DiskSleep)})
	}
	latencies = [][]string{{"WHAT", "PID", "OPERATION", "SIZE", "PER S", "P50", "P99", "LONGEST", "UNDERWAY", "WHERE"}}
	for _, l := range a.Latencies {
		if l.Series == bpf.OffCPU && l.Op != bpf.DiskSleep {
			continue // most threads wait for work: that says nothing
		}
		pid, size := "-", ""
		if l.PID > 0 {
			pid = strconv.Itoa(l.PID)
		}
		if l.SizeBytes > 0 {
			size = units.Bytes(l.SizeBytes).String()
		}
		latencies = append(latencies, []string{
			l.Series.String(), pid, l.Op, size, fmt.Sprintf("%.0f", l.PerSecond),
			brief(l.P50NS), brief(l.P99NS), brief(l.MaxNS), fmt.Sprintf("%.2f", l.Underway), l.Object,
		})
	}
	return processes, latencies
}

// brief is a latency with three digits.
func brief(ns int64) string {
	if ns == 0 {
		return "-"
	}
	d, step := time.Duration(ns), time.Duration(1)
	for d/step >= 1000 {
		step *= 10
	}
	return d.Round(step).String()
}
