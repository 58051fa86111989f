package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// stagedDir is a directory that one mount renames after another has closed files below it.
type stagedDir struct {
	*site
	ctx             context.Context
	renamer, writer *mount
	parent, dir     cfs.Ino
	closed          map[string][]byte // by path below dir
}

// stage creates "run/step.tmp" with some empty files. If they are many, the leader walks up from
// the leases instead of down the tree.
func (s *site) stage(writer *mount, padding int) *stagedDir {
	d := &stagedDir{site: s, ctx: within(settleTimeout), renamer: s.steady[0], writer: writer, closed: map[string][]byte{}}
	d.parent = d.renamer.mkdir(cfs.RootIno, "run")
	d.dir = d.renamer.mkdir(d.parent, "step.tmp")
	for i := range padding {
		s.must(d.renamer.writeAndClose(d.ctx, d.dir, fmt.Sprint("padding", i), nil))
	}
	s.must(d.renamer.SyncDir(d.ctx, d.dir))
	time.Sleep(time.Second) // A new mount takes leases after its first heartbeats.
	s.succeeds(writer.resolve(d.ctx, "run/step.tmp"))
	return d
}

// slowMount returns a mount that takes longer to store a file than a rename takes.
func (s *site) slowMount() *mount {
	m := s.newMount()
	s.world.Net.Narrow(m.machine.IP, 1<<20)
	return m
}

// dirOf returns the writer's directory of a path, and the last name.
func (d *stagedDir) dirOf(path string) (cfs.Ino, string) {
	names, dir := strings.Split(path, "/"), d.dir
	for _, name := range names[:len(names)-1] {
		a, err := d.writer.Lookup(d.ctx, root, dir, name)
		if cfs.KindOf(err) == cfs.NotFound {
			a.Ino, err = d.writer.Mkdir(d.ctx, root, dir, name, 0o755)
		}
		d.must(err)
		dir = a.Ino
	}
	return dir, names[len(names)-1]
}

func (d *stagedDir) open(path string, flags int) openFile {
	dir, name := d.dirOf(path)
	f, err := d.writer.OpenAt(d.ctx, root, dir, name, os.O_WRONLY|os.O_CREATE|flags)
	d.must(err)
	return f
}

// finish appends data to an open file, and closes it without a sync.
func (d *stagedDir) finish(f openFile, path string) {
	data := content(uint64(len(d.closed)), 1, 100<<10)
	d.succeeds(f.WriteAt(d.ctx, data, uint64(len(d.closed[path]))))
	d.must(f.Close(d.ctx))
	d.closed[path] = append(d.closed[path], data...)
}

func (d *stagedDir) write(path string) { d.finish(d.open(path, 0), path) }

// addOldFiles has a third mount create files, and waits until their leases have been returned.
func (d *stagedDir) addOldFiles() (paths []string) {
	for i := range 8 {
		path := fmt.Sprint("old", i)
		paths, d.closed[path] = append(paths, path), []byte("old")
		d.must(d.steady[1].writeFile(d.ctx, d.dir, path, 0, d.closed[path]))
	}
	time.Sleep(15 * time.Second)
	return paths
}

func (d *stagedDir) rename() {
	d.must(d.renamer.Rename(d.ctx, root, d.parent, "step.tmp", d.parent, "step", 0))
}

// killAndCheck kills the writer, and checks that the renamed directory has all closed data.
func (d *stagedDir) killAndCheck() {
	d.writer.crash(d.writer.machine.Kill)
	reader := d.steady[2]
	for _, path := range slices.Sorted(maps.Keys(d.closed)) {
		slash := strings.LastIndex(path, "/")
		dir, err := reader.resolve(d.ctx, "run/step/"+path[:slash+1])
		var data []byte
		if err == nil {
			data, err = reader.readFile(d.ctx, dir.Ino, path[slash+1:])
		}
		if !bytes.Equal(data, d.closed[path]) {
			d.violated("%s has %d of %d bytes: %v", path, len(data), len(d.closed[path]), err)
		}
	}
}

// syncRecalls returns how often the leader has asked a client to commit.
func (s *site) syncRecalls() int {
	time.Sleep(time.Second) // The leader updates its metrics periodically.
	leader, _ := s.leader()
	return int(s.metricsOf(s.registryOf(leader))("claudefs_raft_recalls_total", "sync"))
}

