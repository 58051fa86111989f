package sim

import (
	"bytes"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func TestMappedFileKeepsItsPagesAtTheLeaseLimit(t *testing.T) {
	const files = 300
	for name, writtenHere := range map[string]bool{"opened": false, "written here": true} {
		t.Run(name, func(t *testing.T) {
			p := threeServers()
			p.MaxLeases = 200
			simulate(t, p, func(r *run) {
				s, ctx := r.sites[0], within(settleTimeout)
				m := s.newMountWith(client.Config{MemoryBytes: client.MinMemoryBytes}) // no stripe cache
				time.Sleep(time.Second)
				want, flags := content(1, 0, 256<<10), os.O_RDWR|os.O_CREATE
				if !writtenHere {
					s.put("model", want)
					flags = os.O_RDONLY
				}
				model, err := m.OpenAt(ctx, root, cfs.RootIno, "model", flags)
				r.must(err)
				if writtenHere {
					r.succeeds(model.WriteAt(ctx, want, 0))
					r.must(model.Sync(ctx))
				}
				readMapped := func() (fetched uint64) {
					got, before := make([]byte, len(want)), m.client.Stats().ShardsFetched()
					r.succeeds(model.(kernelFile).ReadMapped(ctx, got, 0))
					if !bytes.Equal(got, want) {
						r.violated("the mapping has the wrong content")
					}
					return m.client.Stats().ShardsFetched() - before
				}
				readMapped()

				own, other := m.mkdir(cfs.RootIno, "own"), s.steady[0].mkdir(cfs.RootIno, "other")
				r.succeeds(m.resolve(ctx, "/other"))
				for i := range files {
					name := strconv.Itoa(i)
					r.must(m.writeAndClose(ctx, own, name, []byte(name)))
					r.must(s.steady[0].writeFile(ctx, other, name, 0, []byte(name)))
					r.succeeds(m.readFile(ctx, other, name))
				}
				time.Sleep(2 * time.Second)
				leader, err := s.Leader(ctx)
				r.must(err)
				metric := r.metricsOf(s.registryOf(leader))
				records, shed := metric("claudefs_raft_lease_records", ""), metric("claudefs_raft_lease_records_shed_total", "")
				if fetched := readMapped(); fetched > 0 || int(records) > p.MaxLeases || shed < files {
					r.violated("%d shards were fetched again; the leader has %v records, and has shed %v", fetched, records, shed)
				}

				// The file must still be leased, and known to be open.
				want = content(1, 1, len(want))
				s.put("model", want)
				s.remove("model")
				time.Sleep(2 * time.Second)
				if readMapped() == 0 {
					r.violated("the new content was read without a fetch")
				}
			})
		})
	}
}

func TestWorkloadsAtTheLeaseLimit(t *testing.T) {
	for _, group := range [][]string{
		{"coherence", "mappings", "linearizability", "appends"},
		{"shared directory", "batches", "publish", "order"},
		{"races", "scramble", "ranges", "data set"},
	} {
		t.Run(group[0], func(t *testing.T) {
			p := threeServers()
			p.MaxLeases, p.Workloads, p.Duration, p.ReplyDelay = 80, group, 10*time.Second, 4*time.Millisecond
			simulate(t, p, func(r *run) {
				r.underFaults()
				r.settle()
				r.checkTrees()
				s := r.sites[0]
				m := s.newMount()
				for _, check := range r.checks {
					check(m)
				}
				leader, err := s.Leader(within(callTimeout))
				r.must(err)
				if r.metricsOf(s.registryOf(leader))("claudefs_raft_lease_records_shed_total", "") == 0 {
					r.violated("no lease was shed")
				}
			})
		})
	}
}
