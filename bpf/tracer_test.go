package bpf

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/latency"
)

// The objects are those of the sources. No compiler is needed to see that.
func TestGeneratedIsFresh(t *testing.T) {
	list, err := os.ReadFile("generated.sha256")
	if err != nil {
		t.Fatal(err)
	}
	var listed []string
	for line := range strings.Lines(string(list)) {
		want, name, ok := strings.Cut(strings.TrimSpace(line), "  ")
		if !ok {
			t.Fatalf("generated.sha256: %q is not a sum and a file", line)
		}
		listed = append(listed, name)
		data, err := os.ReadFile(name)
		if err != nil {
			t.Errorf("%v: run `make generate`", err)
		} else if got := fmt.Sprintf("%x", sha256.Sum256(data)); got != want {
			t.Errorf("%s has changed since the programs were compiled: run `make generate`", name)
		}
	}
	for _, pattern := range []string{"prog/*", "*_bpfel.*"} {
		there, err := filepath.Glob(pattern)
		if err != nil || len(there) == 0 {
			t.Fatalf("%s: %d files, %v", pattern, len(there), err)
		}
		for _, name := range there {
			if !slices.Contains(listed, name) {
				t.Errorf("%s is not in generated.sha256: run `make generate`", name)
			}
		}
	}
}

