package sim

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

const (
	mappedRounds      = 3
	mappedResultBytes = 3 << 20
)

// mappingJob fills results through shared mappings, and ignores all errors. After each result, it
// removes that round's input and creates a marker.
type mappingJob struct {
	*site
	m      *mount
	dir    cfs.Ino
	stored [mappedRounds]bool
}

// newMappingJob returns nil if the plan's mounts have no kernel. No fault may be active.
func (s *site) newMappingJob() *mappingJob {
	if s.Library {
		return nil
	}
	j, ctx := &mappingJob{site: s}, within(callTimeout)
	j.m = s.mountOn(func(t testing.TB, cfg client.Config) *testcluster.Client {
		host, err := s.Enrol(ctx, cfs.RoleClient)
		s.must(err)
		cfg.RecoveryDir = recoveryDir(host.Machine)
		return host.NewClient(t, cfg)
	}, client.Config{})
	j.dir = j.m.mkdir(cfs.RootIno, "mapped-results")
	for round := range mappedRounds {
		s.must(j.m.writeFile(ctx, j.dir, fmt.Sprint("in-", round), 0, nil))
		s.must(j.m.withFile(ctx, j.dir, fmt.Sprint("out-", round), os.O_WRONLY|os.O_CREATE, func(f openFile) error {
			s.must(j.m.SetAttr(ctx, root, f.Ino(), cfs.SetSize, cfs.Attr{Size: mappedResultBytes}))
			return f.Sync(ctx)
		}))
	}
	return j
}

func (j *mappingJob) result(round int) []byte { return content(uint64(round), 1, mappedResultBytes) }

func (j *mappingJob) run() {
	if j == nil {
		return
	}
	k := j.m.kernel
	for round := range mappedRounds {
		ctx := within(callTimeout)
		f, err := k.Open(ctx, root, j.inode(ctx, round), os.O_RDWR)
		if err != nil {
			continue
		}
		j.stored[round] = f.Store(ctx, j.result(round), 0) == nil
		_ = f.Close(ctx)
		_ = k.Unlink(ctx, root, j.dir, fmt.Sprint("in-", round))
		_, _ = k.Mkdir(ctx, root, j.dir, fmt.Sprint("done-", round), 0o755)
	}
}

func (j *mappingJob) inode(ctx context.Context, round int) cfs.Ino {
	a, _ := j.m.kernel.Lookup(ctx, root, j.dir, fmt.Sprint("out-", round)) // Its open fails.
	return a.Ino
}

// verify checks that each result is whole, or else is saved and has stopped the job. It needs a
// cluster that has room again.
func (j *mappingJob) verify(reader *mount) {
	if j == nil {
		return
	}
	ctx := within(settleTimeout)
	_ = j.m.client.SyncAll(ctx) // It may report a loss.
	names, err := reader.list(ctx, j.dir)
	j.note(reader, err, "list the mapped results")
	isLost := false
	for round := 0; round < mappedRounds && err == nil; round++ {
		var data []byte
		data, err = reader.readFile(ctx, j.dir, fmt.Sprint("out-", round))
		j.note(reader, err, "read a mapped result")
		if err == nil && j.stored[round] && !bytes.Equal(data, j.result(round)) {
			isLost = true
			j.checkSaved(round, data)
		}
		// A removal may overtake data that waits for room, which the end of a session then loses.
		isRemoved := !slices.Contains(names, fmt.Sprint("in-", round)) && !j.m.interrupted()
		isFinished := isRemoved || slices.Contains(names, fmt.Sprint("done-", round))
		if isLost && isFinished {
			j.violated("a job has lost a mapped result, but has finished round %d: %q", round, names)
		}
	}
	isStopped := j.m.client.Losses().StoppedJobs() > 0
	mayHaveLostNames := j.m.interrupted() || err != nil
	if isLost != isStopped && !mayHaveLostNames {
		j.violated("a job has lost a mapped result: %t; it is stopped: %t", isLost, isStopped)
	}
	if isLost {
		j.world.Log.Info(droppedStores)
	}
	j.m.kernel.Unmount()
	_ = j.m.client.Close(ctx) // It may report a loss.
}

// checkSaved checks that a recovery file has the pages that the cluster lacks.
func (j *mappingJob) checkSaved(round int, inCluster []byte) {
	const page = 4096
	want, machine := j.result(round), j.m.machine
	completes := func(ranges string) bool {
		saved, _ := hostfs.ReadFile(strings.TrimSuffix(ranges, ".ranges")) // A missing file has no pages.
		saved = append(saved, make([]byte, len(want))...)
		for off := 0; off < len(want); off += page {
			has := func(data []byte) bool { return bytes.Equal(data[off:off+page], want[off:off+page]) }
			if !has(inCluster) && !has(saved) {
				return false
			}
		}
		return true
	}
	if !slices.ContainsFunc(findFiles(machine, recoveryDir(machine), ".ranges"), completes) {
		j.violated("no recovery file completes the mapped result %d", round)
	}
}

func TestMappedResultsInAFullCluster(t *testing.T) {
	p := threeServers()
	p.DeviceBytes = p.Sites[0].smallDeviceBytes()
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		job, files := s.newMappingJob(), 0
		for s.steady[0].writeFile(within(callTimeout), cfs.RootIno, fmt.Sprint(files), 0, content(1, 0, 2<<20)) == nil {
			files++
		}
		job.run()
		s.remove("0")
		s.remove("1")
		job.verify(s.steady[1])
		r.wantReached(droppedStores)
	})
}