func (s *site) changeLeader() {
	leader, _ := s.leader()
	leader.Kill()
	time.Sleep(3 * time.Second)
	leader.Start()
	time.Sleep(2 * time.Second)
}

// closedDataCases are the ways in which a mount can have closed data below a directory.
var closedDataCases = map[string]func(*stagedDir){
	"new file": func(d *stagedDir) { d.write("shard") },
	"uncommitted tree": func(d *stagedDir) {
		for _, path := range []string{"a/shard", "a/b/shard", "a/b/c/first", "a/b/c/last"} {
			d.write(path)
		}
	},
	"uncommitted file in a leased directory": func(d *stagedDir) {
		dir, _ := d.dirOf("a/b/shard")
		d.must(d.writer.SyncDir(d.ctx, dir))
		d.write("a/b/shard")
	},
	"overwritten files": func(d *stagedDir) {
		for _, path := range d.addOldFiles() {
			d.closed[path] = nil
			d.finish(d.open(path, os.O_TRUNC), path)
		}
	},
	"appended files": func(d *stagedDir) {
		for _, path := range d.addOldFiles() {
			d.finish(d.open(path, os.O_APPEND), path)
		}
	},
	"file that was moved in": func(d *stagedDir) {
		from := d.writer.mkdir(cfs.RootIno, "elsewhere")
		f, err := d.writer.OpenAt(d.ctx, root, from, "shard", os.O_WRONLY|os.O_CREATE)
		d.must(err)
		d.must(d.writer.Rename(d.ctx, root, from, "shard", d.dir, "shard", 0))
		d.finish(f, "shard")
	},
	"second link": func(d *stagedDir) {
		f, err := d.writer.OpenAt(d.ctx, root, d.writer.mkdir(cfs.RootIno, "elsewhere"), "shard", os.O_WRONLY|os.O_CREATE)
		d.must(err)
		d.must(d.writer.Link(d.ctx, root, f.Ino(), d.dir, "shard"))
		time.Sleep(15 * time.Second) // Only the open file keeps its lease.
		d.finish(f, "shard")
	},
	"shared file": func(d *stagedDir) {
		other, err := d.steady[1].OpenAt(d.ctx, root, d.dir, "shard", os.O_WRONLY|os.O_CREATE)
		d.must(err)
		f := d.open("shard", 0)
		for range 16 { // Sequential writes get a range lease.
			d.succeeds(f.WriteAt(d.ctx, []byte("record"), uint64(len(d.closed["shard"]))))
			d.closed["shard"] = append(d.closed["shard"], "record"...)
		}
		d.finish(f, "shard")
		d.t.Cleanup(func() { _ = other.Close(within(callTimeout)) })
	},
	"lease of an earlier leader": func(d *stagedDir) {
		f := d.open("a/shard", 0)
		time.Sleep(15 * time.Second)
		d.changeLeader()
		d.finish(f, "a/shard")
	},
	"after an absence": func(d *stagedDir) {
		heal := d.world.Isolate(d.writer.machine)
		time.Sleep(15 * time.Second)
		heal()
		time.Sleep(10 * time.Second)
		d.write("a/shard")
	},
}

func TestRenamedDirectoryHasOtherMountsClosedData(t *testing.T) {
	for _, name := range names(closedDataCases) {
		for _, padding := range []int{0, 40} {
			t.Run(fmt.Sprint(name, "/", padding), func(t *testing.T) {
				simulate(t, threeServers(), func(r *run) {
					s := r.sites[0]
					d := s.stage(s.slowMount(), padding)
					closedDataCases[name](d)
					d.rename()
					d.killAndCheck()
				})
			})
		}
	}
}

