package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// withTeams runs body on a site with TLS that has no grant yet. The clients are libraries, so that
// errors have their causes and no read is cached.
func withTeams(t *testing.T, body func(context.Context, *teams)) {
	p := threeServers()
	p.TLS, p.Library = true, true
	simulate(t, p, func(r *run) { body(within(settleTimeout), newTeams(r.sites[0])) })
}

func (r *run) wantKind(what string, err error, want cfs.Kind) {
	if r.t.Helper(); cfs.KindOf(err) != want {
		r.violated("%s: got %v, want %v", what, err, want)
	}
}

func (m *mount) wantPaths(want ...string) {
	m.site.t.Helper()
	if got, err := m.readTree(within(callTimeout), "/"); err != nil || !slices.Equal(names(got), want) {
		m.site.violated("%s sees %q, want %q: %v", m.name, names(got), want, err)
	}
}

func TestGrantConfinesAMount(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		m := w.newTenant(w.grant(teamGrant()))
		m.wantPaths("/teams", "/teams/own", "/teams/own/kept", "/teams/shared", "/teams/shared/data")
		w.wantKind("create above the volumes", m.writeAndClose(ctx, cfs.RootIno, "new", nil), cfs.ReadOnly)
		w.wantKind("create in the read-only volume", m.writeAndClose(ctx, w.shared, "new", nil), cfs.ReadOnly)
		w.wantKind("write to the read-only volume", m.writeAndClose(ctx, w.shared, "data", []byte("x")), cfs.ReadOnly)
		w.wantRefusal("stale file handle")(m.list(ctx, w.other))
		clone := &sample{entry: entry{w.dir, "clone"}, data: w.sharedFile.data}
		w.must(m.clone(ctx, w.sharedFile.entry, clone.entry, uint64(len(clone.data))))
		w.must(clone.check(ctx, m.mount))
		w.wantRefusal("a grant has the volume")(w.Admin.RemoveVolume(ctx, "/teams/shared", admin.Options{}))
	})
}

func TestReadOnlyGrantRecordsReads(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		m, ino := w.newTenant(w.grant(teamGrant())), w.inoAt("/teams/shared/data")
		atime := func() time.Time {
			// A purge collects the reads.
			result, err := w.Admin.Purge(ctx, "/teams/shared", admin.PurgeOptions{OlderThan: time.Hour})
			w.must(err)
			if slices.ContainsFunc(result.Risks, func(r admin.PurgeRisk) bool { return r.Reason == "noatime" }) {
				w.violated("the risks are %+v", result.Risks)
			}
			attr, err := w.Admin.Lookup(ctx, "/teams/shared/data")
			w.must(err)
			return time.Unix(0, attr.AtimeNS)
		}
		w.succeeds(w.steady[0].client.SetAttr(ctx, root, ino, cfs.SetAtime, cfs.Attr{AtimeNS: 1}))
		time.Sleep(time.Second)
		start := time.Now()
		w.succeeds(m.readFile(ctx, w.shared, "data"))
		if got := atime(); got.Before(start) {
			w.violated("a read at %v has left the access time %v", start, got)
		}
		future := cfs.Attr{AtimeNS: start.AddDate(1, 0, 0).UnixNano()}
		w.succeeds(m.client.Raw().Submit(ctx, []cfs.Op{{Kind: cfs.OpSetAttr, Ino: ino, Mask: cfs.SetRelatime, Attr: future}}))
		if got := atime(); got.After(time.Now()) {
			w.violated("a reader has set the access time to %v", got)
		}
		_, err := m.client.SetAttr(ctx, root, ino, cfs.SetAtime, future)
		w.wantKind("utimes in the read-only volume", err, cfs.ReadOnly)
	})
}