// skipUnusable skips a test where the kernel or the user allows no programs. One that the verifier refuses is wrong.
func skipUnusable(t *testing.T, err error) {
	t.Helper()
	var refused *ebpf.VerifierError
	if errors.As(err, &refused) {
		t.Fatal(err)
	}
	if errors.Is(err, cfs.Permission) || errors.Is(err, cfs.Unsupported) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// closeAfter closes c when the test ends.
func closeAfter(t *testing.T, c io.Closer) {
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
}

// Every series is filled by what it is of, with the key that belongs to it.
func TestSeries(t *testing.T) {
	self := os.Getpid()
	tracer, err := Open(Config{PIDs: []int{self}})
	skipUnusable(t, err)
	closeAfter(t, tracer)
	for _, test := range []struct {
		want Key // without an object or a size: any
		work func(t *testing.T)
	}{
		{Key{Series: Block, Op: "write", SizeBytes: writeBytes}, diskWrite},
		{Key{Series: Sync, PID: self, Op: "fsync", Object: "wal"}, syncedWrite},
		{Key{Series: Uring, PID: self, Op: "fsync", Object: "ring 1"}, ringSync},
		{Key{Series: Fuse, PID: self, Op: "lookup"}, lookupInMount},
		{Key{Series: OffCPU, PID: self, Op: "sleep"}, wakeEachOther},
		{Key{Series: RunQueue, PID: self}, wakeEachOther},
		{Key{Series: SendStall, PID: self}, stallTCP},
		{Key{Series: Retransmit, PID: self}, sendTwice},
	} {
		t.Run(test.want.Series.String(), func(t *testing.T) {
			for _, m := range tracer.Missing() {
				if slices.Contains(m.Series, test.want.Series) {
					skipUnusable(t, m.Err)
				}
			}
			before := snapshot(t, tracer)
			test.work(t)
			now := snapshot(t, tracer).Since(before)
			h := now.Merged(func(k Key) bool {
				if test.want.SizeBytes == 0 {
					k.SizeBytes = 0
				}
				if test.want.Object == "" {
					k.Object = ""
				}
				return k == test.want
			})
			if h.Count() == 0 {
				t.Fatalf("nothing counted as %+v; there is %v", test.want, slices.Collect(maps.Keys(now.Latencies)))
			}
			if timed := test.want.Series != Retransmit; timed != (h.Quantile(1) > 0) {
				t.Errorf("%d latencies of up to %s", h.Count(), h.Quantile(1))
			}
			// The sum and the buckets tell of the same latencies.
			if mean := h.Sum() / time.Duration(h.Count()); mean > h.Quantile(1) {
				t.Errorf("%d latencies of at most %s are %s in the mean", h.Count(), h.Quantile(1), mean)
			}
		})
	}
}

func snapshot(t *testing.T, tracer *Tracer) *Snapshot {
	t.Helper()
	s, err := tracer.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Only TCP has a network that a sender may wait for.
func TestUnixSocketHasNoSendStall(t *testing.T) {
	tracer, err := Open(Config{PIDs: []int{os.Getpid()}, Series: []Series{SendStall}})
	skipUnusable(t, err)
	closeAfter(t, tracer)
	fillSocket(t, "unix", filepath.Join(t.TempDir(), "socket"))
	if s := snapshot(t, tracer); len(s.Latencies) > 0 {
		t.Errorf("there is %v", slices.Collect(maps.Keys(s.Latencies)))
	}
}

// What finds no room is counted, too.
func TestLost(t *testing.T) {
	tracer, err := Open(Config{PIDs: []int{os.Getpid()}, Series: []Series{SendStall}})
	skipUnusable(t, err)
	closeAfter(t, tracer)
	for key := (traceKey{Series: traceSeriesBLOCK}); err == nil; key.Op++ {
		err = tracer.latencies.Put(key, []traceHistogram{})
	}
	if !errors.Is(err, unix.E2BIG) {
		t.Fatal(err)
	}
	before := snapshot(t, tracer)
	stallTCP(t)
	if now := snapshot(t, tracer).Since(before); now.Lost == 0 {
		t.Errorf("nothing is lost in a full table; there is %v", slices.Collect(maps.Keys(now.Latencies)))
	}
}

// Processes that start after the tracer are seen by their name. When they have ended they
// are in one more snapshot, and take no room.
func TestProgramsThatStartLater(t *testing.T) {
	tracer, err := Open(Config{Programs: []string{"sleep"}, Series: []Series{OffCPU}})
	skipUnusable(t, err)
	closeAfter(t, tracer)
	for _, m := range tracer.Missing() {
		skipUnusable(t, m.Err)
	}
	cmd := exec.Command("sleep", "0.01")
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
	for tracer.looksAt(uint32(cmd.Process.Pid)) { // the kernel frees it a little later
		time.Sleep(time.Millisecond)
	}
	its := func(k Key) bool { return k.PID == cmd.Process.Pid }
	if snapshot(t, tracer).Merged(its).Count() == 0 {
		t.Error("it has slept, and that was not seen")
	}
	if n := snapshot(t, tracer).Merged(its).Count(); n > 0 {
		t.Errorf("%d waits are still there", n)
	}
}

// Two processes may have the same id, one after the other.
func TestSinceAnEnd(t *testing.T) {
	key := Key{Series: OffCPU, PID: 7}
	counted := func(n int) map[Key]*latency.Histogram {
		h := new(latency.Histogram)
		h.Record(time.Second, n)
		return map[Key]*latency.Histogram{key: h}
	}
	now := &Snapshot{Latencies: counted(5)}
	for want, old := range map[uint64]*Snapshot{
		2: {Latencies: counted(3)},
		5: {Latencies: counted(3), ended: map[int]bool{key.PID: true}},
	} {
		if got := now.Since(old).Latencies[key].Count(); got != want {
			t.Errorf("%d were counted since, want %d", got, want)
		}
	}
}

// What one kernel lacks costs its own series and no other.
func TestMissingTracepoint(t *testing.T) {
	spec, err := loadTrace()
	if err != nil {
		t.Fatal(err)
	}
	spec.Programs[traceProgBlockIssue].AttachTo = "no_such_tracepoint"
	tracer, err := open(Config{PIDs: []int{os.Getpid()}, Series: []Series{Block, OffCPU}}, spec)
	skipUnusable(t, err)
	closeAfter(t, tracer)
	missing := tracer.Missing()
	if len(missing) != 1 || !slices.Equal(missing[0].Series, []Series{Block}) {
		t.Fatalf("missing is %v", missing)
	}
	const want = "load the probe for block: not supported by this kernel: "
	if text := missing[0].Err.Error(); !strings.HasPrefix(text, want) || !strings.Contains(text, "no_such_tracepoint") || strings.Contains(text, "\n") {
		t.Errorf("the error is %q", text)
	}
	wakeEachOther(t)
	if snapshot(t, tracer).Merged(func(k Key) bool { return k.Series == OffCPU }).Count() == 0 {
		t.Error("the other series counts nothing")
	}

	if _, err := open(Config{Series: []Series{Block}}, spec); !errors.Is(err, cfs.Unsupported) {
		t.Errorf("with nothing left to load: %v", err)
	}
}

// Programs that read registers are not tried where these have other names.
func TestOtherArchitecture(t *testing.T) {
	err := new(Tracer).load(theme{series: []Series{Sync}, arch: "pdp11"}, nil, nil, nil)
	want := "load the probe for sync: requires pdp11, but this machine is " + runtime.GOARCH
	if !errors.Is(err, cfs.Unsupported) || err.Error() != want {
		t.Errorf("the error is %v, want %s", err, want)
	}
}

func TestBadConfig(t *testing.T) {
	for want, cfg := range map[string]Config{
		"load eBPF programs: unknown series: [series 99]":                              {Series: []Series{99}},
		"trace process 2147483647: no such process":                                    {PIDs: []int{math.MaxInt32}},
		`trace processes: invalid process name "": want 1 to 15 bytes`:                 {Programs: []string{""}},
		`trace processes: invalid process name "sixteen-bytes-it": want 1 to 15 bytes`: {Programs: []string{"sixteen-bytes-it"}},
	} {
		if cfg.Series == nil {
			cfg.Series = []Series{OffCPU}
		}
		_, err := Open(cfg)
		if errors.Is(err, cfs.Permission) || errors.Is(err, cfs.Unsupported) {
			skipUnusable(t, err)
		}
		if err == nil || err.Error() != want {
			t.Errorf("%+v: %v, want %s", cfg, err, want)
		}
	}
}

// One thread gives up its rights, and ends with them.
func TestNotRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("it begins as root")
	}
	result := make(chan error)
	go func() {
		runtime.LockOSThread()
		const nobody = 65534
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, nobody, nobody, nobody); errno != 0 {
			result <- errno
			return
		}
		_, err := Open(Config{})
		result <- err
	}()
	const want = "requires root"
	if err := <-result; err == nil || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("the error is %v, want %s", err, want)
	}
}
