package treecopy

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/perm"
)

func TestLogEntriesPerFile(t *testing.T) {
	testkit.Bulk(t)
	withFixture(t, func(f *fixture) {
		const files = 400
		f.sample()
		f.mkdir("/q")
		f.setXattr("/q", cfs.XattrACLDefault, perm.UserACL(0o700, 9, 5).Encode())
		f.link("/p/large", "/q/large")
		for i := range files / 2 {
			dir := fmt.Sprintf("/q/%d/%d", i/10, i%10)
			if i%10 == 0 {
				f.mkdir(dir[:len(dir)-2])
			}
			f.mkdir(dir)
			f.write(dir+"/a", dir, 0)
			f.write(dir+"/b", strings.Repeat("b", 4000), 0)
		}
		f.snapshot("/q")
		want := f.describe("/q")
		time.Sleep(time.Minute) // The client returns its leases, in simulated time.
		for _, job := range []Job{{To: "/copy"}, {Sub: "0", To: "/copy", Overwrite: true, Delete: true}, {To: "/copy", Overwrite: true, Delete: true}} {
			before := must(f.cluster.Admin.Status(f.ctx))
			must(f.restore(job))
			after := must(f.cluster.Admin.Status(f.ctx))
			entries := after.CommitIndex - before.CommitIndex
			if t.Logf("%d log entries for %d files", entries, files); entries > files/10 {
				t.Errorf("%+v: want at most %d", job, files/10)
			}
			if after.Space.RawLive != before.Space.RawLive || before.Space.RawLive == 0 {
				t.Errorf("stripes take %d bytes, and %d before", after.Space.RawLive, before.Space.RawLive)
			}
		}
		f.wantTree("/copy", want)
	})
}

func TestTreeLargerThanAPlan(t *testing.T) {
	testkit.Bulk(t)
	withFixture(t, func(f *fixture) {
		f.mkdir("/p", "/p/d", "/p/empty")
		for i := range maxPlanned {
			f.create(fmt.Sprint("/p/d/", i), cfs.ModeDir|0o700, "")
		}
		f.snapshot("/p")
		must(f.restore(Job{To: "/copy"}))
		if got, want := f.stat("/copy/d"), f.stat("/p/d"); got.Nlink != want.Nlink || got.MtimeNS != want.MtimeNS {
			t.Errorf("the copy is %+v, want %+v", got, want)
		}
		must(f.restore(Job{Sub: "empty", To: "/copy", Delete: true}))
		f.wantTree("/copy", f.describe("/p/empty"))
	})
}

func TestDestination(t *testing.T) {
	testkit.Slow(t)
	withFixture(t, func(f *fixture) {
		f.sample()
		f.mkdir("/home", "/home/thesis")
		for want, job := range map[string]Job{
			"/home/large":    {Sub: "large", To: "/home", Into: true},
			"/home/object":   {Sub: "object", To: "/home"},
			"/home/e":        {Sub: "d/e", To: "/home", Into: true},
			"/home/other":    {Sub: "d/e", To: "/home/other"},
			"/new/dir/small": {Sub: "d/e/small", To: "/new/dir", Into: true},
			"/sparse":        {Sub: "sparse", To: "/"},
			"/all":           {To: "/all", Into: true},
		} {
			job.Overwrite, job.Delete = true, true
			if r := must(f.restore(job)); r.Path != want || r.Deleted != 0 {
				t.Errorf("%+v: %+v, want a copy at %s", job, r, want)
			}
			f.wantTree(want, f.describe(strings.TrimSuffix("/p/"+job.Sub, "/")))
		}
		for want, job := range map[cfs.Kind]Job{
			cfs.NotDir:   {To: "/p/large", Into: true, Overwrite: true},
			cfs.NotFound: {Sub: "d/soft/small"},
			cfs.ReadOnly: {To: "/p/.snapshots/new/dir"},
			cfs.Usage:    {To: "/missing/" + strings.Repeat("x", cfs.MaxName+1)},
			cfs.NotEmpty: {To: "/", Delete: true},
		} {
			if _, err := f.restore(job); !errors.Is(err, want) {
				t.Errorf("%+v: got %v, want %v", job, err, want)
			}
		}
		f.stat("/home/thesis")
	})
}