func TestNoTicketOpensAMixedStripe(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		past, err := w.steady[2].resolve(ctx, "/teams/own/.snapshots/old")
		w.must(err)
		stripes := func() (ids [3]cfs.StripeID) {
			for i, e := range []entry{{w.other, "beside-removed"}, {past.Ino, "removed"}, w.sharedFile.entry} {
				x, _ := w.firstExtent(ctx, e)
				ids[i] = x.Stripe
			}
			return ids
		}
		before, snapshot := stripes(), w.treeAt("/teams/own/.snapshots/old")
		m := w.newTenant(w.grant(teamGrant()))
		if after := stripes(); before[0] != before[1] || before[0] != before[2] || slices.Contains(after[1:], before[0]) {
			w.violated("the files were in %v before the grant, and are in %v", before, after)
		}
		w.importClone(ctx, w.steady[0], w.rng)
		for _, dir := range []string{"/teams/own", "/teams/shared", "/teams/own/.snapshots/old"} {
			w.must(m.audit(ctx, dir))
		}
		w.must(w.live[1].check(ctx, m.mount))
		if now, err := m.readTree(ctx, "/teams/own/.snapshots/old"); err != nil || snapshot.diff(now) != "" {
			w.violated("the snapshot has changed: %v%s", err, snapshot.diff(now))
		}
		w.wantReached(auditedStripe)
		w.checkConsistency()
	})
}

func TestInvalidGrantChangesNothing(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		w.must(w.steady[0].link(ctx, w.sharedFile.entry, entry{w.other, "link"}))
		for path, cause := range map[string]string{
			"/teams/shared": `"/teams/other/link" is a hard link`, "/missing": "/missing", "/teams/own/kept": "not a directory", "/teams/own/": "twice",
		} {
			w.wantRefusal(cause)(w.Admin.CreateGrant(ctx, admin.Grant{Name: "team", ReadWrite: []string{"/teams/own", path}}))
		}
		if volumes, err := w.Admin.Volumes(ctx, "/"); err != nil || len(volumes) != 1 {
			w.violated("the volumes are %+v: %v", volumes, err)
		}
	})
	simulate(t, threeServers(), func(r *run) {
		r.wantRefusal("--tls off")(r.sites[0].Admin.CreateGrant(within(callTimeout), admin.Grant{Name: "all", ReadOnly: []string{"/"}}))
	})
}

func TestTokenEnrolsAFleet(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		token := w.grant(teamGrant())
		for range 10 {
			w.succeeds(w.EnrolWith(ctx, token))
		}
		w.wantRefusal("already used")(w.EnrolWith(ctx, token))
	})
}

func TestNarrowingAGrantKeepsAcceptedWrites(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		m := w.newTenant(w.grant(teamGrant()))
		open, err := m.OpenAt(ctx, root, w.dir, "open", os.O_WRONLY|os.O_CREATE)
		w.must(err)
		log := &sample{entry: entry{w.dir, "open"}}
		w.live = append(w.live, log)
		w.workers.Go(func() {
			for i := uint64(0); ctx.Err() == nil; i++ {
				f := &sample{entry: entry{w.dir, fmt.Sprint(i)}, data: content(i, 0, 3000)}
				_, err := open.WriteAt(ctx, f.data, uint64(len(log.data)))
				if err == nil {
					log.data, err = append(log.data, f.data...), m.writeAndClose(ctx, f.dir, f.name, f.data)
				}
				if err != nil {
					w.wantKind("a write after the change", err, cfs.ReadOnly)
					return
				}
				w.live = append(w.live, f)
				time.Sleep(200 * time.Microsecond)
			}
		})
		time.Sleep(20 * time.Millisecond)
		w.succeeds(w.Admin.SetGrant(ctx, admin.Grant{Name: "team", ReadOnly: []string{"/teams/shared"}}))
		w.workers.Wait()
		for _, f := range w.live {
			w.must(f.check(ctx, w.steady[1]))
		}
		w.must(open.Close(ctx))
		m.wantPaths("/teams", "/teams/shared", "/teams/shared/data")
		if m.interrupted() {
			w.violated("the mount lost its session")
		}
	})
}

