package nvme

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	smallDriveBytes = HeaderAreaBytes + 192*DefaultSegmentBytes // 12 GiB
	largeDriveBytes = 30_720_000_000_000
	modelWriters    = 16
)

func segmentsBytes(segments int64) int64 { return HeaderAreaBytes + segments*DefaultSegmentBytes }

// TestLargeDrive compares a modelled drive of 30 TB with one of 12 GiB, both 80 % full.
func TestLargeDrive(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if invariants.Race || invariants.Enabled {
		t.Skip("measures CPU time")
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(3 << 30))
	testkit.Bubble(t, func(t *testing.T) {
		small := openModelLog(t, smallDriveBytes, 0.8)
		heap, began := liveHeapBytes(), cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)
		large := openModelLog(t, largeDriveBytes, 0.8)
		took, st := cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)-began, large.Stats()
		t.Logf("30 TB, %d shards: opened in %.0f s of CPU time, with the model's; %d MB of memory, of which index %d, bitmaps %d",
			st.Records, took.Seconds(), (liveHeapBytes()-heap-4*cap(large.live))/1e6, st.IndexBytes/1e6, st.BitmapBytes/1e6)
		compareCosts(t, small, large, 400, 2)
		for _, m := range []*modelLog{small, large} {
			m.startCleaner()
			checkThroughput(t, m, fullDuplex, 8000)
			checkThroughput(t, m, halfDuplex, 8000)
		}
	})
}

// TestCostsDoNotFollowDriveSize is the small form of TestLargeDrive. Its limit leaves room for a
// busy machine: a scan of all segments exceeds it many times over.
func TestCostsDoNotFollowDriveSize(t *testing.T) {
	if invariants.Race {
		t.Skip("measures CPU time")
	}
	testkit.Bubble(t, func(t *testing.T) {
		compareCosts(t, openModelLog(t, smallDriveBytes, 0.8), openModelLog(t, segmentsBytes(16_000), 0.8), 40, 5)
	})
}

func liveHeapBytes() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

func cpuTime(clock int32) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(clock, &ts); err != nil {
		panic(err)
	}
	return time.Duration(ts.Nano())
}

// costs holds samples of CPU time by operation.
type costs map[string][]time.Duration

// sample records the thread's mean CPU time for n calls.
func (c costs) sample(name string, n int, f func(i int)) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	began := cpuTime(unix.CLOCK_THREAD_CPUTIME_ID)
	for i := range n {
		f(i)
	}
	c[name] = append(c[name], (cpuTime(unix.CLOCK_THREAD_CPUTIME_ID)-began)/time.Duration(n))
}

func (c costs) median(name string) time.Duration {
	slices.Sort(c[name])
	return c[name][len(c[name])/2]
}

// compareCosts fails if an operation takes over limit times as much CPU time on the large drive.
//
// Deletes of unrelated shards get three times the limit. They do the same work on both drives, but
// the state of the small one fits into the CPU's caches, and that of the large one does not.
func compareCosts(t *testing.T, small, large *modelLog, rounds int, limit float64) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // Idle threads would spin.
	runtime.GC()
	a, b := costs{}, costs{}
	files := rounds / 4
	for i := range files {
		small.sampleCosts(a, i*len(small.live)/files)
		large.sampleCosts(b, i*len(large.live)/files)
	}
	for range rounds {
		small.sampleCosts(a, none)
		large.sampleCosts(b, none)
	}
	t.Logf("%-18s %10s %10s  ratio", "CPU time", small.name(), large.name())
	for _, name := range []string{"put", "delete in a file", "delete at random", "cleaning step", "choice of a victim", "Stats", "page of List"} {
		ratio := float64(b.median(name)) / float64(a.median(name))
		most := limit
		if name == "delete at random" {
			most *= 3
		}
		t.Logf("%-18s %10v %10v  %.2f (limit %v)", name, a.median(name), b.median(name), ratio, most)
		if ratio > most {
			t.Errorf("%s: the ratio is above %v", name, most)
		}
	}
}

func (m *modelLog) name() string { return fmt.Sprintf("%d GB", m.sb.SizeBytes/1e9) }

// sampleCosts replaces a third of a segment's worth of records, and cleans as needed. They are
// consecutive from the given live record, or random for none.
func (m *modelLog) sampleCosts(c costs, first int) {
	const n = modelRecords / 3
	buf := m.buffer()
	defer buf.Release()
	var old, fresh [n]Key
	deletes := "delete in a file"
	for i := range n {
		at := first + i
		if first == none {
			at, deletes = none, "delete at random"
		}
		old[i], fresh[i] = m.swap(at)
	}
	c.sample("put", n, func(i int) { m.putShard(fresh[i], buf) })
	synctest.Wait()
	c.sample(deletes, n, func(i int) { m.Delete(old[i : i+1]) })
	c.sample("Stats", 100, func(int) { m.Stats() })
	c.sample("page of List", 1, func(int) { m.List(&Key{Stripe: cfs.StripeID{Session: old[0].Stripe.Session / 2}}, cfs.MaxFates) })
	m.mu.Lock()
	defer m.mu.Unlock()
	c.sample("choice of a victim", 100, func(int) { m.victimLocked() })
	for m.space.reusable() < cleanBelow {
		// A step includes the copies' goroutines, and the maintainer's work to free the segment.
		began := cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)
		cleaned := m.cleanStepLocked()
		m.mu.Unlock()
		synctest.Wait()
		m.mu.Lock()
		c["cleaning step"] = append(c["cleaning step"], cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)-began)
		if !cleaned {
			m.t.Fatal("nothing to clean")
		}
	}
}