func TestEachKindOfRenameWaitsForClosedData(t *testing.T) {
	for name, rename := range map[string]func(*stagedDir){
		"exchange": func(d *stagedDir) {
			d.renamer.mkdir(d.parent, "step")
			d.write("a/shard")
			d.must(d.renamer.Rename(d.ctx, root, d.parent, "step", d.parent, "step.tmp", cfs.RenameExchange))
		},
		"gateway": func(d *stagedDir) {
			gateway := d.connect(d.NewClient, client.Config{NoExclusiveLeases: true})
			d.write("a/shard")
			d.must(gateway.client.Rename(d.ctx, root, d.parent, "step.tmp", d.parent, "step", 0))
		},
		// The library need not look the name up, so the leader meets it only after a recall.
		"uncommitted directory": func(d *stagedDir) {
			d.dir = d.writer.mkdir(d.parent, "leased")
			d.write("new/a/shard")
			d.closed = map[string][]byte{"a/shard": d.closed["new/a/shard"]}
			d.must(d.renamer.client.Rename(d.ctx, root, d.dir, "new", d.parent, "step", 0))
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s := r.sites[0]
				d := s.stage(s.slowMount(), 0)
				rename(d)
				d.killAndCheck()
			})
		})
	}
}

func TestRenameAsksOnlyTheClientsWithLeasesInTheTree(t *testing.T) {
	for _, newLeader := range []bool{false, true} {
		t.Run(fmt.Sprint("new leader ", newLeader), func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s := r.sites[0]
				d, frozen := s.stage(s.newMount(), 40), s.newMount()
				d.write("a/first")
				r.succeeds(frozen.readFile(d.ctx, d.dir, "padding0"))
				_, err := frozen.OpenAt(d.ctx, root, frozen.mkdir(cfs.RootIno, "elsewhere"), "log", os.O_WRONLY|os.O_CREATE)
				r.must(err)
				if newLeader {
					s.changeLeader()
				}
				before := s.syncRecalls()
				defer s.world.Isolate(frozen.machine)()
				for i := range 20 {
					d.write(fmt.Sprint("a/", i))
				}
				d.rename()
				d.expectAsked(before, 1)
			})
		})
	}
}

// stageThrough is stage with a writer whose requests pass a proxy.
func (s *site) stageThrough(intercept testcluster.Interceptor) *stagedDir {
	proxy, err := s.NewProxy(intercept)
	s.must(err)
	return s.stage(s.mountOn(s.through(proxy), client.Config{}), 40)
}

// editWatches returns an interceptor that passes each watch to edit.
func editWatches(edit func(*wirepb.Watch)) testcluster.Interceptor {
	return func(ctx context.Context, c *testcluster.Call) (wire.Response, error) {
		if c.Op != wire.OpWatch {
			return c.Forward(ctx, nil, nil)
		}
		var m wirepb.Watch
		if err := c.Decode(&m); err != nil {
			return wire.Response{}, err
		}
		edit(&m)
		return c.Forward(ctx, &m, nil)
	}
}

// expectAsked checks how much syncRecalls has grown.
func (d *stagedDir) expectAsked(before, want int) {
	if asked := d.syncRecalls() - before; asked != want {
		d.violated("the leader has asked %d times for a commit, want %d", asked, want)
	}
}

func TestNewLeaderLearnsOfLeases(t *testing.T) {
	for _, name := range []string{"list", "no list", "list for the old leader"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s := r.sites[0]
				var lists, firstEpoch atomic.Uint64
				d := s.stageThrough(editWatches(func(m *wirepb.Watch) {
					firstEpoch.CompareAndSwap(0, m.Epoch)
					if m.Exclusive == nil {
						return
					}
					isFirst := lists.Add(1) == 1
					if name == "list for the old leader" && isFirst {
						m.Epoch, m.Exclusive.Inos = firstEpoch.Load(), nil
					} else if name != "list" { // Release 0.6.0 sends none.
						m.Exclusive = nil
					}
				}))
				unused := d.renamer.mkdir(d.parent, "unused")
				for i := range 10 {
					r.must(d.renamer.writeAndClose(d.ctx, unused, fmt.Sprint(i), nil))
				}
				f := d.open("a/shard", 0)
				time.Sleep(15 * time.Second)
				s.changeLeader()
				before := s.syncRecalls()
				r.must(d.renamer.Rename(d.ctx, root, d.parent, "unused", d.parent, "still unused", 0))
				d.expectAsked(before, 0)
				d.finish(f, "a/shard")
				d.rename()
				d.expectAsked(before, 1)
				if name == "list" && lists.Load() != 1 {
					r.violated("the client has listed its leases %d times, want 1", lists.Load())
				}
			})
		})
	}
}

