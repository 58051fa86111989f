package provision

import (
	"errors"
	"log/slog"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

const (
	classPath = "/k8s"
	// releasedTag is a suffix that release 0.3.0 gave to an entry.
	releasedTag = "@ABCDEFGHIJKLMNOPQRSTUVWXYZ"
)

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// site is a simulated cluster with the directory of one class.
type site struct {
	*testcluster.Cluster
	t *testing.T
}

func newSite(t *testing.T, w *simhost.World, name string) site {
	return site{testcluster.New(t, testcluster.Options{World: w, Name: name}), t}
}

func (s site) createClass() {
	must(s.Admin.CreateVolume(s.t.Context(), classPath, cfs.Quota{}, admin.Options{Wait: true}))
}

func withSite(t *testing.T, test func(site)) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		s := newSite(t, w, "a")
		s.createClass()
		test(s)
	})
}

func withPair(t *testing.T, test func(a, b site)) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		a, b := newSite(t, w, "a"), newSite(t, w, "b")
		must(testcluster.Pair(t.Context(), a.Cluster, b.Cluster))
		a.createClass()
		a.drain()
		test(a, b)
	})
}

func (s site) drain() { must(s.Admin.WaitForReplication(s.t.Context(), time.Minute, nil)) }

// controller is a Provisioner on its own machine.
type controller struct {
	*Provisioner
	t       *testing.T
	machine *simhost.Machine
}

// startController returns after the first collection.
func (s site) startController() controller {
	host := must(s.Enrol(s.t.Context(), cfs.RoleAdmin))
	cfg := host.ClientConfig(client.Config{Logger: slog.New(slog.DiscardHandler)})
	p := must(Open(s.t.Context(), cfg, map[string]string{"fs": classPath}))
	s.t.Cleanup(func() { _ = p.Close() }) // The test may have killed its machine.
	time.Sleep(time.Second)
	return controller{p, s.t, host.Machine}
}

func request(name string) Request { return Request{Volume: handle.Volume{Class: "fs", Name: name}} }

// stage builds a volume, but leaves its completion to a later Create.
func (c controller) stage(req Request) {
	b := must(c.startBuild(req, must(c.class(c.t.Context(), "fs"))))
	<-b.done
	check(b.err)
}

// stageClone creates the volume "source", and stages a clone of it.
func (c controller) stageClone() Request {
	source, clone := request("source"), request("clone")
	must(c.Create(c.t.Context(), source))
	clone.Source.Volume = source.Volume
	c.stage(clone)
	return clone
}

// mkdir creates a directory two levels below the class.
func (c controller) mkdir(parent, name string) {
	ctx := c.t.Context()
	must(c.ensureDir(ctx, must(c.ensureDir(ctx, must(c.class(ctx, "fs")), parent)), name))
}

// wantEntries compares the names in a directory of the class, without their tags.
func (c controller) wantEntries(name string, want ...string) {
	c.t.Helper()
	var got []string
	if attr, err := c.admin.Lookup(c.t.Context(), path.Join(classPath, name)); !isMissing(err) {
		check(err)
		for _, e := range must(c.fs.ReadDirAfter(c.t.Context(), attr.Ino, "")) {
			volume, _, _ := strings.Cut(e.Name, "@")
			got = append(got, volume)
		}
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("%s has %q, want %q", name, got, want)
	}
}

func (c controller) wantSnapshots(want int) {
	c.t.Helper()
	if got := must(c.admin.Snapshots(c.t.Context(), "")); len(got) != want {
		c.t.Errorf("got the snapshots %v, want %d", got, want)
	}
}

func TestStandbyKeepsClaimCompletedDuringSplit(t *testing.T) {
	withPair(t, func(a, b site) {
		ctx, active := a.t.Context(), a.startController()
		clone := active.stageClone()
		a.drain()
		must(a.Admin.PauseReplication(ctx))
		must(active.Create(ctx, clone))
		active.mkdir("clone", "result")

		standby := b.startController()
		standby.wantEntries(stagingDir, "clone")
		must(a.Admin.ResumeReplication(ctx, false))
		a.drain()
		for _, c := range []controller{active, standby} {
			check(c.collect(ctx))
			c.wantEntries("clone", handle.DataDir, "result")
			c.wantEntries(stagingDir)
		}
	})
}

