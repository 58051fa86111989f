package client_test

import (
	"context"
	"os"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/loss"
)

var (
	alice = loss.Writer{User: cfs.UserOf(1001), Group: 1}
	bob   = loss.Writer{User: cfs.UserOf(1002), Group: 2}
)

// jobsMount is a client that stops jobs as a mount does, with an exclusively leased file.
type jobsMount struct {
	*testing.T
	cl       *cluster
	c        *client.Client
	dir, ino cfs.Ino
}

func newJobsMount(t *testing.T) *jobsMount {
	m := &jobsMount{T: t, cl: newCluster(t, oneDevice)}
	m.c, m.dir = m.cl.mountWriteBehind(t)
	m.c.Losses().SetPolicy(loss.StopJobs)
	m.ino = untar(t, m.c, m.dir, "file", []byte("synced"))
	must(t, m.c.SyncAll(t.Context()))
	return m
}

func (m *jobsMount) as(w loss.Writer) context.Context {
	return loss.Process{Of: w}.Context(m.Context())
}

func (m *jobsMount) open(w loss.Writer, flags int) *client.File {
	f, err := m.c.Open(m.as(w), m.ino, flags)
	must(m.T, err)
	f.OpenedBy(w)
	return f
}

// wantStopped checks the users of all stops, and then clears them and the file's error.
func (m *jobsMount) wantStopped(want ...cfs.User) {
	m.Helper()
	var got []cfs.User
	for _, s := range m.c.Losses().Stops(cfs.AnyUser) {
		got = append(got, s.User)
	}
	if !slices.Equal(got, want) {
		m.Errorf("the jobs of %v are stopped, want %v", got, want)
	}
	m.c.ClearLosses()
	_ = m.c.Flush(m.Context()) // It reports the errors that are left.
}

func TestRefusedWriteIsNoLoss(t *testing.T) {
	for name, buffered := range map[string]bool{"alone": false, "after an accepted one": true} {
		runInBubble(t, name, func(t *testing.T) {
			m := newJobsMount(t)
			plain, f := m.open(alice, os.O_WRONLY), m.open(alice, os.O_WRONLY|os.O_SYNC)
			release, result := m.cl.stall(t, cfs.OpWrite), make(chan error)
			var want []cfs.User
			if buffered {
				write(t, plain, []byte("accepted"), 0)
				want = []cfs.User{alice.User}
			}
			go func() {
				_, err := f.Write(m.as(alice), []byte("refused"), 0)
				result <- err
			}()
			synctest.Wait()
			m.cl.expire(m.c.Session())
			release()
			wantKind(t, <-result, cfs.NoSession)
			_, _ = plain.Close(t.Context()), f.Close(t.Context())
			m.wantStopped(want...)
		})
	}
}

func TestLostModeStopsOnlyItsSetter(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := newJobsMount(t)
		f := m.open(alice, os.O_WRONLY)
		_, err := m.c.SetAttr(m.as(bob), cfs.Cred{}, m.ino, cfs.SetMode, cfs.Attr{Mode: 0o600})
		must(t, err)
		m.cl.expire(m.c.Session())
		noticeExpiry(t, m.c)
		_ = f.Close(t.Context())
		m.wantStopped(bob.User)
	})
}