func TestOpenFilesFollowANarrowedGrant(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		const recovery = "/recovery"
		h, err := w.EnrolWith(ctx, w.grant(teamGrant()))
		w.must(err)
		m := w.mountOn(h.NewClient, client.Config{RecoveryDir: h.Dir + recovery})
		create := func(dir cfs.Ino) *client.File {
			attr, err := m.client.Create(ctx, cfs.Cred{}, dir, "open", cfs.ModeRegular|0o644, 0, "", true)
			w.must(err)
			return m.client.OpenNew(attr, os.O_WRONLY)
		}
		kept, lost := create(m.mkdir(w.dir, "sub")), create(w.dir)
		w.must(m.client.SyncAll(ctx))
		for range 2 {
			w.succeeds(w.Admin.SetGrant(ctx, admin.Grant{Name: "team", ReadWrite: []string{"/teams/own/sub"}}))
			w.succeeds(kept.Write(ctx, []byte("x"), 0))
			_, err = lost.Write(ctx, []byte("x"), 0)
			w.wantKind("a write to the lost volume", err, cfs.ReadOnly)
		}
		w.must(kept.Close(ctx))

		// The client cannot refuse what a program has stored through a mapping.
		mapped := context.WithValue(ctx, client.OriginKey{}, &client.Origin{Opened: time.Now(), Deferred: true})
		_, err = lost.Write(mapped, []byte("x"), 0)
		w.wantRefusal("")(nil, errors.Join(err, lost.Sync(ctx), lost.Close(ctx)))
		w.succeeds(hostfs.Stat(h.Dir + recovery))
	})
}

func TestRemovedGrantCannotRead(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		h, err := w.EnrolWith(ctx, w.grant(teamGrant()))
		w.must(err)
		m := w.mountOn(h.NewClient, client.Config{})
		w.must(m.writeFile(ctx, w.dir, "large", 0, content(1, 0, 1<<20)))
		attr, err := m.Lookup(ctx, root, w.dir, "large")
		w.must(err)
		xs, err := extentsOf(ctx, w.leaderFrom(h), attr.Ino, 1)
		w.must(err)
		pool := wire.NewPool(wire.DialConfig{TLS: h.TLS, Network: h.Network()}, 1)
		defer pool.Close()
		wantServing := func(when string, want ...*testcluster.Server) {
			for _, v := range w.Servers {
				serves := false
				for shard := range uint32(3) {
					key := &wirepb.ShardKey{StripeSession: uint64(xs[0].Stripe.Session), StripeCounter: xs[0].Stripe.Counter, Shard: shard}
					get := &wirepb.GetShard{Device: uint32(firstDevice(v)), Key: key, Len: cfs.BlockSize, Ticket: xs[0].Ticket[:]}
					_, err := pool.Call(within(time.Second), v.Config.Listen, wire.OpGetShard, get, nil, nil, make([]byte, cfs.BlockSize))
					serves = serves || err == nil
				}
				if serves != slices.Contains(want, v) {
					w.violated("%s: %s serves the shard: %v", when, v, serves)
				}
			}
		}
		wantServing("before the removal", w.Servers...)
		_, others := w.leader()
		heal := w.world.Partition(machines(others[0]), machines(w.Servers...))
		start := time.Now()
		w.succeeds(w.Admin.RemoveGrant(ctx, "team"))
		time.Sleep(5*time.Second - time.Since(start))
		w.wantRefusal("")(m.readFile(within(3*time.Second), w.dir, "kept"))
		wantServing("after 5 s", others[0])
		time.Sleep(35*time.Second - time.Since(start))
		wantServing("after 35 s")
		heal()
		w.wantRefusal("its grant was removed")(m.readFile(ctx, w.dir, "kept"))
	})
}

func TestConfinedMountSendsNoMoreRequests(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		h, err := w.EnrolWith(ctx, w.grant(teamGrant()))
		w.must(err)
		w.WriteBehind = false // Its batches depend on timing.
		count := func(name string, connect func(testing.TB, client.Config) *testcluster.Client) map[string]float64 {
			reg, dir := prometheus.NewRegistry(), w.newMount().mkdir(w.dir, name)
			cfg := client.Config{WireMetrics: wire.NewMetrics(reg), NoHedge: true, NoAtime: true}
			writer, reader := w.mountOn(connect, cfg), w.mountOn(connect, cfg)
			for i := range uint64(42) {
				w.must(writer.writeFile(ctx, dir, fmt.Sprint(i), 0, content(i, 0, 100<<(i%14))))
				w.succeeds(writer.readFile(ctx, dir, fmt.Sprint(i)))
				w.succeeds(reader.readFile(ctx, dir, fmt.Sprint(i)))
			}
			return requestsByOp(reg)
		}
		trusted, confined := count("a", w.NewClient), count("b", h.NewClient)
		for _, op := range []wire.Op{wire.OpCommand, wire.OpQuery, wire.OpPutShard, wire.OpGetShard} {
			if got, want := confined[op.String()], trusted[op.String()]; got == 0 || got > want {
				w.violated("%v: confined mounts sent %v, and others %v", op, got, want)
			}
		}
	})
}

