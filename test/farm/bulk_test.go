package farm

import (
	"context"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// A data set has shardsPerClient files of shardExtents for each client of the farm. Removing
	// fewer leaves the small farm's profile too few samples for a ratio.
	shardsPerClient = 16
	shardExtents    = 60
	// Every walkerShare-th client lists a tree of treeFiles before the job ends.
	walkerShare = 50
	treeFiles   = 80 * fsm.MaxOps
)

// submit applies n operations in the largest commands, and returns their results.
func (j *job) submit(n, perCommand int, op func(i int) cfs.Op) (results []cfs.Result) {
	for len(results) < n {
		ops := make([]cfs.Op, min(n-len(results), perCommand))
		for i := range ops {
			ops[i] = op(len(results) + i)
		}
		reply, err := j.mounts[0].Raw().Submit(j.t.Context(), ops)
		j.must(err)
		if reply.Kind != cfs.KindOK {
			j.t.Fatalf("%v: %v", ops[0].Kind, reply.Kind)
		}
		results = append(results, reply.Results...)
	}
	return results
}

// createFiles creates a directory with n files, which are named by their numbers.
func (j *job) createFiles(name string, n int) (cfs.Ino, []cfs.Result) {
	dir := j.submit(1, 1, func(int) cfs.Op {
		return cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Name: name, Attr: cfs.Attr{Mode: cfs.ModeDir | 0o755}}
	})[0].Attr.Ino
	return dir, j.submit(n, fsm.MaxOps, func(i int) cfs.Op {
		return cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: fmt.Sprint(i), Attr: cfs.Attr{Mode: cfs.ModeRegular | 0o644}, Exclusive: true}
	})
}

// writeShards creates the data set. Its extents are only allocated, because the simulated drives
// are in memory.
func (j *job) writeShards() {
	var files []cfs.Result
	j.shards, files = j.createFiles("shards", j.clients*shardsPerClient)
	extents := make([]cfs.Extent, shardExtents)
	for i := range extents {
		extents[i] = cfs.Extent{Off: uint64(i) << 22, Len: 1 << 20, Kind: cfs.ExtentUnwritten}
	}
	j.submit(len(files), cfs.MaxCommandExtents/shardExtents, func(i int) cfs.Op {
		return cfs.Op{Kind: cfs.OpWrite, Ino: files[i].Attr.Ino, Extents: extents}
	})
}

// removeShards removes the data set as rm -r does, and waits until its rows are gone.
func (j *job) removeShards() {
	j.submit(j.clients*shardsPerClient, fsm.MaxOps, func(i int) cfs.Op { return cfs.Op{Kind: cfs.OpUnlink, Dir: j.shards, Name: fmt.Sprint(i)} })
	leader := j.node(j.leader()).Leadership()
	for usage, began := (fsm.Usage{Reapable: true}), time.Now(); usage.Reapable; time.Sleep(100 * time.Millisecond) {
		j.must(leader.View(func(r fsm.Reader) (err error) {
			usage, err = fsm.ReadUsage(r)
			return err
		}))
		if time.Since(began) > time.Minute {
			j.t.Fatal("the removed files still have rows after a minute")
		}
	}
}

func (j *job) checkRemoval() (int, int) {
	j.checkSameLeader()
	return j.clients * shardsPerClient, j.clients * shardsPerClient
}

func (j *job) checkSameLeader() {
	if st := j.await(idle); st.Term != j.before.Term {
		j.t.Errorf("there were %d elections", st.Term-j.before.Term)
	}
}

// listTree gives some clients the leases of a large tree.
func (j *job) listTree() {
	dir, _ := j.createFiles("tree", treeFiles)
	j.each(func(ctx context.Context, i int, c *client.Client) error {
		if i%walkerShare != 1 {
			return nil
		}
		return c.OpenDirStream(dir).Read(ctx, 0, true, func(cfs.Dirent, uint64) bool { return true })
	})
	time.Sleep(time.Second) // for the metric
	if leases := j.metric(j.node(j.leader()), "claudefs_raft_leases"); int(leases) < j.clients/walkerShare*treeFiles {
		j.t.Fatalf("the clients have only %.0f leases", leases)
	}
}

// end disconnects all clients.
func (j *job) end() {
	j.each(func(ctx context.Context, _ int, c *client.Client) error { return c.Close(ctx) })
	time.Sleep(time.Second)
}

// checkEnd also connects the clients of the next job.
func (j *job) checkEnd() (int, int) {
	j.checkSameLeader()
	if records := j.metric(j.node(j.leader()), "claudefs_raft_lease_records"); int(records) > j.clients {
		j.t.Errorf("the leader still has %.0f records of leases", records)
	}
	j.mounts = nil
	j.connect()
	return j.clients, j.clients
}
