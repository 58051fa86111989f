package loss

import (
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const file, dir cfs.Ino = 10, 11

const lostVolume, otherVolume cfs.VolumeID = 3, 4

var (
	root, alice, bob = cfs.UserOf(0), cfs.UserOf(1001), cfs.UserOf(1002)

	login     = writerOf(alice, 7, 70)
	nextLogin = writerOf(alice, 8, 80)
	step      = writerOf(alice, 9, BatchJob|90)
)

func writerOf(u cfs.User, group uint32, instance Instance) Writer {
	return Writer{User: u, Group: group, Instance: instance}
}

func as(u cfs.User, w Writer) Writer {
	w.User = u
	return w
}

// caller is a process that has started after the loss.
type caller struct {
	Process
	origin Origin
}

func (c caller) Origin(uint64) Origin { return c.origin }

func child(parent, w Writer) Caller { return caller{Process{w}, Origin{Writer: parent}} }
func orphan(w Writer) Caller        { return caller{Process{w}, Origin{Writer: w, Adopted: true}} }

func lose(l *Ledger, writers ...Writer) {
	l.Record(Incident{Kind: Data, Inodes: []cfs.Ino{file}, Writers: writers, Volumes: []cfs.VolumeID{lostVolume}, Cause: cfs.Superseded})
}

// loseAndSee is lose for a job that then gets an error.
func loseAndSee(l *Ledger, w Writer) {
	lose(l, w)
	l.NoteFailure(Process{w})
}

// stepOf returns a process that a shell in a session has run as another user.
func stepOf(shell Writer, session uint32, u cfs.User) Writer {
	w := as(u, shell)
	w.Shell = Shell{shell.User, shell.Group, shell.Instance, session}
	return w
}

func inRole(role Role, w Writer) Writer {
	w.Role = role
	return w
}

// inSession returns a process that was running at the loss.
func inSession(session uint32, w Writer) Caller {
	return caller{Process{w}, Origin{Writer: w, Session: session}}
}

func isStopped(l *Ledger, w Writer) bool { return cfs.KindOf(l.Check(Process{w})) == cfs.IO }

func TestWhoBelongsToAStoppedJob(t *testing.T) {
	server, hidden := as(root, login), Writer{User: alice}
	sudo, runuser, cron := stepOf(login, 5, root), stepOf(server, 5, alice), inRole(Starter, server)
	for _, c := range []struct {
		name    string
		writer  Writer
		state   JobState
		caller  Caller
		stopped bool
	}{
		{"the writer", login, Running, Process{login}, true},
		{"its child", login, Running, child(login, login), true},
		{"its child under sudo", login, Running, child(login, server), true},
		{"its child in a new group", login, Running, child(login, nextLogin), true},
		{"an orphan in its group", login, Running, orphan(login), true},
		{"another user in its group", login, Running, Process{as(bob, login)}, false},
		{"another login", login, Running, Process{nextLogin}, false},
		{"a new SMB connection", login, Running, child(server, login), false},
		{"a restarted service", login, Running, orphan(writerOf(alice, 7, 71)), false},
		{"a hidden caller of its user", login, Running, Process{hidden}, false},
		{"the writer, seen from another namespace", login, Running, Process{writerOf(alice, 17, login.Instance)}, true},
		{"a writer of a released daemon", writerOf(alice, 7, 0), Running, Process{login}, true},

		{"a process that acts as the user again", login, Dormant, Process{login}, true},
		{"a later job's orphan", login, Dormant, orphan(login), false},

		{"root's child", server, Running, child(server, server), true},
		{"a login that root starts", server, Running, child(server, login), false},
		{"a container that root starts", server, Running, child(server, as(root, nextLogin)), false},

		{"the shell of a sudo step", sudo, Running, Process{login}, true},
		{"its next step", sudo, Running, child(login, sudo), true},
		{"a step that was running", login, Running, Process{sudo}, true},
		{"root beside a sudo step", sudo, Running, Process{server}, false},
		{"another user's sudo step", sudo, Running, Process{stepOf(as(bob, login), 6, root)}, false},
		{"the shell of a step as a third user", stepOf(login, 5, bob), Running, inSession(5, login), true},
		{"root's script above a step", runuser, Running, inSession(5, server), true},
		{"its step as another user", runuser, Running, Process{stepOf(server, 5, bob)}, true},
		{"root's other session", runuser, Running, inSession(6, server), false},
		{"a step of root's script", server, Running, child(server, runuser), true},
		{"a sudo step in a login that root starts", server, Running, child(server, sudo), false},
		{"the daemon that has started root's job", server, Running, Process{cron}, false},
		{"its next job", server, Running, child(cron, server), false},
		{"a daemon that has lost its own data", cron, Running, Process{cron}, true},

		{"a later step", step, Running, child(server, writerOf(alice, 10, step.Instance)), true},
		{"root in the batch job", step, Running, Process{as(root, step)}, true},
		{"the requeued job", step, Running, Process{writerOf(alice, 9, BatchJob|91)}, false},

		{"the group of an ID-mapped writer", as(cfs.AnyUser, login), Running, child(server, as(cfs.AnyUser, login)), true},
		{"another ID-mapped group", as(cfs.AnyUser, login), Running, Process{as(cfs.AnyUser, nextLogin)}, false},

		{"a hidden caller", hidden, Running, Process{hidden}, true},
		{"another user's hidden caller", hidden, Running, Process{as(bob, hidden)}, false},
		{"a visible process of a hidden writer's user", hidden, Running, Process{login}, false},

		{"any running process, without a writer", Writer{}, Running, Process{as(bob, nextLogin)}, true},
		{"its child, without a writer", Writer{}, Running, child(login, login), true},
		{"a hidden caller, without a writer", Writer{}, Running, Process{hidden}, true},
		{"a new login, without a writer", Writer{}, Running, child(server, nextLogin), false},
		{"a new service, without a writer", Writer{}, Running, orphan(nextLogin), false},
	} {
		l := NewLedger(StopJobs)
		loseAndSee(l, c.writer)
		l.SetJobState(l.Stops(cfs.AnyUser)[0], c.state)
		for attempt := range 3 { // No call uses the error up.
			if err := l.Check(c.caller); (cfs.KindOf(err) == cfs.IO) != c.stopped {
				t.Errorf("%s, attempt %d: got %v", c.name, attempt, err)
			}
		}
	}
}

func TestPolicyDecidesForUnnamedCallers(t *testing.T) {
	for policy, stopped := range map[Policy]bool{StopNobody: false, StopClient: true, StopJobs: false} {
		l := NewLedger(policy)
		lose(l)
		if err := l.Check(CallerOf(t.Context())); (err != nil) != stopped {
			t.Errorf("policy %d: got %v", policy, err)
		}
	}
}

func TestStepsOfABatchJobShareOneStop(t *testing.T) {
	l := NewLedger(StopJobs)
	lose(l, step)
	lose(l, writerOf(alice, 10, step.Instance))
	if n := l.StoppedJobs(); n != 1 {
		t.Errorf("%d jobs are stopped", n)
	}
}

func TestOldestDormantStopIsDropped(t *testing.T) {
	l := NewLedger(StopJobs)
	for group := range uint32(maxDormant + 1) {
		loseAndSee(l, writerOf(alice, 1+group, Instance(1+group)))
	}
	all := l.Stops(cfs.AnyUser)
	for _, s := range all {
		l.SetJobState(s, Dormant)
	}
	if left := l.Stops(cfs.AnyUser); len(left) != maxDormant || left[0].Writer != all[1].Writer {
		t.Errorf("%d stops are left, from %+v on", len(left), left[0].Writer)
	}
}

func TestClearFreesOnlyTheOwnersJobsAndFiles(t *testing.T) {
	l, bobs := NewLedger(StopJobs), as(bob, nextLogin)
	var settled []cfs.Ino
	l.OnSettled = func(i cfs.Ino) { settled = append(settled, i) }
	lose(l, login)
	l.Record(Incident{Kind: Data, Inodes: []cfs.Ino{file + 10}, Writers: []Writer{bobs}})
	l.Record(Incident{Kind: Data, Inodes: []cfs.Ino{file + 20}, Writers: []Writer{login}})
	l.SetIncomplete(file+20, 5)
	for _, i := range []cfs.Ino{file, file + 10, file + 20, file + 30} {
		l.AddNote(Note{Ino: i, Path: "/f"})
	}

	files := l.Clear(alice, func(w Writer) bool { return w.User == alice })
	if isStopped(l, login) || !isStopped(l, bobs) || l.StoppedJobs() != 1 {
		t.Errorf("these jobs are stopped: %+v", l.Stops(cfs.AnyUser))
	}
	if got := l.Files(cfs.AnyUser); files != 1 || !slices.Equal(got, []cfs.Ino{file + 10, file + 20}) || !slices.Equal(settled, []cfs.Ino{file}) {
		t.Errorf("freed %d files, settled %v, and left %v", files, settled, got)
	}
	if notes, _ := l.Notes(); len(notes) != 2 {
		t.Errorf("the notes are %+v", notes)
	}
}

func TestEachUserClearsTheStopOfAnUnknownWriter(t *testing.T) {
	l := NewLedger(StopJobs)
	for range 2 {
		lose(l)
		if !isStopped(l, login) {
			t.Error("an earlier clearance covers a new loss")
		}
		l.Clear(alice, func(Writer) bool { return false })
		if isStopped(l, login) || !isStopped(l, as(bob, login)) {
			t.Errorf("stopped: the user who cleared it: %t; another: %t", isStopped(l, login), isStopped(l, as(bob, login)))
		}
	}
}

func TestEmptiedFileLeavesItsJobStopped(t *testing.T) {
	l := NewLedger(StopJobs)
	lose(l, login)
	if l.CheckFile(file) == nil {
		t.Error("the file is not refused")
	}
	l.Forget(file)
	if err := l.CheckFile(file); err != nil || !isStopped(l, login) {
		t.Errorf("the file has %v; the job is stopped: %t", err, isStopped(l, login))
	}
}

func TestStaleSightingDoesNotEndANewerStop(t *testing.T) {
	l := NewLedger(StopJobs)
	loseAndSee(l, login)
	stop := l.Stops(cfs.AnyUser)[0]
	older := stop
	older.Ticks--
	l.SetJobState(older, Ended)
	if !isStopped(l, login) {
		t.Error("the stop has ended")
	}
	l.SetJobState(stop, Ended)
	if isStopped(l, login) {
		t.Error("the stop has outlived its job")
	}
}

func TestManyLossesDisplaceNoStopAndNoIncompleteFile(t *testing.T) {
	l, start := NewLedger(StopJobs), time.Now()
	lose(l, login)
	l.SetIncomplete(file, 5)
	l.Record(Incident{Inodes: []cfs.Ino{dir}, Writers: []Writer{login}, Cause: cfs.NoSession})
	many := make([]cfs.Ino, MaxEntries/2+1)
	for i := range many {
		many[i] = cfs.Ino(1000 + i)
	}
	l.Record(Incident{Kind: Data, Inodes: many, Writers: []Writer{as(bob, login)}})
	if _, incomplete := l.Incomplete(file); !incomplete || l.table.evictable > MaxEntries || !isStopped(l, login) {
		t.Errorf("incomplete: %t, with %d entries; stopped: %t", incomplete, l.table.evictable, isStopped(l, login))
	}
	if err := l.NamesLost(alice, dir, start); !errors.Is(err, cfs.NoSession) {
		t.Errorf("lost names: %v", err)
	}
}

// The entries are as releases 0.4.0 and 0.5.0 encode them.
func TestLoadEntriesOfReleasedDaemons(t *testing.T) {
	for _, c := range []struct {
		name, entries string
		login, other  bool // whether they are stopped
		files         int
	}{
		{"a known writer", `{"Scope":3,"ID":7,"User":1002,"Serial":1},{"Scope":1,"ID":0,"User":1002,"Serial":1},{"Scope":0,"ID":10,"Serial":1}`, true, false, 1},
		{"a file whose error was reported", `{"Scope":0,"ID":10,"Seen":[5]},{"Scope":0,"ID":11,"Seen":[5],"Incomplete":true}`, false, false, 1},
		{"a directory", `{"Scope":0,"ID":10,"User":1002},{"Scope":2,"User":1002}`, false, false, 0},
		{"an unknown writer", `{"Scope":3,"Serial":1}`, true, true, 0},
		{"one whose error was reported", `{"Scope":3,"Serial":1},{"Scope":4,"ID":99,"User":1,"Serial":1}`, false, false, 0},
		{"0.4.0", `{"Scope":1,"ID":11},{"Scope":1}`, true, true, 0},
		{"0.4.0, reported", `{"Scope":1,"ID":11},{"Scope":1,"Seen":[5]}`, false, false, 0},
		{"a scope of a later release", `{"Scope":200,"ID":10}`, false, false, 0},
	} {
		var entries []Entry
		if err := json.Unmarshal([]byte("["+c.entries+"]"), &entries); err != nil {
			t.Fatal(err)
		}
		l := NewLedger(StopJobs)
		l.Load(entries)
		if isStopped(l, login) != c.login || isStopped(l, as(bob, nextLogin)) != c.other || len(l.Files(cfs.AnyUser)) != c.files {
			t.Errorf("%s: the ledger has %+v", c.name, l.Entries())
		}
	}
}