func TestMissingParentsComeFromTheSnapshot(t *testing.T) {
	testkit.Slow(t)
	for dir, sub := range map[string]string{"/p": "d/e/small", "/": "p/d/e/small"} {
		withFixture(t, func(f *fixture) {
			if f.sample(); dir == "/" {
				f.snapshot(dir)
			}
			was, mtime := f.describe("/p/d"), f.stat("/p/d").MtimeNS
			check(f.c.Rename(f.ctx, cfs.Cred{}, f.stat("/p").Ino, "d", cfs.RootIno, "gone", 0))
			must(f.restore(Job{Sub: sub}))
			f.wantTree("/p/d", map[string]string{".": was["."], "e": was["e"], "e/small": was["e/small"]})
			if got := f.stat("/p/d").MtimeNS; got != mtime {
				t.Errorf("the parent's mtime is %d, want %d", got, mtime)
			}
			must(f.restore(Job{Overwrite: true, Delete: true}))
			f.wantTree("/p/d", was)
		})
	}
}

func TestChangesAreFoundByContent(t *testing.T) {
	testkit.Slow(t)
	withFixture(t, func(f *fixture) {
		f.sample()
		want := f.describe("/p")
		must(f.restore(Job{To: "/copy"}))
		for _, to := range []string{"/p", "/copy"} {
			f.readBytes.Store(0)
			if r := must(f.restore(Job{To: to, Overwrite: true})); r.Restored != 0 || f.readBytes.Load() != 0 {
				t.Errorf("unchanged %s: %+v, after reading %d bytes", to, r, f.readBytes.Load())
			}
			f.write(to+"/large", strings.Repeat("large", 10_000), 5)
			f.write(to+"/sparse", "\x00", 100)
			if r := must(f.restore(Job{To: to})); r.Kept != 0 {
				t.Errorf("the same bytes in other extents: %+v", r)
			}
			f.write(to+"/large", "X", 299_999)
			f.write(to+"/sparse", "X", 2*extentPage*8192-1)
			f.write(to+"/d/e/small", "X", 0)
			f.write(to+"/object", "X", 0)
			f.setXattr(to+"/setuid", "user.new", nil)
			if r := must(f.restore(Job{To: to})); r.Kept != 6 || r.Restored != 0 {
				t.Errorf("six changed names: %+v", r)
			}
			must(f.restore(Job{To: to, Overwrite: true}))
			f.wantTree(to, want)
		}
	})
}

func TestHardLinks(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.mkdir("/p", "/p/v", "/copy")
		for _, name := range []string{"/p/a", "/p/x", "/p/y"} {
			f.write(name, "same", 0)
		}
		f.link("/p/a", "/p/b")
		f.link("/p/a", "/p/v/c")
		f.snapshot("/p")
		f.unlink("/p/a")
		must(f.restore(Job{}))
		f.wantLinked("/p/a", "/p/b", true)

		f.unlink("/p/b")
		f.write("/p/b", "same", 0)
		f.unlink("/p/y")
		f.link("/p/x", "/p/y")
		must(f.restore(Job{Overwrite: true}))
		f.wantLinked("/p/a", "/p/b", true)
		f.wantLinked("/p/x", "/p/y", false)

		must(f.cluster.Admin.CreateVolume(f.ctx, "/copy/v", cfs.Quota{}, admin.Options{Wait: true}))
		must(f.restore(Job{To: "/copy"}))
		f.wantLinked("/copy/a", "/copy/b", true)
		f.wantLinked("/copy/a", "/copy/v/c", false)
	})
}

func TestDryRun(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.sample()
		want := f.describe("/p")
		f.unlink("/p/object")
		f.mkdir("/p/object", "/p/object/new")
		f.write("/p/sparse", "X", 0)
		f.setXattr("/p/d", "user.new", nil)
		var actions []string
		f.before = func([]cfs.Op) cfs.Kind { return cfs.ReadOnly }
		dry := must(f.restore(Job{Overwrite: true, Delete: true, DryRun: true, Progress: func(a Action, path string, _ *Result) error {
			if a != Skip {
				actions = append(actions, string(a)+" "+path)
			}
			return nil
		}}))
		if want := []string{"reset /p/d", "delete /p/object/new", "delete /p/object", "create /p/object", "replace /p/sparse"}; !slices.Equal(actions, want) {
			t.Errorf("actions: %q, want %q", actions, want)
		}
		f.before, dry.DryRun = nil, false
		if done := must(f.restore(Job{Overwrite: true, Delete: true})); !reflect.DeepEqual(done, dry) {
			t.Errorf("the job did %+v, but the dry run said %+v", done, dry)
		}
		f.wantTree("/p", want)
	})
}

