package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// twoSites returns the cheapest plan with replication.
func twoSites() plan {
	p := threeServers()
	p.Sites = []layout{{1, 1}, {1, 1}}
	return p
}

func (s *site) pause() { s.ok(s.Admin.PauseReplication(within(callTimeout))) }

// eachPath runs a scenario once through the journal, and once with a journal so short that a
// backlog needs a sync.
func eachPath(t *testing.T, p plan, body func(a, b *site)) {
	for _, name := range []string{"journal", "sync"} {
		t.Run(name, func(t *testing.T) {
			p.ShortJournal = name == "sync"
			simulate(t, p, func(r *run) {
				a, b := r.sites[0], r.sites[1]
				if !p.ShortJournal {
					r.ok(a.Admin.SetReplication(within(callTimeout), admin.ReplicationSettings{RetainedData: new(uint64(1 << 30))}))
				}
				before := b.replication().Incoming.Syncs
				if body(a, b); p.ShortJournal && b.replication().Incoming.Syncs == before {
					r.violated("the backlog caused no sync")
				}
				r.checkTrees()
			})
		})
	}
}

// backlog makes changes while replication is paused.
func (s *site) backlog(changes func()) {
	s.pause()
	changes()
	time.Sleep(2 * time.Second)
	s.resumeReplication()
}

// wantSent checks that a site has sent the given bytes, and at most a quarter more.
func (s *site) wantSent(want uint64) {
	s.t.Helper()
	if got := s.replication().Outgoing.TransferredBytes; got < want || got > want+want/4 {
		s.violated("site %s has sent %d bytes, want about %d", s.name, got, want)
	}
}

func TestEachDisaster(t *testing.T) {
	for _, name := range names(disasters) {
		t.Run(name, func(t *testing.T) {
			p := twoSites()
			if name == "recover" {
				p.Sites[0] = layout{3, 1}
			}
			simulate(t, p, func(r *run) {
				disasters[name](r.sites[0])
				r.settle()
				r.checkTrees()
			})
		})
	}
}

func TestPromotionNeverMergesUnsentChanges(t *testing.T) {
	simulate(t, twoSites(), func(r *run) {
		a, b, ctx := r.sites[0], r.sites[1], within(settleTimeout)
		r.drain()
		b.ok(b.Admin.Demote(ctx))
		r.succeeds(b.Admin.Mute(ctx, "replication-lagging", time.Hour, "a read-only site"))
		a.ok(a.Admin.SetReplication(ctx, admin.ReplicationSettings{Bandwidth: new(uint64(16 << 10))}))
		a.put("unsent", content(1, 0, 1<<20))
		if _, err := b.Admin.Promote(ctx, false); !errors.Is(err, cfs.Busy) {
			r.violated("the promotion of a lagging site returned %v", err)
		}
		heal := a.disconnect()
		a.promote(false) // It is writable already.
		b.promote(false)
		b.put("kept", []byte("x"))
		heal()
		if _, err := a.Admin.WaitForReplication(ctx, time.Minute, nil); !errors.Is(err, cfs.Conflict) {
			r.violated("the wait returned %v, want held changes", err)
		}
		if _, err := b.Admin.ResolveHeld(ctx, true); !errors.Is(err, cfs.Invalid) {
			r.violated("setting aside between two promoted sites returned %v", err)
		}
		a.ok(a.Admin.Demote(ctx))
		want := b.treeAt("/")
		b.ok(b.Admin.ResolveHeld(ctx, true))
		r.drain()
		a.wantTree("after its changes were set aside", want)
	})
}

func TestForcedWriteAfterRestoreLeavesConflictCopy(t *testing.T) {
	simulate(t, twoSites(), func(r *run) {
		a, m, ctx := r.sites[0], r.sites[1].steady[0], within(settleTimeout)
		a.put("ledger", []byte("monday"))
		rollBack := a.prepareRestore()
		a.put("ledger", []byte("tuesday"))
		r.drain()
		heal := a.disconnect()
		rollBack()
		if _, err := a.Admin.Promote(ctx, false); err == nil {
			r.violated("the restored site was promoted without force")
		}
		a.promote(true)
		a.put("ledger", []byte("wednesday"))
		heal()
		r.drain()
		m.wantContent("ledger", []byte("wednesday"))
		files, err := m.list(ctx, cfs.RootIno)
		r.must(err)
		if !slices.ContainsFunc(files, func(name string) bool {
			data, err := m.readFile(ctx, cfs.RootIno, name)
			return err == nil && bytes.Equal(data, []byte("tuesday"))
		}) {
			r.violated("none of %q has the content that the restored site lost", files)
		}
		r.checkTrees()
	})
}

