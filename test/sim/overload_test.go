package sim

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// setRowTime sets how long the state machines of all servers take for a row.
func (s *site) setRowTime(d time.Duration) {
	for i := range s.rowTimes {
		s.rowTimes[i].Store(int64(d))
	}
}

func (s *site) term() uint64 {
	st, err := s.Admin.Status(within(settleTimeout))
	s.must(err)
	return st.Term
}

// submit sends one command of n operations past the client's queue.
func (m *mount) submit(n int, op func(i int) cfs.Op) []cfs.Result {
	ops := make([]cfs.Op, n)
	for i := range ops {
		ops[i] = op(i)
	}
	reply, err := m.client.Raw().Submit(within(settleTimeout), ops)
	m.site.must(err)
	if reply.Kind != cfs.KindOK {
		m.site.must(cfs.E(ops[0].Kind.String(), reply.Kind, nil))
	}
	return reply.Results
}

func (m *mount) createMany(dir cfs.Ino, prefix string, n int, mode uint32) []cfs.Result {
	return m.submit(n, func(i int) cfs.Op {
		return cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: fmt.Sprint(prefix, i), Attr: cfs.Attr{Mode: mode | 0o755}, Exclusive: true}
	})
}

// fragment gives a file extents.
func (m *mount) fragment(ino cfs.Ino, n int) {
	for done := 0; done < n; {
		op := cfs.Op{Kind: cfs.OpWrite, Ino: ino}
		for ; done < n && len(op.Extents) < cfs.MaxCommandExtents; done++ {
			op.Extents = append(op.Extents, cfs.Extent{Off: uint64(2 * done), Len: 1, Kind: cfs.ExtentUnwritten})
		}
		m.submit(1, func(int) cfs.Op { return op })
	}
}

func timeOf(fn func()) time.Duration {
	start := time.Now()
	fn()
	return time.Since(start)
}

// Below cfs.LevelContainment, one command deletes all extents of its files.
func TestLongCommandCausesNoElection(t *testing.T) {
	const files = 100
	p := threeServers()
	p.Level = cfs.LevelSharedPolicies
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		m, other := s.steady[0], s.steady[1].client
		created := m.createMany(cfs.RootIno, "", files+1, cfs.ModeRegular)
		for _, f := range created {
			m.fragment(f.Attr.Ino, 60)
		}
		bystander := created[files].Attr.Ino
		time.Sleep(time.Second)
		r.succeeds(other.GetAttr(within(callTimeout), bystander))
		term := s.term()
		s.setRowTime(300 * time.Microsecond)
		time.AfterFunc(4*time.Second, func() {
			if _, lease := other.LeasedAttr(bystander); lease.Mark == 0 {
				r.violated("another client has lost its leases during the command")
			}
		})
		took := timeOf(func() {
			m.submit(files, func(i int) cfs.Op { return cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: fmt.Sprint(i)} })
		})
		s.put("after", nil)
		if elections := s.term() - term; elections > 0 || took < 5*time.Second {
			r.violated("a command of %v caused %d elections", took, elections)
		}
	})
}

func TestLeaderWithHungStateMachineIsReplaced(t *testing.T) {
	const hang = 30 * time.Second
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		old, _ := s.leader()
		s.rowTimes[old.Config.NodeID].Store(int64(hang / 64))
		took := timeOf(func() { s.steady[0].createMany(cfs.RootIno, "", 16, cfs.ModeRegular) })
		s.setRowTime(0)
		if took > 8*time.Second {
			r.violated("a command took %v", took)
		}
		time.Sleep(hang)
		s.replaceLeader() // The old one must work again.
		s.put("after", nil)
	})
}

func TestBurstLeavesOthersTheirShare(t *testing.T) {
	const clients, commands, rowTime = 20, 8, 8 * time.Microsecond
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		quiet := s.steady[0]
		dirs := quiet.createMany(cfs.RootIno, "", clients, cfs.ModeDir)
		var mounts []*mount
		for range clients {
			mounts = append(mounts, s.connect(s.NewClient, client.Config{}))
		}
		time.Sleep(time.Second)
		// One of the busy clients must commit this file before another can read it.
		ctx, want := within(settleTimeout), content(1, 0, 100)
		attr, err := mounts[0].client.Create(ctx, cfs.Cred{}, cfs.RootIno, "dirty", cfs.ModeRegular|0o644, 0, "", true)
		r.must(err)
		r.succeeds(mounts[0].client.OpenNew(attr, os.O_WRONLY).Write(ctx, want, 0))

		term, began := s.term(), time.Now()
		s.setRowTime(rowTime)
		var burst sync.WaitGroup
		for i := range clients * commands {
			burst.Go(func() {
				mounts[i%clients].createMany(dirs[i%clients].Attr.Ino, fmt.Sprint(i, "."), fsm.MaxOps, cfs.ModeRegular)
			})
		}
		time.Sleep(200 * time.Millisecond)
		commit := timeOf(func() { quiet.createMany(cfs.RootIno, "quiet", 1, cfs.ModeRegular) })
		recall := timeOf(func() { r.succeeds(quiet.client.Open(ctx, attr.Ino, os.O_RDONLY)) })
		burst.Wait()
		all := time.Since(began)
		t.Logf("the burst took %v, a quiet commit %v, and a recall %v", all, commit, recall)
		if elections := s.term() - term; elections > 0 || commit > all/8 || recall > all/3 {
			r.violated("%d elections; the burst took %v, a quiet commit %v, and a recall %v", elections, all, commit, recall)
		}
		quiet.wantContent("dirty", want)
	})
}

func (s *site) reapable() (work bool) {
	leader, _ := s.leader()
	s.must(leader.Running().Leadership().View(func(r fsm.Reader) error {
		usage, err := fsm.ReadUsage(r)
		work = usage.Reapable
		return err
	}))
	return work
}

func TestReapingYieldsToClients(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		m := s.steady[0]
		reap := func() time.Duration {
			s.setRowTime(0)
			m.fragment(m.createMany(cfs.RootIno, "", 1, cfs.ModeRegular)[0].Attr.Ino, 16<<10)
			s.setRowTime(30 * time.Microsecond)
			m.submit(1, func(int) cfs.Op { return cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "0"} })
			return timeOf(func() { r.await("the reaper", time.Minute, func() bool { return !s.reapable() }) })
		}
		alone := reap()
		ctx, stop := context.WithCancel(within(time.Hour))
		var load sync.WaitGroup
		load.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				m.createMany(cfs.RootIno, fmt.Sprint("load", i), 1, cfs.ModeRegular)
				ctxtime.Sleep(ctx, 30*time.Millisecond)
			}
		})
		beside := reap()
		stop()
		load.Wait()
		if beside < 4*alone || beside > 6*alone {
			r.violated("reaping takes %v alone, and %v beside a client", alone, beside)
		}
	})
}