// The job is cut off before each of its commands in turn, and cannot clean up.
func TestInterruptedJobCanBeRepeated(t *testing.T) {
	testkit.Slow(t)
	withFixture(t, func(f *fixture) {
		f.sample()
		want := f.describe("/p")
		for round, finished := 0, false; !finished; round++ {
			dir, commands := fmt.Sprint("/", round), round/2
			f.mkdir(dir)
			f.before = func([]cfs.Op) cfs.Kind {
				if commands--; commands < 0 {
					return cfs.IO
				}
				return cfs.KindOK
			}
			job := Job{To: dir + "/copy", Delete: round%2 == 1}
			_, err := f.restore(job)
			finished, f.before = err == nil, nil
			for name, got := range f.describe(dir) {
				if rel, ok := strings.CutPrefix(name, "copy/"); ok && !strings.Contains(rel, ".cfs-restore-") && got != want[rel] {
					t.Errorf("round %d: %s is %s, want %s", round, rel, got, want[rel])
				}
			}
			if r := must(f.restore(job)); r.Kept != 0 || f.stat(dir).Nlink != 3 {
				t.Errorf("round %d: %+v, or a temporary directory is left", round, r)
			}
			f.wantTree(job.To, want)
			f.wantLinked(job.To+"/large", job.To+"/d/hard", true)
		}
	})
}

func TestTransientFailures(t *testing.T) {
	testkit.Slow(t)
	withFixture(t, func(f *fixture) {
		f.sample()
		for name, fault := range map[string]func(first bool, x cfs.Extent) cfs.Kind{
			"/leader": func(first bool, _ cfs.Extent) cfs.Kind {
				if first {
					f.cluster.Servers[0].Start()
					time.Sleep(time.Minute)
				}
				return cfs.KindOK
			},
			"/relocated": func(first bool, _ cfs.Extent) cfs.Kind { return map[bool]cfs.Kind{true: cfs.BelowFloor}[first] },
			"/inline":    func(_ bool, x cfs.Extent) cfs.Kind { return map[bool]cfs.Kind{true: cfs.InlineFull}[x.Inline != nil] },
		} {
			seen := 0
			f.before = func(ops []cfs.Op) (kind cfs.Kind) {
				for _, op := range ops {
					for _, x := range op.Extents {
						seen++
						kind = max(kind, fault(seen == 1, x))
					}
				}
				return kind
			}
			must(f.restore(Job{To: name}))
			f.wantTree(name, f.describe("/p"))
		}
	})
}

func TestQuotas(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.mkdir("/p")
		fill := func(dir, text string) {
			for i := range 10 {
				f.write(fmt.Sprint(dir, "/", i), strings.Repeat(text, 4096), 0)
			}
		}
		fill("/p", "a")
		f.snapshot("/p")
		for dir, quota := range map[string]cfs.Quota{"/inodes": {Inodes: 5}, "/bytes": {Bytes: 4 * 4096}} {
			must(f.cluster.Admin.CreateVolume(f.ctx, dir, quota, admin.Options{Wait: true}))
			if _, err := f.restore(Job{To: dir}); !errors.Is(err, cfs.QuotaExceeded) || len(f.describe(dir)) != 5 {
				t.Errorf("%s: %v, with %q; want an exceeded quota after four files", dir, err, f.describe(dir))
			}
		}
		// Replacing a file needs no room.
		f.mkdir("/tight")
		fill("/tight", "b")
		must(f.cluster.Admin.CreateVolume(f.ctx, "/tight", cfs.Quota{Inodes: 11, Bytes: 10 * 4096}, admin.Options{Wait: true}))
		must(f.restore(Job{To: "/tight", Overwrite: true}))
		f.wantTree("/tight", f.describe("/p"))
	})
}

func TestOnlyGrowthNeedsQuota(t *testing.T) {
	withFixture(t, func(f *fixture) {
		const size = 100_000
		f.mkdir("/p", "/q")
		f.write("/p/f", strings.Repeat("a", size), 0)
		f.write("/q/f", strings.Repeat("b", size/2), 0)
		f.link("/p/f", "/p/link")
		f.link("/q/f", "/q/link")
		f.snapshot("/p")
		before := f.describe("/q")
		must(f.cluster.Admin.CreateVolume(f.ctx, "/q", cfs.Quota{Bytes: size - 1}, admin.Options{Wait: true}))
		if r, err := f.restore(Job{To: "/q", Overwrite: true}); !errors.Is(err, cfs.QuotaExceeded) || r.Failed != 2 || r.Restored+r.RestoredBytes != 0 {
			t.Errorf("got %+v, %v; want both names to exceed the quota", r, err)
		}
		f.wantTree("/q", before)
		must(f.cluster.Admin.SetQuota(f.ctx, "/q", cfs.Quota{Bytes: size}))
		must(f.restore(Job{To: "/q", Overwrite: true}))
		f.wantTree("/q", f.describe("/p"))
	})
}

