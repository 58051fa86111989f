package lease

import (
	"maps"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// sweepAll sweeps until no work is left.
func (t *Table) sweepAll(now time.Duration) {
	for t.NeedsSweep() {
		t.BeginStep()
		t.Sweep(now)
	}
}

// loadedTable has sessions from 1 that have the same files leased and open, and measures its steps.
// Half of the files are open for writing.
type loadedTable struct {
	*Table
	tb      testing.TB
	holders cfs.SessionID
	files   []cfs.Ino
	now     time.Duration

	mostWork  int
	durations []time.Duration
}

const loadedSlot = 1

func newLoadedTable(tb testing.TB, holders, files, budget int) *loadedTable {
	cfg := Config{Term: 1, LeaseTime: time.Second, AskAgain: time.Second, MaxKeys: 1 << 30, MaxAll: 1 << 30, MaxOpens: 1 << 30, StepWork: budget}
	l := &loadedTable{Table: NewTable(cfg), tb: tb, holders: cfs.SessionID(holders)}
	for i := range cfs.Ino(files) {
		l.files = append(l.files, (i + 10).InSnapshot(loadedSlot))
	}
	for id := cfs.SessionID(1); id <= l.holders; id++ {
		l.AddSession(id, true)
		epoch, _ := l.Beat(id, l.sessions[id].epoch, l.files, files/2, 0, 0)
		l.Register(new(Grant), id, epoch, 0, l.keysOf(Attr)...)
	}
	return l
}

func (l *loadedTable) keysOf(kinds ...Kind) (keys []Key) {
	for _, k := range kinds {
		for _, i := range l.files {
			keys = append(keys, Key{Kind: k, Ino: i})
		}
	}
	return keys
}

func (l *loadedTable) threadTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
		l.tb.Fatal(err)
	}
	return time.Duration(ts.Nano())
}

// step runs fn as one step. It also counts the effects itself, in case the table omits some.
func (l *loadedTable) step(fn func()) {
	size := func() int { return l.Records() + len(l.recalls) }
	before, start := size(), l.threadTime()
	l.BeginStep()
	fn()
	l.durations = append(l.durations, l.threadTime()-start)
	l.mostWork = max(l.mostWork, l.StepWork(), size()-before, before-size())
}

// run runs fn and all the work that it leaves.
func (l *loadedTable) run(fn func()) {
	l.step(fn)
	for more := true; more; {
		l.step(func() {
			l.Sweep(l.now)
			next := l.Tick(l.now)
			more = l.NeedsSweep() || next != 0 && next <= l.now
		})
	}
}

func (l *loadedTable) endAll() {
	for id := range l.holders {
		l.EndSession(id + 1)
	}
}

// removeAll begins the removal of all files by another session.
func (l *loadedTable) removeAll() *Change {
	c, keys := new(Change), l.keysOf(Attr, Open)
	l.run(func() { l.Begin(c, l.holders+1, false, keys, 0) })
	l.want("recalls", len(l.recalls), l.Records())
	return c
}

func (l *loadedTable) want(what string, got, want int) {
	l.tb.Helper()
	if got != want {
		l.tb.Errorf("%d %s, want %d", got, what, want)
	}
}