// checkThroughput overwrites records for long enough that the cleaner sets the pace.
//
// A full-duplex drive must accept 0.8 of its write bandwidth divided by the write amplification. A
// half-duplex drive also spends time on the cleaner's reads, which puts that figure out of reach
// above an amplification of 2. It must accept 0.9 of what the reads leave.
func checkThroughput(t *testing.T, m *modelLog, timing modelTiming, records int) {
	m.drive.change(func() { m.drive.timing = timing })
	m.overwrite(records/4, modelWriters)
	before, began := m.Stats(), time.Now()
	m.overwrite(records, modelWriters)
	after, took := m.Stats(), time.Since(began)
	put := float64(after.PutBytes - before.PutBytes)
	amplification := 1 + float64(after.CopiedBytes-before.CopiedBytes)/put
	name, want := "full duplex", 0.8
	if timing == halfDuplex {
		name, want = "half duplex", 0.9*amplification/(amplification+(amplification-1)*modelWriteBytesPerNS/modelReadBytesPerNS)
	}
	got := put / float64(took) * amplification / modelWriteBytesPerNS
	t.Logf("%s, %s: %.0f MB/s at an amplification of %.2f, which is %.2f of 3 GB/s divided by it (target %.2f)",
		m.name(), name, put/took.Seconds()/1e6, amplification, got, want)
	if got < want || amplification < 1.5 || amplification > 3 {
		t.Errorf("%s, %s: the throughput is too low, or the amplification is not between 1.5 and 3", m.name(), name)
	}
}

func TestCleanerKeepsTheDriveBusy(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		m := openModelLog(t, smallDriveBytes, 0.8)
		m.startCleaner()
		checkThroughput(t, m, fullDuplex, 1600)
		checkThroughput(t, m, halfDuplex, 1600)
	})
}

func TestBurstAfterLightWritesNeedsNoCleaning(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const segments = 1000
		m := openModelLog(t, segmentsBytes(segments), 0.8)
		m.drive.change(func() { m.drive.timing = halfDuplex })
		m.startCleaner()
		for range 600 {
			m.overwrite(1, 1)
			time.Sleep(time.Second)
		}
		if free := m.Stats().FreeSegments; free != segments/aheadShare {
			t.Errorf("%d segments are free, want %d", free, segments/aheadShare)
		}
		hold := make(chan struct{})
		m.drive.change(func() { m.drive.hold = hold })
		release := time.AfterFunc(time.Minute, func() { close(hold) })
		m.overwrite(segments/100*64, modelWriters)
		if release.Stop() {
			close(hold)
		} else {
			t.Error("the burst waited for the cleaner")
		}
	})
}

// Free segments come out of the dead space, so a nearly full or small drive must keep few.
func TestCleanerWorksLessAheadWhenSpaceIsTight(t *testing.T) {
	for _, c := range []struct {
		segments int64
		full     float64
		free     int
	}{{2000, 0.8, 40}, {2000, 1, 20}, {100, 0.8, cleanBelow}} {
		testkit.Bubble(t, func(t *testing.T) {
			m := openModelLog(t, segmentsBytes(c.segments), c.full)
			m.startCleaner()
			synctest.Wait()
			if free := m.Stats().FreeSegments; free < c.free-1 || free > c.free+1 {
				t.Errorf("%d segments, %v full: %d are free, want %d", c.segments, c.full, free, c.free)
			}
		})
	}
}

func TestLongCheckpointDoesNotDelayPuts(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const perStep = checkpointStepBytes / cfs.BlockSize
		m := openModelLog(t, segmentsBytes(8*perStep), 0.8)
		for seg := range m.drive.filled {
			m.Delete([]Key{modelKey(m.live[len(m.live)*seg/m.drive.filled])})
		}
		m.SetFeedPosition(7)
		started, bitmaps, bitmapsBeforeHeader := make(chan struct{}), 0, 0
		m.drive.change(func() {
			m.drive.timing = halfDuplex
			m.drive.onWrite = func(_ int, block uint32) {
				if block == 0 {
					bitmapsBeforeHeader = bitmaps
				} else if block < m.firstData {
					if bitmaps++; bitmaps == 1 {
						close(started)
					}
				}
			}
		})
		<-started
		m.overwrite(1, 1) // It takes the prepared segment, so the next one is due.
		if m.FeedPosition() != 0 {
			t.Error("the feed position was stored before the bitmaps")
		}
		time.Sleep(time.Second)
		m.drive.change(func() {
			if bitmapsBeforeHeader == 0 || bitmapsBeforeHeader > 2*perStep || bitmaps < 6*perStep || m.FeedPosition() != 7 {
				t.Errorf("a segment was prepared after %d bitmaps of %d; feed position %d", bitmapsBeforeHeader, bitmaps, m.FeedPosition())
			}
		})
	})
}
