package wal

import (
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/sim/simfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	pacedDir          = "/paced/wal"
	pacedSegmentBytes = 16 << 20
	pacedEntryBytes   = 256 << 10
	zeroSyncTime      = 4 * time.Millisecond
)

// zeroCounts describe the writes to a spare file.
type zeroCounts struct {
	written      int
	unsynced     int
	mostUnsynced int
	syncs        int
}

// zeroMeter is a file system that counts the zeros of a spare file. Only their syncs take time.
type zeroMeter struct {
	hostfs.FS
	mu      sync.Mutex
	counts  zeroCounts
	syncErr error // for the next sync
}

func (m *zeroMeter) OpenFile(path string, flag int, perm fs.FileMode) (hostfs.File, error) {
	f, err := m.FS.OpenFile(path, flag, perm)
	if err != nil || filepath.Base(path) != spareName+".tmp" {
		return f, err
	}
	return meteredFile{f, m}, nil
}

// take returns the counts since the last call.
func (m *zeroMeter) take() zeroCounts {
	m.mu.Lock()
	defer m.mu.Unlock()
	counts := m.counts
	m.counts = zeroCounts{}
	return counts
}

type meteredFile struct {
	hostfs.File
	m *zeroMeter
}

func (f meteredFile) Write(p []byte) (int, error) {
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	c := &f.m.counts
	c.written += len(p)
	c.unsynced += len(p)
	c.mostUnsynced = max(c.mostUnsynced, c.unsynced)
	return f.File.Write(p)
}

func (f meteredFile) Sync() error {
	time.Sleep(zeroSyncTime)
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	f.m.counts.unsynced = 0
	f.m.counts.syncs++
	if err := f.m.syncErr; err != nil {
		f.m.syncErr = nil
		return err
	}
	return f.File.Sync()
}

// pacedLog is a log on a zeroMeter, in simulated time.
type pacedLog struct {
	*Log
	t       *testing.T
	meter   *zeroMeter
	entries int
	start   zeroCounts // of Open
}

func runPaced(t *testing.T, node cfs.NodeID, test func(*pacedLog)) {
	testkit.Bubble(t, func(t *testing.T) {
		p := &pacedLog{t: t, meter: &zeroMeter{FS: simfs.New("/paced", 1<<30)}}
		defer hostfs.Mount("/paced", p.meter)()
		opt := Options{ClusterID: "test", NodeID: node, SegmentBytes: pacedSegmentBytes}
		var err error
		p.Log, _, err = Open(pacedDir, opt)
		must(t, err)
		p.start = p.meter.take()
		test(p)
		must(t, p.Close())
		l, recovered, err := Open(pacedDir, opt)
		must(t, err)
		must(t, l.Close())
		if len(recovered.Entries) != p.entries {
			t.Errorf("recovered %d entries, want %d", len(recovered.Entries), p.entries)
		}
	})
}

func (p *pacedLog) appendUntil(done func() bool) {
	for !done() {
		p.entries++
		e := ent(uint64(p.entries), 1, strings.Repeat("x", pacedEntryBytes))
		must(p.t, p.Append(hard(1, 1, 0), nil, []*pb.Entry{e}, true))
	}
	synctest.Wait()
}

func (p *pacedLog) isPreparing() bool { return p.spare != nil }
func (p *pacedLog) hasRolled() bool   { return len(p.segs) > 1 }

func TestPreparationLeavesFewZerosUnsynced(t *testing.T) {
	runPaced(t, 1, func(p *pacedLog) {
		p.appendUntil(p.isPreparing)
		time.Sleep(time.Second)
		if c := p.meter.take(); c.written != pacedSegmentBytes || c.unsynced > 0 || c.mostUnsynced > 2<<20 {
			t.Errorf("%+v, want a synced segment, and at most 2 MiB unsynced at any time", c)
		}
		p.appendUntil(p.hasRolled)
		if c := p.meter.take(); c.written > 0 {
			t.Errorf("the roll zeroed %d more bytes", c.written)
		}
	})
}

func TestPreparationLeavesHalfOfTheTimeToTheLog(t *testing.T) {
	runPaced(t, 1, func(p *pacedLog) {
		p.appendUntil(p.isPreparing)
		time.Sleep(8*zeroSyncTime - 1)
		if c := p.meter.take(); c.syncs != 4 {
			t.Errorf("%d syncs in the time of 8, want 4", c.syncs)
		}
	})
}

func TestStartAndRollDoNotWaitForPacing(t *testing.T) {
	runPaced(t, 1, func(p *pacedLog) {
		if p.start.syncs != 1 {
			t.Errorf("the start waited for %d syncs of zeros, want 1", p.start.syncs)
		}
		p.appendUntil(p.isPreparing)
		p.appendUntil(p.hasRolled)
		if c := p.meter.take(); c.written != pacedSegmentBytes || c.unsynced > 0 || c.syncs != 2 {
			t.Errorf("%+v, want a synced segment after the current step's sync and one more", c)
		}
	})
}

func TestCloseCancelsPreparation(t *testing.T) {
	runPaced(t, 1, func(p *pacedLog) {
		p.appendUntil(p.isPreparing)
		must(t, p.Close())
		if c := p.meter.take(); c.written != zeroStepBytes {
			t.Errorf("Close waited for %d bytes of zeros, want one step", c.written)
		}
	})
}

// The kernel reports a failed write-back only once, so the last sync would succeed.
func TestFailedStepRestartsPreparation(t *testing.T) {
	runPaced(t, 1, func(p *pacedLog) {
		p.meter.syncErr = syscall.EIO
		p.appendUntil(p.isPreparing)
		p.appendUntil(p.hasRolled)
		if c := p.meter.take(); c.written != zeroStepBytes+pacedSegmentBytes {
			t.Errorf("%d bytes were zeroed, want the failed step and a whole segment", c.written)
		}
	})
}

func TestVotersPrepareAtDifferentOffsets(t *testing.T) {
	starts := map[int]bool{}
	for node := range cfs.NodeID(prepareSlots) {
		runPaced(t, node+1, func(p *pacedLog) {
			p.appendUntil(p.isPreparing)
			starts[p.off/zeroStepBytes] = true
			if p.hasRolled() || p.off > pacedSegmentBytes*3/4+2*pacedEntryBytes {
				t.Errorf("node %d prepares only at offset %d", node+1, p.off)
			}
		})
	}
	if len(starts) != prepareSlots {
		t.Errorf("%d voters prepare in the MiB %v", prepareSlots, starts)
	}
}