func TestPairedSiteCollectsOnlyItsOwnEntries(t *testing.T) {
	withPair(t, func(a, b site) {
		ctx, first := a.t.Context(), a.startController()
		first.stage(request("unfinished"))
		first.mkdir(trashDir, first.owners.self.uniqueName("deleted"))
		first.mkdir(stagingDir, "old-build"+releasedTag)
		first.mkdir(trashDir, "old-deleted"+releasedTag)
		// A standby of the old release has taken this from the staging directory.
		first.mkdir(trashDir, first.owners.self.uniqueName("old-swept")+releasedTag)
		check(first.Close())
		a.drain()

		standby := b.startController()
		standby.wantEntries(stagingDir, "old-build", "unfinished")
		standby.wantEntries(trashDir, "deleted", "old-swept")

		a.startController()
		a.drain()
		standby.wantEntries(stagingDir, "old-build")
		standby.wantEntries(trashDir, "old-swept")

		must(b.Admin.Unpair(ctx, true))
		check(standby.collect(ctx))
		standby.wantEntries(stagingDir)
		standby.wantEntries(trashDir)
	})
}

func TestCollectorLeavesBuildOfRunningController(t *testing.T) {
	withSite(t, func(s site) {
		first := s.startController()
		clone := first.stageClone()
		second := s.startController()
		time.Sleep(time.Minute)
		second.wantEntries(stagingDir, "clone")
		second.wantSnapshots(1)
		must(first.Create(s.t.Context(), clone))
		time.Sleep(time.Second)
		second.wantEntries("clone", handle.DataDir)
		second.wantSnapshots(0)
	})
}

func TestCollectorRemovesBuildOfCrashedController(t *testing.T) {
	withSite(t, func(s site) {
		first := s.startController()
		first.stageClone()
		first.machine.CutPower()
		second := s.startController()
		time.Sleep(time.Minute)
		second.wantEntries(stagingDir)
		second.wantEntries(trashDir)
		second.wantSnapshots(0)
	})
}

func TestControllerReturnsAfterItsBuildWasCollected(t *testing.T) {
	withSite(t, func(s site) {
		ctx, first, req := s.t.Context(), s.startController(), request("volume")
		first.stage(req)
		heal := s.Options.World.Isolate(first.machine)
		second := s.startController()
		time.Sleep(time.Minute)
		second.wantEntries(stagingDir)
		heal()
		time.Sleep(10 * time.Second)
		if _, err := first.Create(ctx, req); err == nil {
			s.t.Fatal("a collected build was completed")
		}

		// Its next build is protected by a lock in its new session.
		first.stage(req)
		check(second.collect(ctx))
		must(first.Create(ctx, req))
		second.wantEntries("volume", handle.DataDir)
	})
}

func FuzzOwnerOf(f *testing.F) {
	f.Add("pvc-1", uint32(1), uint32(0xffffffff))
	f.Add("a@00000001-00000002-ABCDEFGH", uint32(0), uint32(0))
	f.Fuzz(func(t *testing.T, volume string, site, controller uint32) {
		want := owner{site, controller}
		got, ok := ownerOf(want.uniqueName(volume))
		if valid := volume != "" && !strings.Contains(volume, "@"); ok != valid || ok && got != want {
			t.Errorf("volume %q: got %v and %v, want %v and %v", volume, got, ok, want, valid)
		}
	})
}

func TestRemoveTreeBatchesFilesThatWereListedWithoutAttributes(t *testing.T) {
	withSite(t, func(s site) {
		const files, maxCommands = 500, 50
		ctx, cfg := s.t.Context(), client.Config{WriteBehind: true}
		writer, purger := s.NewClient(s.t, cfg), s.NewClient(s.t, cfg)
		tree := must(writer.Create(ctx, cfs.Cred{}, cfs.RootIno, "tree", cfs.ModeDir|0o755, 0, "", true))
		for i := range files {
			must(writer.Create(ctx, cfs.Cred{}, tree.Ino, strconv.Itoa(i), cfs.ModeRegular|0o644, 0, "", true))
		}
		check(writer.SyncAll(ctx))
		// This listing lacks the attributes, as one does if the writer returns its leases too slowly.
		check(purger.OpenDirStream(tree.Ino).Read(ctx, 0, false, func(cfs.Dirent, uint64) bool { return true }))

		before := must(s.Admin.Status(ctx)).CommitIndex
		check(removeTree(ctx, purger.Client, cfs.RootIno, cfs.Dirent{Name: "tree", Ino: tree.Ino, Mode: tree.Mode}))
		check(purger.SyncAll(ctx))
		if commands := must(s.Admin.Status(ctx)).CommitIndex - before; commands > maxCommands {
			s.t.Errorf("removing %d files took %d commands, want at most %d", files, commands, maxCommands)
		}
		if _, err := writer.Lookup(ctx, cfs.RootIno, "tree"); !errors.Is(err, cfs.NotFound) {
			s.t.Errorf("looking up the removed tree returned %v", err)
		}
	})
}
