package sim

import (
	"bytes"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// mapFile opens a file, and returns a function that checks its mapping and counts the shards that
// this fetched.
func (m *mount) mapFile(name string) func(want []byte) uint64 {
	f, err := m.OpenAt(within(callTimeout), root, cfs.RootIno, name, os.O_RDONLY)
	m.site.must(err)
	return m.mapOpen(f, name)
}

// mapOpen is mapFile for a file that is open already.
func (m *mount) mapOpen(f openFile, name string) func(want []byte) uint64 {
	return func(want []byte) uint64 {
		got, before := make([]byte, len(want)), m.client.Stats().ShardsFetched()
		m.site.succeeds(f.(kernelFile).ReadMapped(within(callTimeout), got, 0))
		if !bytes.Equal(got, want) {
			m.site.violated("the mapping of %s has the wrong content", name)
		}
		return m.client.Stats().ShardsFetched() - before
	}
}

func TestUnchangedFilesKeepTheirPages(t *testing.T) {
	first, second := content(1, 0, 256<<10), content(1, 1, 256<<10)
	for name, endEpoch := range map[string]func(s *site, m *mount, change func()){
		"election": func(s *site, _ *mount, change func()) {
			s.replaceLeader()
			change()
		},
		"missed election": func(s *site, m *mount, change func()) {
			defer s.world.Isolate(m.machine)()
			s.replaceLeader()
			change()
		},
		"expired leases": func(s *site, m *mount, change func()) {
			defer s.world.Isolate(m.machine)()
			change()
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s := r.sites[0]
				m := s.newMountWith(client.Config{MemoryBytes: client.MinMemoryBytes}) // no stripe cache
				s.put("model", first)
				s.put("changing", first)
				time.Sleep(time.Second)
				model, changing := m.mapFile("model"), m.mapFile("changing")
				model(first)
				changing(first)

				endEpoch(s, m, func() { s.put("changing", second) })
				time.Sleep(4 * time.Second)
				changing(second)
				if fetched := model(first); fetched > 0 {
					r.violated("%d shards of the unchanged file were fetched again", fetched)
				}
				s.put("model", second) // It must have a lease again.
				model(second)
			})
		})
	}
}

func TestFilesChangedWhileOpenKeepTheirPages(t *testing.T) {
	first, second := content(1, 0, 256<<10), content(1, 1, 256<<10)
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		m := s.newMountWith(client.Config{MemoryBytes: client.MinMemoryBytes})
		s.put("foreign", first)
		time.Sleep(time.Second)
		f, err := m.OpenAt(within(callTimeout), root, cfs.RootIno, "own", os.O_RDWR|os.O_CREATE)
		r.must(err)
		r.succeeds(f.WriteAt(within(callTimeout), first, 0))
		r.must(f.Sync(within(callTimeout)))
		own, foreign := m.mapOpen(f, "own"), m.mapFile("foreign")
		own(first)
		foreign(first)
		s.put("foreign", second)
		for election := range 2 {
			s.replaceLeader()
			time.Sleep(4 * time.Second)
			if a, b := own(first), foreign(second); a > 0 || b > 0 && election > 0 {
				r.violated("after election %d, %d shards of the own file were fetched, and %d of the other", election, a, b)
			}
		}
	})
}

func TestIdleLeasesAreReturned(t *testing.T) {
	const files, used = 250, 10
	p := threeServers()
	p.Mounts = 2
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		m, want := s.newMountWith(client.Config{MemoryBytes: client.MinMemoryBytes}), content(1, 0, 256<<10)
		s.put("model", want)
		s.steady[0].createMany(cfs.RootIno, "", files, cfs.ModeRegular)
		time.Sleep(time.Second)
		model := m.mapFile("model")
		model(want)
		use := func(n int) (records float64) {
			for i := range n {
				r.succeeds(m.readFile(within(callTimeout), cfs.RootIno, fmt.Sprint(i)))
			}
			time.Sleep(time.Second) // for the metric
			leader, _ := s.leader()
			return r.metricsOf(s.registryOf(leader))("claudefs_raft_lease_records", "")
		}
		before := use(files)
		for range 4 {
			time.Sleep(5 * time.Minute)
			use(used)
		}
		if after, fetched := use(used), model(want); before < 2*files || after > before/5 || fetched > 0 {
			r.violated("the leader had %v records and has %v; %d shards of an open file were fetched again", before, after, fetched)
		}
	})
}