// largeEvents run on many sessions if crowded is set, and otherwise on one with many files.
var largeEvents = map[string]struct {
	crowded bool
	run     func(*loadedTable)
}{
	"end": {false, func(l *loadedTable) {
		l.run(l.endAll)
		l.want("keys", len(l.keys), 0)
	}},
	"epoch": {false, func(l *loadedTable) {
		l.renew(l.sessions[1])
		l.run(func() { l.Beat(1, l.sessions[1].epoch, l.files[:3], 0, 0, 0) })
		l.want("records", l.Records(), 3)
	}},
	"absence": {false, func(l *loadedTable) {
		l.step(func() {
			if written, complete := l.SuspendWritten(1, 10); complete || len(written) > 0 {
				l.tb.Errorf("a list beyond the limit has %d files, and complete is %v", len(written), complete)
			}
		})
		l.run(func() { l.SetAbsent(1, true) })
		l.want("records", l.Records(), len(l.files)/2)
		l.want("writers", len(l.sessions[1].written), 0)
	}},
	"snapshot": {true, func(l *loadedTable) {
		l.run(func() { l.ForgetSnapshot(loadedSlot, 0) })
		l.want("recalls", len(l.recalls), l.Leases())
	}},
	"change-answered": {true, func(l *loadedTable) {
		c := l.removeAll()
		for id := range l.holders {
			l.step(func() {
				due, _ := l.Due(id+1, nil, 1024, 0)
				for _, r := range due {
					l.Ack(id+1, r.ID, Dropped, nil)
				}
			})
		}
		l.want("records and awaited recalls", l.Records()+len(c.Awaited()), 0)
	}},
	"change-canceled": {true, func(l *loadedTable) {
		c := l.removeAll()
		l.run(func() { l.End(c) })
		l.want("recalls", len(l.recalls), 0)
		l.want("ended changes", int(l.Changes()), 1)
	}},
	"change-holders-expire": {true, func(l *loadedTable) {
		c := l.removeAll()
		l.now = 2 * time.Second
		l.run(func() { l.Tick(l.now) })
		l.want("leases", l.Leases(), 0)
		l.want("expiries", int(l.Stats.Lapses), int(l.holders))
		l.want("holds", len(c.Holds), l.Records())
		l.run(func() { l.End(c) })
		due, _ := l.Due(l.holders, nil, 1024, l.now)
		l.want("announced holds", len(due), len(l.files))
	}},
	"change-holders-end": {true, func(l *loadedTable) {
		c := l.removeAll()
		l.run(l.endAll)
		l.want("records, holds and awaited recalls", l.Records()+len(c.Holds)+len(c.Awaited()), 0)
	}},
}

func TestLargeEventsTakeBoundedSteps(t *testing.T) {
	const budget = 64
	for name, event := range largeEvents {
		t.Run(name, func(t *testing.T) {
			holders, files := 1, 2000
			if event.crowded {
				holders, files = 64, 20
			}
			l := newLoadedTable(t, holders, files, budget)
			event.run(l)
			if err := l.verify(); err != nil || l.mostWork > 4*budget {
				t.Errorf("the longest step has %d units of work; error %v", l.mostWork, err)
			}
		})
	}
}

func TestDetachedRecordsCountButAreNotRecalled(t *testing.T) {
	l := newLoadedTable(t, 1, 1000, 8)
	l.step(l.endAll)
	l.want("records", l.Records(), 2000-8)
	var c Change
	last := l.files[len(l.files)-1]
	l.step(func() { l.Begin(&c, 2, false, []Key{{Kind: Attr, Ino: last}, {Kind: Open, Ino: last}}, 0) })
	if !c.Leave() || len(c.Holds) > 0 {
		t.Errorf("the change waits for sessions %v, and has the holds %v", c.Awaited(), c.Holds)
	}
}

// BenchmarkLargeEvents reports the CPU time of steps, for one session with 256,000 files or for
// 1,000 sessions with 256.
func BenchmarkLargeEvents(b *testing.B) {
	for _, name := range slices.Sorted(maps.Keys(largeEvents)) {
		b.Run(name, func(b *testing.B) {
			holders, files := 1, 256_000
			if largeEvents[name].crowded {
				holders, files = 1000, 256
			}
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			var l *loadedTable
			for range b.N {
				b.StopTimer()
				l = newLoadedTable(b, holders, files, 1024)
				b.StartTimer()
				largeEvents[name].run(l)
			}
			slices.Sort(l.durations)
			b.ReportMetric(float64(l.mostWork), "max-work/step")
			b.ReportMetric(float64(l.durations[len(l.durations)/2]), "median-ns/step")
			b.ReportMetric(float64(l.durations[len(l.durations)*99/100]), "p99-ns/step")
			b.ReportMetric(float64(slices.Max(l.durations)), "max-ns/step")
		})
	}
}
