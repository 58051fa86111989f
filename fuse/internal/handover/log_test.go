package handover

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/loss"
)

func newLog(t testing.TB) (l *Log, read func() *Snapshot, path string) {
	dir := t.TempDir()
	l, err := CreateLog(dir, *sampleState(), func(l *Log) { l.SetSession(7, time.Unix(0, 9)) })
	check(t, err)
	t.Cleanup(func() { check(t, l.Close()) })
	return l, func() *Snapshot {
		s, err := ReadLog(dir)
		check(t, err)
		return s
	}, filepath.Join(dir, logName)
}

func FuzzLog(f *testing.F) {
	l, read, path := newLog(f)
	l.Remove(l.AddHandle(1, 2, 0, kernel.IOCached, 0, loss.Writer{}))
	l.AddHandleOwner(l.AddHandle(5, 3, 4, kernel.IOShared, 0, loss.Writer{}), 5, cfs.LockFlock, 8)
	want := record{Kind: kindHandle, Marked: true, Mode: uint8(kernel.IOShared), Arg: 4, ID: 5, Ino: 3}
	if got := read(); got.Session != 7 || got.aliveNS != 9 || got.Committed || len(got.base.Locks) > 0 || got.records[0] != want {
		f.Fatalf("got session %d and %+v", got.Session, got.records[0])
	}
	l.SetLocks(3, cfs.LockFlock, 8, []cfs.Lock{{Type: cfs.LockWrite}})
	l.AddPending(3, client.PendingChange)
	l.AddSeen(l.AddLoss(&loss.Entry{Key: loss.Key{Scope: loss.ScopeMount}}), 1)
	raw, err := os.ReadFile(path)
	check(f, err)
	f.Add(raw[:l.end])
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := decodeLog(b)
		if err != nil {
			return
		}
		loss.NewLedger().Load(got.Losses())
		n := len(got.locks()) + len(got.handleOwners()) + len(got.Losses()) + len(got.pending())
		if len(got.records)*slotBytes >= len(b) || n > len(got.records) {
			t.Errorf("%d records and %d items in %d bytes", len(got.records), n, len(b))
		}
	})
}