// requestsByOp reads the request counters of package wire.
func requestsByOp(reg *prometheus.Registry) map[string]float64 {
	sums := map[string]float64{}
	families, _ := reg.Gather() // A missing family shows as zero.
	for _, f := range families {
		for _, m := range f.Metric {
			for _, label := range m.Label {
				if label.GetName() == "op" && f.GetName() == "claudefs_wire_seconds" {
					sums[label.GetValue()] += float64(m.Histogram.GetSampleCount())
				}
			}
		}
	}
	return sums
}

// A mapping or a passthrough file takes data that the mount cannot refuse.
func TestCloseReportsStoresAfterANarrowing(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		c := w.newTenant(w.grant(teamGrant())).client
		attr, err := c.Create(ctx, root, w.dir, "mapped", cfs.ModeRegular|0o644, 0, "", true)
		w.must(err)
		f := c.OpenNew(attr, os.O_RDWR)
		w.succeeds(w.Admin.SetGrant(ctx, admin.Grant{Name: "team", ReadOnly: []string{"/teams/own"}}))
		time.Sleep(3 * time.Second)
		_, err = f.Write(context.WithValue(ctx, client.OriginKey{}, &client.Origin{Opened: time.Now(), Deferred: true}), []byte("late"), 0)
		w.wantRefusal("")(nil, cmp.Or(err, f.Flush(ctx)))
	})
}

func TestPastOutsideTheGrantIsHidden(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		moved := w.steady[0].mkdir(w.other, "moved")
		w.succeeds(w.Admin.CreateSnapshot(ctx, "/", "all"))
		w.must(w.steady[0].Rename(ctx, root, w.other, "moved", w.dir, "moved", 0))
		c := w.newTenant(w.grant(teamGrant())).client
		for dir, want := range map[cfs.Ino]cfs.Kind{w.shared: cfs.KindOK, moved: cfs.Access} {
			_, err := c.LookupInherited(ctx, root, cfs.RootIno, dir.SnapshotsDir(), "all")
			w.wantKind("a lookup of the root's snapshot", err, want)
		}
	})
}

// The open file remembers a volume that no longer exists when the grant changes.
func TestNarrowingCoversADissolvedVolume(t *testing.T) {
	for _, left := range []string{"/teams/own", "/teams/shared"} {
		withTeams(t, func(ctx context.Context, w *teams) {
			w.succeeds(w.Admin.CreateVolume(ctx, "/teams/own/nested", cfs.Quota{}, admin.Options{}))
			m := w.newTenant(w.grant(teamGrant()))
			dir, err := m.Lookup(ctx, root, w.dir, "nested")
			w.must(err)
			attr, err := m.client.Create(ctx, root, dir.Ino, "open", cfs.ModeRegular|0o644, 0, "", true)
			w.must(err)
			f := m.client.OpenNew(attr, os.O_WRONLY)
			w.must(f.Sync(ctx))
			time.Sleep(noticeTime)
			w.succeeds(w.Admin.RemoveVolume(ctx, "/teams/own/nested", admin.Options{}))
			time.Sleep(noticeTime)
			w.succeeds(w.Admin.SetGrant(ctx, admin.Grant{Name: "team", ReadOnly: []string{left}}))
			_, err = f.Write(ctx, []byte("x"), 0)
			w.wantKind("a write", err, cfs.ReadOnly)
			w.must(f.Close(ctx))
		})
	}
}
