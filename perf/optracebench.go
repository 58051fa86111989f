package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// OptraceConfig is a bench of what it costs to note where the time of operations goes.
type OptraceConfig struct {
	// Cfs is the path of cfs, by which a cluster is started below Dir.
	Cfs string `json:"-"`
	Dir string `json:"-"`

	Runtime Duration `json:"runtime"` // of each round
	Rounds  int      `json:"rounds"`

	Progress Progress `json:"-"`
}

func (c *OptraceConfig) check() error {
	return checkTimedRounds(c.Rounds, c.Runtime)
}

// BenchOptrace has a mount do the same by turns with traces of operations, as all have them, and without: two that are started
// apart differ by more than what traces cost. Rows have the labels op and state, on or off; their processor time is that of the
// mount and its servers.
func BenchOptrace(ctx context.Context, cfg OptraceConfig) (rep *Report, err error) {
	if err := errors.Join(cfg.check(), CanMount()); err != nil {
		return nil, err
	}
	dir, err := benchutil.TempDir(cfg.Dir)
	if err != nil {
		return nil, err
	}
	m := &tracedMount{childMount: childMount{point: filepath.Join(dir, "mount")}}
	defer func() {
		cerr := m.close()
		if cerr == nil { // what is still mounted is not to be removed
			cerr = os.RemoveAll(dir)
		}
		rep, err = afterCleanup(rep, err, cerr)
	}()
	cfg.Progress.say("starting %d nodes and a mount", voters)
	if err := m.open(ctx, cfg.Cfs, dir); err != nil {
		return nil, err
	}
	rep = newReport("optrace", "a small cluster in "+cfg.Dir)
	return rep.runRounds(ctx, cfg.Rounds, m.turns(rep, time.Duration(cfg.Runtime)), cfg.Progress)
}

// turns are those of each operation, without traces and with them.
func (m *tracedMount) turns(rep *Report, length time.Duration) []turn {
	var turns []turn
	for _, op := range []struct {
		name string
		step step
	}{
		{"stat", func() (int, error) { // the mount answers it alone
			var st unix.Stat_t
			return 1, unix.Lstat(m.point, &st)
		}},
		{"create", func() (int, error) { // in the root, where each waits for the servers
			m.made++
			fd, err := unix.Open(filepath.Join(m.point, strconv.Itoa(m.made)), unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY, 0o644)
			if err != nil {
				return 0, err
			}
			return 1, unix.Close(fd)
		}},
	} {
		var base *Row // of ratios
		for _, state := range []struct {
			name string
			by   syscall.Signal
		}{{"off", unix.SIGUSR1}, {"on", unix.SIGUSR2}} {
			row := rep.row(Labels{"op": op.name, "state": state.name}, base)
			if base == nil {
				base = row
			}
			turns = append(turns, turn{row, func(ctx context.Context) (Values, error) {
				if err := m.signal(ctx, state.by); err != nil {
					return nil, err
				}
				// Who comes first after the other operation would find other caches.
				if _, err := m.measure(ctx, op.step, length/4); err != nil {
					return nil, err
				}
				return m.measure(ctx, op.step, length)
			}})
		}
	}
	return turns
}

// traceRest lies before each turn: until all processes have heeded the signal, and done what the turn before has left them.
const traceRest = 100 * time.Millisecond

// signal turns the traces of all processes on or off.
func (m *tracedMount) signal(ctx context.Context, s syscall.Signal) error {
	err := m.daemon.Process.Signal(s)
	for i := range voters {
		pid := m.servers.PID(i + 1)
		if pid == 0 {
			return cfs.Errorf("switch tracing", cfs.Unavailable, "server %d exited", i+1)
		}
		err = errors.Join(err, syscall.Kill(pid, s))
	}
	if err != nil {
		return cfs.E("switch tracing", cfs.KindOf(err), err)
	}
	return pause(ctx, traceRest)
}

// tracedMount is a mount and its servers, all of them children of this process.
type tracedMount struct {
	childMount
	servers *voterSet
	made    int // names
}

func (m *tracedMount) open(ctx context.Context, program, dir string) error {
	var err error
	if m.servers, err = startVoters(ctx, program, dir, 1, false); err != nil {
		return err
	}
	return m.mount(ctx, m.servers, nil, "--cache-ttl", "0s")
}

// close unmounts and ends the servers, in this order: what was written goes to them.
func (m *tracedMount) close() error {
	return errors.Join(m.unmount(), m.servers.close())
}

// cpu is the processor time of the mount and its servers.
func (m *tracedMount) cpu() (time.Duration, error) {
	servers, err := m.servers.cpu()
	if err != nil {
		return 0, err
	}
	mount, err := benchutil.CPUTime(m.daemon.Process.Pid)
	return servers + mount, err
}

func (m *tracedMount) measure(ctx context.Context, s step, length time.Duration) (Values, error) {
	before, err := m.cpu()
	if err != nil {
		return nil, err
	}
	done := 0
	v, err := drive(ctx, []step{func() (int, error) {
		n, err := s()
		done += n
		return n, err
	}}, 0, length)
	if err != nil {
		return nil, err
	}
	after, err := m.cpu()
	delete(v, AllocsPerOp) // of this process, which only asks
	v[CPUPerOp] = micros(after-before) / float64(done)
	return v, err
}