func TestPendingChangesOfAnInodeAreCombined(t *testing.T) {
	l, read, _ := newLog(t)
	data := l.AddPending(3, client.PendingChange)
	l.SetPending(data, client.PendingChange|client.PendingData)
	l.AddPending(3, client.PendingChange|client.PendingOrdered)
	l.SetPending(l.AddPending(4, client.PendingChange), 0)
	want := map[cfs.Ino]client.Pending{3: client.PendingChange | client.PendingData | client.PendingOrdered}
	if got := read().pending(); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRecordingDoesNotAllocateOrGrow(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	l, _, _ := newLog(t)
	cycle := func() {
		handle, id := l.AddHandle(1, 2, 0, kernel.IOCached, 0, loss.Writer{}), l.AddPending(2, client.PendingChange)
		l.SetPending(id, client.PendingChange|client.PendingData)
		l.SetPending(id, 0)
		l.Remove(handle)
	}
	cycle()
	size := l.size
	if n := testing.AllocsPerRun(10000, cycle); n != 0 || l.size != size {
		t.Errorf("%v allocations; the log grew from %d to %d bytes", n, size, l.size)
	}
}

func TestFullLogRefusesRecords(t *testing.T) {
	l, read, _ := newLog(t)
	l.limit = l.size + 2*slotBytes
	handle, id := l.AddHandle(1, 2, 0, kernel.IOCached, 0, loss.Writer{}), l.AddPending(2, client.PendingChange)
	if handle == 0 || id == 0 || l.AddPending(3, client.PendingChange) != 0 || l.AddHandleOwner(handle, 1, cfs.LockPosix, 1) != 0 {
		t.Fatal("the log does not hold exactly two records")
	}
	if l.SetLocks(2, cfs.LockPosix, 1, []cfs.Lock{{Type: cfs.LockRead}}); read().flags&flagLocksMissing == 0 {
		t.Error("a successor would not know that a lock is missing")
	}
	if l.SetPending(id, 0); l.AddPending(3, client.PendingChange) == 0 {
		t.Error("a free slot is not reused")
	}
}

func TestLocksAreReplacedAndExclusiveOnesComeFirst(t *testing.T) {
	l, read, _ := newLog(t)
	lock := func(typ cfs.LockType, start, end uint64) cfs.Lock {
		return cfs.Lock{Kind: cfs.LockPosix, Owner: 8, Type: typ, Start: start, End: end, PID: 11}
	}
	shared, exclusive := lock(cfs.LockRead, 0, 9), lock(cfs.LockWrite, 20, cfs.MaxLockEnd)
	l.SetLocks(3, cfs.LockPosix, 8, []cfs.Lock{shared, lock(cfs.LockWrite, 10, 12)})
	l.SetLocks(3, cfs.LockPosix, 8, []cfs.Lock{shared, exclusive})
	if got := read().locks()[lockOwner{3, cfs.LockPosix, 8}]; !slices.Equal(got, []cfs.Lock{exclusive, shared}) {
		t.Errorf("got %+v", got)
	}
	l.SetLocks(3, cfs.LockPosix, 8, nil)
	if slices.ContainsFunc(read().records, func(r record) bool { return r.Kind != 0 }) || len(l.locks) > 0 {
		t.Error("records are left after the unlock")
	}
}

func TestLossesSurviveSuccessors(t *testing.T) {
	const file, emptied, elsewhere = 3, 4, 9
	writer := loss.Writer{User: cfs.UserOf(1001), Group: 7}
	ledger := loss.NewLedger()
	ledger.Record(loss.Incident{Inodes: []cfs.Ino{file, emptied}, Data: true, Closed: true, Writers: []loss.Writer{writer}})
	ledger.SetIncomplete(file, -7, true)
	for job := loss.Job(100); job < 103; job++ {
		l, read, _ := newLog(t)
		ledger.SetJournal(l)
		if ledger.Check(loss.Process{Of: writer, ID: job}, loss.Publish, file) == nil {
			t.Errorf("job %d got no error", job)
		}
		ledger.Forget(emptied)
		ledger = loss.NewLedger()
		ledger.Load(read().Losses())
	}
	if mtime, incomplete := ledger.Incomplete(file); mtime != -7 || !incomplete || ledger.Has(emptied) {
		t.Errorf("got mtime %d, incomplete %t, and the emptied file: %t", mtime, incomplete, ledger.Has(emptied))
	}
	for job := loss.Job(100); job <= 103; job++ {
		p := loss.Process{Of: writer, ID: job}
		marker, sync := ledger.Check(p, loss.NewName, elsewhere), ledger.Check(p, loss.Publish, file)
		if isNew := job == 103; (marker != nil) != isNew || (sync != nil) != isNew {
			t.Errorf("job %d: the marker got %v, and fsync %v", job, marker, sync)
		}
	}
}

// Release 0.4.0 has neither users nor serial numbers, and lists the informed jobs under directory
// 0.
func TestLossesOfRelease040AreRead(t *testing.T) {
	const dir, informed, uninformed = 3, 100, 101
	l, read, _ := newLog(t)
	l.add(record{Kind: kindLoss, Mode: 1, ID: 5, Ino: dir})
	all := l.add(record{Kind: kindLoss, Mode: 1, ID: 5})
	l.add(record{Kind: kindReported, Arg: uint32(all), ID: informed})
	ledger := loss.NewLedger()
	ledger.Load(read().Losses())
	for job, refused := range map[loss.Job]bool{informed: false, uninformed: true} {
		err := ledger.Check(loss.Process{Of: loss.Writer{User: cfs.UserOf(1001), Group: 7}, ID: job}, loss.NewName, dir)
		if (err != nil) != refused {
			t.Errorf("job %d got %v", job, err)
		}
	}
}

func BenchmarkPending(b *testing.B) {
	l, _, _ := newLog(b)
	for b.Loop() {
		l.SetPending(l.AddPending(2, client.PendingChange), 0)
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
