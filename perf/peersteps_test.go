package perf

import (
	"context"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

// stepFixture runs sequences in a bubble, on a simulated host that logs what it is asked to do.
type stepFixture struct {
	*peerBench
	t        *testing.T
	events   []string
	totals   hostCounters
	syncTime time.Duration
	// The host uses one core from busyFrom to busyUntil.
	busyFrom, busyUntil time.Time
}

func withStepFixture(t *testing.T, mounts int, body func(*stepFixture)) {
	testkit.Bubble(t, func(t *testing.T) {
		f := &stepFixture{t: t}
		host := &peerHost{
			counters: func() (hostCounters, error) {
				c := f.totals
				c.cpuSeconds += min(time.Since(f.busyFrom), f.busyUntil.Sub(f.busyFrom)).Seconds()
				return c, nil
			},
			syncAll: func() { time.Sleep(f.syncTime) },
			dropAll: func() error { f.events = append(f.events, "drop"); return nil },
		}
		peer, dir := &peerMounts{name: "a"}, t.TempDir()
		for i := range mounts {
			root := filepath.Join(t.TempDir(), string(rune('0'+i)))
			if err := os.Symlink(dir, root); err != nil {
				t.Fatal(err)
			}
			if err := peer.addMount(root); err != nil {
				t.Fatal(err)
			}
		}
		f.peerBench = &peerBench{
			cfg: &PeersConfig{MinTime: Duration(3 * time.Second)}, rep: newReport("peers", ""),
			host: host, peers: []*peerMounts{peer}, expiry: cacheExpiry,
		}
		body(f)
	})
}

// step returns a step that does 100 operations in the given time.
func (f *stepFixture) step(name string, repeat repetition, takes time.Duration) peerStep {
	return peerStep{labels: Labels{"op": name}, metric: IOPS, repeat: repeat, run: func(context.Context, *peerDir) (Values, error) {
		f.events = append(f.events, name)
		time.Sleep(takes)
		return Values{IOPS: 100 / takes.Seconds(), CPUPerOp: 1}, nil
	}}
}

// check runs one round, and compares the events and the notes.
func (f *stepFixture) check(seq peerSequence, events string, notes ...string) []Values {
	f.t.Helper()
	f.events, f.rep.Notes = nil, nil
	values, err := f.runSequence(f.t.Context(), &seq, f.peers[0], 0)
	if err != nil {
		f.t.Fatal(err)
	}
	if got := strings.Join(f.events, " "); got != events {
		f.t.Errorf("got the events %q, want %q", got, events)
	}
	if !slices.EqualFunc(f.rep.Notes, notes, strings.Contains) {
		f.t.Errorf("got the notes %q, want %q", f.rep.Notes, notes)
	}
	if left, err := os.ReadDir(f.peers[0].roots[0]); err != nil || len(left) != len(f.peers[0].roots) {
		f.t.Errorf("got %v, %v; want only the directories of the sync markers", left, err)
	}
	return values
}

func TestPassesRepeatUntilMinTime(t *testing.T) {
	withStepFixture(t, 1, func(f *stepFixture) {
		steps := []peerStep{
			f.step("write", eachPass, 2*time.Second), f.step("fio", fixedTime, time.Second),
			f.step("stat", alongside, time.Millisecond), f.step("read", eachPass, time.Second),
			f.step("build", eachPass, 5*time.Second), f.step("peek", alongside, time.Millisecond),
		}
		v := f.check(peerSequence{steps: steps}, "write fio stat read build peek write stat read write stat read")
		if read := v[3]; read[timedRuns] != 3 || read[timedSeconds] != 3 || math.Round(read[IOPS]) != 100 || read[CPUPerOp] != 0 {
			t.Errorf("read: got %v, want 3 runs of a second at 100/s, and no CPU time", read)
		}
		f.cfg.MinTime = 0
		f.check(peerSequence{steps: steps}, "write fio stat read build peek")
	})
}

func TestRepetitionIsBounded(t *testing.T) {
	withStepFixture(t, 1, func(f *stepFixture) {
		steps := []peerStep{f.step("slow", eachPass, 20*time.Second), f.step("fast", eachPass, 100*time.Millisecond)}
		f.check(peerSequence{steps: steps}, "slow fast slow fast slow fast", "op=fast in a was timed for less than --min-time")
	})
}

func TestWritesIncludeTheFinalSync(t *testing.T) {
	withStepFixture(t, 2, func(f *stepFixture) {
		f.syncTime = time.Second
		write, untar := f.step("write", eachPass, time.Second), f.step("untar", eachPass, time.Second)
		write.writes, untar.writes, untar.metric = true, true, Seconds
		write.check = func(context.Context, *peerDir) error { f.totals.readBytes += 7; return nil }
		run := write.run
		write.run = func(ctx context.Context, d *peerDir) (Values, error) {
			f.totals.writtenBytes += 4096
			return run(ctx, d)
		}
		v := f.check(peerSequence{steps: []peerStep{write, untar}, shared: true}, "write untar write untar")
		if v[0][IOPS] != 50 || v[0][DiskWrittenBytes] != 4096 || v[0][DiskReadBytes] != 0 || v[1][Seconds] != 2 {
			t.Errorf("got %v, want 50/s with 4096 bytes written and none read, and 2 s", v)
		}
		// Each of the two passes syncs after both steps, and after removing its files.
		if markers, err := os.ReadDir(f.peers[0].markerDir(1)); err != nil || len(markers) != 6 {
			t.Errorf("the second mount was synced %d times (error: %v), want 6", len(markers), err)
		}
	})
}

func TestColdReadsUseEachMountOnce(t *testing.T) {
	withStepFixture(t, 4, func(f *stepFixture) {
		read := f.step("read", eachMount, 800*time.Millisecond)
		read.cold = true
		read.check = func(_ context.Context, d *peerDir) error {
			f.events = append(f.events, filepath.Base(filepath.Dir(d.others[0])))
			return nil
		}
		steps := []peerStep{f.step("write", eachPass, 3*time.Second), read}
		f.check(peerSequence{steps: steps, shared: true}, "write drop read 1 drop read 2 drop read 3 write drop read 1")
	})
}

func TestWarmStepsOmitTheirWarmUp(t *testing.T) {
	withStepFixture(t, 1, func(f *stepFixture) {
		steps := []peerStep{f.step("find", spaced, time.Second), f.step("make", warm, time.Second)}
		v := f.check(peerSequence{steps: steps}, "find find make make make make make")
		if v[1][timedRuns] != 2 || v[1][timedSeconds] != 2 {
			t.Errorf("got %v, want 2 runs of a second", v[1])
		}
	})
}

func TestStepsWaitForBackgroundWork(t *testing.T) {
	withStepFixture(t, 1, func(f *stepFixture) {
		f.cfg.MinTime, f.cfg.Settle = 0, Duration(10*time.Second)
		if err := f.host.measureBaseline(f.t.Context()); err != nil {
			t.Fatal(err)
		}
		var background time.Duration
		write, read := f.step("write", eachPass, time.Second), f.step("read", eachPass, time.Millisecond)
		write.check = func(context.Context, *peerDir) error {
			f.totals, _ = f.host.counters()
			f.busyFrom, f.busyUntil = time.Now(), time.Now().Add(background)
			return nil
		}
		read.check = func(context.Context, *peerDir) error {
			if time.Now().Before(f.busyUntil) {
				f.events = append(f.events, "disturbed")
			}
			time.Sleep(time.Until(f.busyUntil))
			return nil
		}
		background = 5 * time.Second
		f.check(peerSequence{steps: []peerStep{write, read}}, "write read")
		f.check(peerSequence{steps: []peerStep{write, read}, continuous: true}, "write read disturbed")
		background = time.Minute
		f.check(peerSequence{steps: []peerStep{write, read}}, "write read disturbed", "op=read in a started on a machine that was still busy after 10s")
		read.immediate = true
		f.check(peerSequence{steps: []peerStep{write, read}}, "write read disturbed")
	})
}

func TestFailedSteps(t *testing.T) {
	withStepFixture(t, 1, func(f *stepFixture) {
		good, bad := f.step("good", eachPass, 2*time.Second), f.step("bad", eachPass, time.Second)
		bad.check = func(context.Context, *peerDir) error { return io.ErrShortWrite }
		const note = "op=bad in a failed: short write"
		if v := f.check(peerSequence{steps: []peerStep{bad, good}}, "bad", note); len(v[0])+len(v[1]) != 0 {
			t.Errorf("after a failed first step: got %v, want no values", v)
		}
		if v := f.check(peerSequence{steps: []peerStep{good, bad, good}}, "good bad good good good", note); len(v[1]) != 0 || v[2][IOPS] != 50 {
			t.Errorf("after a failed second step: got %v, want values for the others", v)
		}
	})
}