func TestSecondSiteIsUsableWhileItCatchesUp(t *testing.T) {
	p := twoSites()
	p.Bandwidth = 256 << 10
	eachPath(t, p, func(a, b *site) {
		checkpoints := newRotations(a.steady[0], "checkpoints")
		a.backlog(func() {
			checkpoints.rotate()
			a.put("large", content(1, 0, 512<<10))
			checkpoints.rotate()
		})
		named := false
		a.await("site b has caught up", callTimeout, func() bool {
			checkpoints.check(b.steady[0])
			named = named || strings.HasPrefix(b.replication().Snapshot, beforeSyncPrefix)
			return a.replication().Outgoing.State == "current"
		})
		a.drain()
		left, err := b.findSnapshot(within(callTimeout), beforeSyncPrefix)
		if a.must(err); left != "" || a.ShortJournal && !named {
			a.violated("the status named a snapshot: %t; the snapshot that remains: %q", named, left)
		}
	})
}

func TestFullReceiverAppliesRemovalsFirst(t *testing.T) {
	testkit.Long(t)
	p := twoSites()
	p.SmallPeer, p.Bandwidth = true, 16<<20
	eachPath(t, p, func(a, b *site) {
		// Replication may use the reserve of a device, which is large on a small one.
		size := int(b.awaitHealthy().Space.Free * 19 / 20)
		a.put("old", content(1, 0, size))
		a.drain()
		a.backlog(func() {
			a.put("new", content(2, 0, size))
			a.remove("old")
		})
		a.await("site b raises an alarm", callTimeout, func() bool {
			status := b.replication()
			return status.Incomplete && status.Alarm != ""
		})
		a.drain()
		b.awaitHealthy()
	})
}

func TestObsoleteDataIsNotSent(t *testing.T) {
	const size = 1 << 20
	eachPath(t, twoSites(), func(a, _ *site) {
		a.backlog(func() {
			a.put("deleted", content(1, 0, size))
			a.put("overwritten", content(2, 0, size))
			a.remove("deleted")
			a.put("overwritten", content(3, 0, size))
		})
		a.drain()
		a.wantSent(size)
	})
}

func TestInterruptedCopyKeepsItsData(t *testing.T) {
	const files, size = 32, 256 << 10
	p := twoSites()
	p.Bandwidth = 1 << 20
	eachPath(t, p, func(a, _ *site) {
		a.backlog(func() {
			for i := range uint64(files) {
				a.put(fmt.Sprint(i), content(i, 0, size))
			}
		})
		a.await("most data is sent", callTimeout, func() bool { return a.replication().Outgoing.TransferredBytes > files*size*3/4 })
		a.world.Net.Reset(a.conduit.IP)
		a.drain()
		a.wantSent(files * size)
	})
}

func TestSharedBytesCrossTheLinkOnce(t *testing.T) {
	const size = 1 << 20
	p := twoSites()
	p.Encrypt, p.Restripe = true, true
	eachPath(t, p, func(a, b *site) {
		ctx := within(settleTimeout)
		clone := func(s *site, dir cfs.Ino) {
			s.must(s.steady[0].clone(ctx, entry{dir, "image-a"}, entry{cfs.RootIno, fmt.Sprint(s.rng.Uint32())}, size))
		}
		b.put("image-b", content(2, 0, size))
		a.backlog(func() {
			a.put("image-a", content(1, 0, size))
			clone(a, cfs.RootIno)
		})
		a.drain()
		for _, s := range a.sites {
			snapshot, err := s.Admin.CreateSnapshot(ctx, "/", "images")
			s.must(err)
			_, err = s.Admin.RotateKey(ctx, admin.Options{Wait: true})
			s.must(err)
			clone(s, snapshot.Root)
			clone(a, cfs.RootIno)
			clone(b, cfs.RootIno)
			s.drain()
		}
		for _, s := range a.sites {
			s.wantSent(size)
			s.await("site "+s.name+" stores each image once", callTimeout, func() bool { return s.storedBytes() < 2*size+size/4 })
		}
	})
}

func TestDrainedSiteRetainsNoDeletedData(t *testing.T) {
	simulate(t, twoSites(), func(r *run) {
		a := r.sites[0]
		free := a.awaitHealthy().Space.Free
		for i := range 2 { // The second acknowledgement waits for its turn.
			a.put("file", content(1, 0, (1+i)<<19))
			r.ok(a.Admin.WaitForReplication(within(callTimeout), callTimeout, func(admin.Progress) {}))
		}
		a.backlog(func() {
			a.remove("file")
			a.awaitStatus(func(s *admin.Status) bool { return s.Space.Free > free-1<<19 })
		})
	})
}