func TestMountsRenameEachOthersDirectories(t *testing.T) {
	p := threeServers()
	p.ReplyDelay, p.RequestDelay = 4*time.Millisecond, 4*time.Millisecond
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		mounts := s.steady[:2]
		parent := mounts[0].mkdir(cfs.RootIno, "run")
		for round := range 20 {
			name := func(i int) string { return fmt.Sprint(round, "-", i) }
			for i, m := range mounts {
				r.succeeds(m.resolve(ctx, "run"))
				dir := m.mkdir(parent, name(i))
				r.succeeds(mounts[1-i].Lookup(ctx, root, parent, name(i)))
				sub, err := m.Mkdir(ctx, root, dir, "sub", 0o755)
				r.must(err)
				r.must(m.writeAndClose(ctx, sub, "shard", content(1, 0, 100<<10)))
			}
			var both sync.WaitGroup
			for i, m := range mounts {
				both.Go(func() { r.must(m.Rename(ctx, root, parent, name(1-i), cfs.RootIno, name(1-i), 0)) })
			}
			both.Wait()
		}
		if asked := s.syncRecalls(); asked != 40 {
			r.violated("the leader has asked %d times for a commit, want once for each rename", asked)
		}
	})
}

func TestRenameEndsBesideAWriterThatNeverStops(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		d := s.stage(s.newMount(), 0)
		dir, _ := d.dirOf("a/shard")
		var renamed atomic.Bool
		var writer sync.WaitGroup
		writer.Go(func() {
			for !renamed.Load() && d.ctx.Err() == nil {
				r.must(d.writer.writeAndClose(d.ctx, dir, "shard", content(1, 0, 100<<10)))
				var err error
				dir, err = d.writer.Mkdir(d.ctx, root, dir, "next", 0o755)
				r.must(err)
				time.Sleep(time.Millisecond)
			}
		})
		time.Sleep(100 * time.Millisecond)
		d.rename()
		renamed.Store(true)
		writer.Wait()
		d.expectAsked(0, 1)
	})
}

func TestRenameDoesNotWaitForAnAbsentMount(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		d := s.stage(s.newMount(), 0)
		dir, _ := d.dirOf("a/shard")
		r.must(d.writer.SyncDir(d.ctx, dir))
		d.write("a/shard")
		heal := s.world.Isolate(d.writer.machine)
		d.rename() // It waits until the writer is suspended.
		before := s.syncRecalls()
		r.must(d.renamer.Rename(d.ctx, root, d.parent, "step", d.parent, "step.tmp", 0))
		d.rename()
		d.expectAsked(before, 0)

		// The replay completes the directory.
		heal()
		r.must(d.writer.SyncDir(d.ctx, dir))
		time.Sleep(5 * time.Second)
		d.killAndCheck()
	})
}

func TestRenameWaitsOnlyForClosedDataOnFullDevices(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		var full atomic.Bool
		d := r.sites[0].stageThrough(func(ctx context.Context, c *testcluster.Call) (wire.Response, error) {
			if c.Op == wire.OpPutShard && full.Load() {
				return wire.Response{}, cfs.E("put", cfs.NoSpace, nil)
			}
			return c.Forward(ctx, nil, nil)
		})
		log := d.open("log", 0)
		full.Store(true)
		r.succeeds(log.WriteAt(d.ctx, content(1, 0, 100<<10), 0))
		r.must(d.renamer.Rename(within(callTimeout), root, d.parent, "step.tmp", d.parent, "old", 0))

		r.must(log.Close(d.ctx))
		var renamer sync.WaitGroup
		renamer.Go(func() {
			r.must(d.renamer.Rename(d.ctx, root, d.parent, "old", d.parent, "step", 0))
			if full.Load() {
				r.violated("the rename has overtaken closed data")
			}
		})
		time.Sleep(20 * time.Second)
		full.Store(false)
		renamer.Wait()
	})
}

func TestSecondSiteGetsARenamedDirectoryWithItsData(t *testing.T) {
	simulate(t, twoSites(), func(r *run) {
		s := r.sites[0]
		d := s.stage(s.slowMount(), 40)
		d.write("a/shard")
		d.rename()
		d.killAndCheck()
		r.drain()
		r.checkTrees()
	})
}