func TestJobGoesOnAfterFailedNames(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.mkdir("/p", "/p/full", "/p/full/d", "/p/full/d/e", "/p/gone", "/p/z", "/q", "/q/full", "/q/gone")
		for _, name := range []string{"a", "full/d/e/f", "full/f", "gone/f", "z/f"} {
			f.write("/p/"+name, name, 0)
		}
		f.snapshot("/p")
		must(f.cluster.Admin.CreateVolume(f.ctx, "/q/full", cfs.Quota{Inodes: 1}, admin.Options{Wait: true}))
		f.before = func([]cfs.Op) cfs.Kind {
			check(f.c.Rmdir(f.ctx, cfs.Cred{}, f.stat("/q").Ino, "gone"))
			check(f.c.Flush(f.ctx))
			f.before = nil
			return cfs.KindOK
		}
		var reports []string
		r, err := f.restore(Job{To: "/q", Failed: func(err error) { reports = append(reports, strings.Split(err.Error(), `"`)[1]) }})
		if got := strings.Join(reports, " "); err == nil || got != "/q/full/d /q/full/f /q/gone/f" || r.Failed != 5 || r.Restored != 3 || !r.LacksDirs {
			t.Errorf("got %+v, %v, with reports of %s", r, err, got)
		}
		if got, want := f.describe("/q"), f.describe("/p"); got["a"] != want["a"] || got["z/f"] != want["z/f"] {
			t.Errorf("the other files are not restored: %q", got)
		}
	})
}

func TestRealEntryNamedSnapshots(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.mkdir("/p", "/p/d", "/p/d/.snapshots")
		f.write("/p/d/.snapshots/file", "text", 0)
		f.snapshot("/p")
		want := f.describe("/p/d")
		for i, sub := range []string{".", "d/.snapshots/file"} {
			check(f.c.Rename(f.ctx, cfs.Cred{}, f.stat("/p/d").Ino, ".snapshots", cfs.RootIno, fmt.Sprint(i), 0))
			must(f.restore(Job{Sub: sub}))
			f.wantTree("/p/d", want)
		}
		if r := must(f.restore(Job{Sub: "d", To: "/p", Overwrite: true})); r.Kept != 1 {
			t.Errorf("a copy that would hide the snapshots: %+v", r)
		}
	})
}

func TestFailedChangeOfTypeKeepsTheName(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.mkdir("/p", "/p/dir")
		f.write("/p/file", "old", 0)
		f.snapshot("/p")
		want := f.describe("/p")
		f.unlink("/p/file")
		check(f.c.Rmdir(f.ctx, cfs.Cred{}, f.stat("/p").Ino, "dir"))
		f.mkdir("/p/file")
		f.write("/p/dir", "new", 0)
		before := f.describe("/p")
		f.before = func(ops []cfs.Op) cfs.Kind {
			if ops[0].Kind == cfs.OpCreate {
				return cfs.NoSpace
			}
			return cfs.KindOK
		}
		if _, err := f.restore(Job{Overwrite: true, Delete: true}); cfs.KindOf(err) != cfs.NoSpace {
			f.Errorf("got %v, want no space", err)
		}
		f.wantTree("/p", before)
		f.before = nil
		must(f.restore(Job{Overwrite: true, Delete: true}))
		f.wantTree("/p", want)
	})
}

func TestNoReadReplacesFilesWithOtherExtents(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.sample()
		f.write("/p/large", strings.Repeat("large", 20_000), 0)
		if r := must(f.restore(Job{Overwrite: true, NoRead: true})); r.Replaced != 2 || f.readBytes.Load() != 0 {
			f.Errorf("replaced %d names and read %d bytes, want 2 and 0", r.Replaced, f.readBytes.Load())
		}
	})
}

func TestSnapshotIsInUseDuringItsRestore(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.mkdir("/a")
		s := must(f.cluster.Admin.CreateSnapshot(f.ctx, "/a", "s"))
		mounts := 0
		job := Job{Root: s.Root, Dir: "/a", Sub: ".", To: "/b", Progress: func(Action, string, *Result) error {
			mounts = must(f.cluster.Admin.MountedSnapshots(f.ctx)).Of(s).Count
			return nil
		}}
		must(Run(f.ctx, f.cluster.AdminHost.ClientConfig(client.Config{NoAtime: true, Housekeeping: true}), job))
		if mounts != 1 {
			f.Errorf("the snapshot had %d users during its restore, want 1", mounts)
		}
	})
}
