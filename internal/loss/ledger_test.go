package loss

import (
	"errors"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// A file in run/out is lost.
const file, out, run, elsewhere cfs.Ino = 10, 11, 12, 13

var (
	writer     = Writer{cfs.UserOf(1001), 7}
	script     = Process{writer, 100}
	monitor    = Process{writer, 101}
	otherGroup = Process{Writer{writer.User, 8}, 102}
	otherUser  = Process{Writer{cfs.UserOf(1002), writer.Group}, 103}
	newLogin   = Process{writer, LaterSessions}
	hidden     = Process{ID: HiddenJobs}
)

func loseFile(l *Ledger, writers ...Writer) {
	l.Record(Incident{Inodes: []cfs.Ino{file}, Data: true, Dirs: []cfs.Ino{out, run}, Closed: true, Writers: writers, Cause: cfs.Superseded})
}

type step struct {
	by    Process
	call  Call
	ino   cfs.Ino
	fails bool
}

func play(t *testing.T, l *Ledger, steps []step) {
	t.Helper()
	for i, s := range steps {
		if s.call == NewName && l.RefusesName(s.by, s.ino) != s.fails {
			t.Errorf("step %d: RefusesName returned %t", i, !s.fails)
		}
		if err := l.Check(s.by, s.call, s.ino); (cfs.KindOf(err) == cfs.IO) != s.fails {
			t.Errorf("step %d (%+v) returned %v", i, s, err)
		}
	}
}

func TestEachJobOfTheWriterGetsOneError(t *testing.T) {
	l := NewLedger()
	for range 2 {
		loseFile(l, writer)
		play(t, l, []step{
			{otherUser, NewName, out, false},
			{otherUser, SyncFS, 0, false},
			{otherUser, Publish, file, true},
			{newLogin, NewName, out, false},
			{otherGroup, NewName, elsewhere, false},
			{otherGroup, NewName, run, true},
			{monitor, Publish, file, true},
			{monitor, NewName, out, false},
			{script, RemoveName, out, false},
			{script, NewName, elsewhere, true},
			{script, NewName, out, false},
			{script, Publish, file, true},
			{script, Publish, file, false},
		})
	}
}

// A script runs its last step under setsid(1).
func TestDetachedStepBelongsToItsJob(t *testing.T) {
	detached, known, unknown := Process{writer, script.ID | Detached}, NewLedger(), NewLedger()
	loseFile(known, writer)
	play(t, known, []step{
		{detached, NewName, elsewhere, true},
		{detached, NewName, out, false},
		{script, NewName, out, false},
	})
	loseFile(unknown)
	play(t, unknown, []step{
		{detached, NewName, out, false},
		{script, NewName, out, true},
	})
}

func TestLossWithoutAWriterGuardsItsDirectories(t *testing.T) {
	l := NewLedger()
	loseFile(l)
	l.Record(Incident{Dirs: []cfs.Ino{elsewhere + 1}})
	play(t, l, []step{
		{script, NewName, elsewhere, false},
		{otherUser, NewName, out, true},
		{script, NewName, run, true},
		{script, NewName, out, false},
		{hidden, NewName, out, true},
		{hidden, NewName, run, false},
		{hidden, NewName, elsewhere + 1, true}, // It may be another job.
	})
}

func TestCallsThatWaitedThroughTheLossFail(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		known, unknown, start := NewLedger(), NewLedger(), time.Now()
		time.Sleep(15 * time.Second)
		loseFile(known, writer)
		loseFile(unknown)
		known.NoteQuery(start)
		unknown.NoteQuery(start)
		play(t, known, []step{{script, RemoveName, elsewhere, true}, {otherUser, RemoveName, elsewhere, false}, {otherGroup, NewName, elsewhere, false}})
		play(t, unknown, []step{{hidden, NewName, elsewhere, true}, {hidden, NewName, elsewhere, true}})
		time.Sleep(stallGrace)
		play(t, known, []step{{script, RemoveName, elsewhere, false}, {script, NewName, elsewhere, true}})
		play(t, unknown, []step{{hidden, NewName, elsewhere, false}})
	})
}

func TestManyLossesDisplaceNoMarkerAndNoIncompleteFile(t *testing.T) {
	l, start := NewLedger(), time.Now()
	loseFile(l, writer)
	l.SetIncomplete(file, 5, true)
	l.Record(Incident{Inodes: []cfs.Ino{out}, Cause: cfs.NoSession})
	many := make([]cfs.Ino, MaxEntries)
	for i := range many {
		many[i] = cfs.Ino(1000 + i)
	}
	l.Record(Incident{Inodes: many, Data: true, Writers: []Writer{otherUser.Of}})
	if _, incomplete := l.Incomplete(file); !incomplete || l.table.evictable > MaxEntries || !errors.Is(l.NamesLost(writer.User, out, start), cfs.NoSession) {
		t.Errorf("incomplete: %t, with %d entries; lost names: %v", incomplete, l.table.evictable, l.NamesLost(writer.User, out, start))
	}
	play(t, l, []step{{script, NewName, elsewhere, true}})
}
