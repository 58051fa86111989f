package handover

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"reflect"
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
	l.SetCommand(l.AddPending(4, client.PendingChange), 7, 12)
	l.add(record{Kind: kindReported, Arg: l.AddLoss(&loss.Entry{Key: loss.Key{Scope: loss.ScopeStop}}), ID: 1})
	raw, err := os.ReadFile(path)
	check(f, err)
	f.Add(raw[:l.end])
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := decodeLog(b)
		if err != nil {
			return
		}
		loss.NewLedger(loss.StopJobs).Load(got.Losses())
		got.IsEmpty()
		n := len(got.locks()) + len(got.handleOwners()) + len(got.Losses()) + len(got.pending(nil))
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
	if got := read().pending(nil); !maps.Equal(got, want) {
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

// Release 0.4.0 has neither users nor serial numbers, and lists the informed jobs under directory
// 0.
func TestLossesOfRelease040AreRead(t *testing.T) {
	l, read, _ := newLog(t)
	isStopped := func() bool {
		ledger := loss.NewLedger(loss.StopJobs)
		ledger.Load(read().Losses())
		return ledger.Check(loss.Process{Of: loss.Writer{User: cfs.UserOf(1001), Group: 7}}) != nil
	}
	l.add(record{Kind: kindLoss, Mode: 1, ID: 5, Ino: 3})
	all := l.add(record{Kind: kindLoss, Mode: 1, ID: 5})
	unreported := isStopped()
	l.add(record{Kind: kindReported, Arg: uint32(all), ID: 100})
	if !unreported || isStopped() {
		t.Errorf("an unreported loss stops the job: %t; a reported one: %t", unreported, isStopped())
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

func TestLedgerSurvivesInTheLog(t *testing.T) {
	l, read, _ := newLog(t)
	before, after := loss.NewLedger(loss.StopJobs), loss.NewLedger(loss.StopJobs)
	before.SetJournal(l)
	writer := loss.Writer{User: cfs.UserOf(1001), Group: 7, Instance: loss.BatchJob | 9}
	step := loss.Writer{User: cfs.UserOf(1003), Group: 8, Role: loss.Contained, Shell: loss.Shell{User: cfs.UserOf(0), Group: 5, Instance: 6, Session: 44}}
	before.Record(loss.Incident{Kind: loss.Data, Inodes: []cfs.Ino{3}, Writers: []loss.Writer{writer}})
	before.Record(loss.Incident{Writers: []loss.Writer{step}, Volumes: []cfs.VolumeID{0, 2}})
	before.SetJobState(before.Stops(cfs.AnyUser)[1], loss.Ended)
	before.SetIncomplete(3, 99)
	after.Load(read().Losses())
	mtimeNS, incomplete := after.Incomplete(3)
	if got, want := after.Stops(cfs.AnyUser), before.Stops(cfs.AnyUser); !reflect.DeepEqual(got, want) || !incomplete || mtimeNS != 99 {
		t.Errorf("got the stops %+v, want %+v; incomplete: %t at %d", got, want, incomplete, mtimeNS)
	}
	if len(after.Files(writer.User)) != 1 || len(after.Files(cfs.UserOf(1002))) != 0 {
		t.Error("the file has lost its writer")
	}
}

func TestCommandOfARecordBelongsToTheSession(t *testing.T) {
	l, read, _ := newLog(t)
	const seq = 1<<32 + 5
	isPending := func() bool { return len(read().pending(committedCommands{seq: true})) > 0 }
	id := l.AddPending(3, client.PendingChange)
	for _, step := range []struct {
		name    string
		do      func()
		pending bool
	}{
		{"another session's command", func() { l.SetCommand(id, 8, seq) }, true},
		{"the command", func() { l.SetCommand(id, 7, seq) }, false},
		{"a heartbeat", func() { l.SetSession(7, time.Now()) }, false},
		{"a later change", func() { l.SetCommand(id, 0, 0) }, true},
		{"a new session", func() { l.SetCommand(id, 7, seq); l.SetSession(8, time.Now()) }, true},
	} {
		step.do()
		if isPending() != step.pending {
			t.Errorf("after %s, the change is pending: %t", step.name, !step.pending)
		}
	}
}

func TestTrailPassesOnTheLogsOfDeadDaemons(t *testing.T) {
	dir := t.TempDir()
	abandoned := func(trail *Trail) int {
		logs, err := trail.Abandoned(func(uint32) bool { return false })
		check(t, err)
		return len(logs)
	}
	start := func(trail *Trail, p client.Pending) *Log {
		l, err := trail.CreateLog(func(l *Log) { l.SetPending(l.AddPending(3, client.PendingChange), p) })
		check(t, err)
		return l
	}
	first, second := NewTrail(dir, "/mnt", 1), NewTrail(dir, "/mnt", 1)
	l := start(first, client.PendingChange)
	if abandoned(second) != 0 {
		t.Error("the log of a live daemon counts as abandoned")
	}
	check(t, errors.Join(first.End(false), l.Close()))
	if abandoned(NewTrail(dir, "/other", 1)) != 0 || abandoned(NewTrail(dir, "/mnt", 2)) != 0 || abandoned(second) != 1 {
		t.Error("the log does not go to the same mount alone")
	}
	l = start(second, 0)
	check(t, errors.Join(second.End(false), l.Close()))
	if left, _ := os.ReadDir(dir); len(left) != 0 {
		t.Errorf("a mount without losses leaves %v", left)
	}

	check(t, start(first, client.PendingChange).Close())
	second.boot = "later"
	if n := abandoned(second); n != 0 || abandoned(NewTrail(dir, "/mnt", 1)) != 0 {
		t.Error("a loss outlives a reboot")
	}
}
