package loss

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// changer is a new process that changes a volume.
type changer struct {
	Caller
	volume cfs.VolumeID
	since  time.Time
}

func (c changer) Volume() (cfs.VolumeID, error) { return c.volume, nil }
func (c changer) WaitingSince() time.Time       { return c.since }

func successor(w Writer, v cfs.VolumeID) changer {
	return changer{Caller: child(inRole(Starter, Writer{User: root, Group: 1}), w), volume: v}
}

func TestWhomAnUnseenStopPassesTo(t *testing.T) {
	container, nextContainer := inRole(Contained, login), inRole(Contained, nextLogin)
	for _, c := range []struct {
		name         string
		writer, heir Writer
		want         extent
	}{
		{"the user's next login", login, nextLogin, wholeMount},
		{"its sudo step", login, stepOf(nextLogin, 5, root), wholeMount},
		{"the user of a sudo step", stepOf(login, 5, root), nextLogin, wholeMount},
		{"root after a sudo step", stepOf(login, 5, root), as(root, nextLogin), nowhere},
		{"root after its script's step", stepOf(as(root, login), 5, alice), as(root, nextLogin), lostVolumes},
		{"that step's user", stepOf(as(root, login), 5, alice), nextLogin, wholeMount},
		{"the requeued batch job", step, writerOf(alice, 9, BatchJob|91), wholeMount},
		{"another user", login, as(bob, nextLogin), nowhere},
		{"root", as(root, login), as(root, nextLogin), lostVolumes},
		{"root's daemon", as(root, login), inRole(Starter, as(root, nextLogin)), nowhere},
		{"a restarted container", container, nextContainer, lostVolumes},
		{"a container with the user's ID", login, nextContainer, lostVolumes},
		{"a mount with an ID map", as(cfs.AnyUser, login), as(cfs.AnyUser, nextLogin), lostVolumes},
		{"a login after Samba", inRole(Server, login), nextLogin, nowhere},
		{"Samba after a login", login, inRole(Server, nextLogin), nowhere},
		{"the kernel's NFS server", login, Writer{User: alice}, nowhere},
	} {
		for _, end := range []JobState{Dormant, Ended} {
			l, state := NewLedger(StopJobs), Running
			l.SetSurvey(func(Stop) JobState { return state })
			want := func(when string, want extent) {
				t.Helper()
				inLost, inOther := l.Check(successor(c.heir, lostVolume)) != nil, l.Check(successor(c.heir, otherVolume)) != nil
				if inLost != (want >= lostVolumes) || inOther != (want == wholeMount) {
					t.Errorf("%s, %s: stopped in the lost volume: %t; in another: %t", c.name, when, inLost, inOther)
				}
			}
			lose(l, c.writer)
			want("while the job runs", nowhere)
			state = end
			want("after its end", c.want)
			want("after an error", c.want)
			l.Clear(cfs.AnyUser, func(Writer) bool { return true })
			want("after clearing", nowhere)

			// The job may lose more as it exits.
			loseAndSee(l, c.writer)
			lose(l, c.writer)
			want("after a job that saw its loss", nowhere)
		}
	}
}

func TestContainerFreesOneVolume(t *testing.T) {
	l, next := NewLedger(StopJobs), inRole(Contained, nextLogin)
	l.Record(Incident{Writers: []Writer{inRole(Contained, login)}, Volumes: []cfs.VolumeID{lostVolume, otherVolume}})
	l.SetJobState(l.Stops(cfs.AnyUser)[0], Ended)
	stop := l.Stops(cfs.AnyUser)[0]
	if !stop.IsLimitedTo(next, lostVolume) || stop.IsLimitedTo(as(bob, next), lostVolume) || stop.IsLimitedTo(next, 99) {
		t.Errorf("the wrong callers may clear %+v", stop)
	}
	l.FreeVolume(stop, lostVolume)
	if freed, other := l.Check(successor(next, lostVolume)), l.Check(successor(next, otherVolume)); freed != nil || other == nil {
		t.Errorf("the freed volume has %v, and the other %v", freed, other)
	}
}

func TestChangeFailsIfItHasWaitedBehindLostData(t *testing.T) {
	l, before := NewLedger(StopJobs), time.Now().Add(-time.Second)
	fails := func(w Writer, since time.Time) bool { return l.Check(changer{Process{w}, lostVolume, since}) != nil }
	lose(l, login)
	if fails(nextLogin, before) {
		t.Error("a change has followed the data of an open file")
	}
	l.Record(Incident{Kind: Data, Writers: []Writer{login}, Closed: true})
	if !fails(nextLogin, before) || !fails(stepOf(nextLogin, 5, root), before) {
		t.Error("a waiting change has overtaken its user's data")
	}
	if fails(nextLogin, time.Now()) || fails(as(bob, nextLogin), before) {
		t.Error("a later change or another user's has failed")
	}
	l.Clear(alice, func(Writer) bool { return true })
	if fails(nextLogin, before) {
		t.Error("the rule has outlived its loss")
	}
}
