package client_test

import (
	"maps"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	pendingName = client.PendingChange | client.PendingOrdered
	pendingData = client.PendingChange | client.PendingData
)

type pendingSet = map[cfs.Ino]client.Pending

// memoryRecorder is a client.Recorder of pending changes.
type memoryRecorder struct {
	mu      sync.Mutex
	full    bool
	inodes  []cfs.Ino // by ID - 1
	pending []client.Pending
	seqs    map[uint32]uint64 // by ID
}

func (r *memoryRecorder) AddPending(i cfs.Ino, p client.Pending) uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.full {
		return 0
	}
	r.inodes, r.pending = append(r.inodes, i), append(r.pending, p)
	return uint32(len(r.inodes))
}

func (r *memoryRecorder) SetPending(id uint32, p client.Pending) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending[id-1] = p
}

func (r *memoryRecorder) SetCommand(id uint32, _ cfs.SessionID, seq uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seqs == nil {
		r.seqs = map[uint32]uint64{}
	}
	r.seqs[id] = seq
}

// command returns the highest sequence number that a current record names.
func (r *memoryRecorder) command() (highest uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, seq := range r.seqs {
		if r.pending[id-1] != 0 {
			highest = max(highest, seq)
		}
	}
	return highest
}

func (*memoryRecorder) SetLocks(cfs.Ino, cfs.LockKind, uint64, []cfs.Lock) {}

func (*memoryRecorder) SetSession(cfs.SessionID, time.Time) {}

func (r *memoryRecorder) want(t *testing.T, when string, want pendingSet) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	got := pendingSet{}
	for id, p := range r.pending {
		if p != 0 {
			got[r.inodes[id]] |= p
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("%s: recorded %v, want %v", when, got, want)
	}
}

func createIn(t *testing.T, c *client.Client, dir cfs.Ino, name string) *client.File {
	t.Helper()
	a, err := c.Create(t.Context(), me, dir, name, cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	return c.OpenNew(a, os.O_RDWR)
}

func TestRecorderFollowsUncommittedChanges(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx, r := newCluster(t, oneDevice), t.Context(), &memoryRecorder{}
		c, dir := cl.mountWriteBehind(t)
		client.SetQueueDelay(c, time.Hour)
		c.RecordTo(r)
		f, old := createIn(t, c, dir, "f"), createIn(t, c, dir, "old")
		i, replaced := inoOf(f), inoOf(old)
		r.want(t, "created", pendingSet{dir: pendingName, i: pendingName, replaced: pendingName})
		must(t, old.Close(ctx))
		must(t, c.SyncDir(ctx, dir))

		for range 2 { // A commit without a sync leaves the file unsynced.
			write(t, f, []byte("data"), 0)
			r.want(t, "written", pendingSet{i: pendingData | client.PendingUnsynced})
			must(t, client.WriteBack(ctx, f))
			r.want(t, "committed", nil)
		}
		must(t, f.Sync(ctx))
		_, err := c.SetAttr(ctx, me, i, cfs.SetMode, cfs.Attr{Mode: 0o600})
		must(t, err)
		r.want(t, "chmod", pendingSet{i: client.PendingChange})
		write(t, f, []byte("more"), 4)
		r.want(t, "synced and written", pendingSet{i: pendingData})
		must(t, f.Close(ctx))
		r.want(t, "closed", pendingSet{i: pendingData | pendingName})
		must(t, c.Rename(ctx, me, dir, "f", dir, "old", 0))
		r.want(t, "renamed", pendingSet{dir: pendingName, i: pendingData | pendingName, replaced: pendingName})
		must(t, c.SyncAll(ctx))
		r.want(t, "synced", nil)
	})
}

func TestRecorderKeepsWriteBackErrors(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, r := newCluster(t, oneDevice), &memoryRecorder{}
		c := cl.mount(t, exclusiveLeases)
		c.RecordTo(r)
		f := create(t, c, "f")
		write(t, f, []byte("lost"), 0)
		cl.expire(c.Session())
		wantKind(t, f.Sync(t.Context()), cfs.NoSession)
		r.want(t, "failed", pendingSet{inoOf(f): pendingData | client.PendingErrorOnly})
		must(t, f.Close(t.Context()))
		testkit.Eventually(t, "the end of the lease", func() bool { return client.TrackedInodes(c) == 0 })
		r.want(t, "reported and closed", nil)
	})
}

func TestChangesAreCommittedIfRecorderIsFull(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, dir := cl.mountWriteBehind(t)
		client.SetQueueDelay(c, time.Hour)
		c.RecordTo(&memoryRecorder{full: true})
		f := createIn(t, c, dir, "f")
		if !cl.exists(inoOf(f)) {
			t.Error("the create is not committed")
		}
		if write(t, f, []byte("data"), 0); client.IsDirty(f) {
			t.Error("the write is not committed")
		}
		if _, err := c.SetAttr(t.Context(), me, inoOf(f), cfs.SetMode, cfs.Attr{Mode: 0o600}); err != nil || client.IsDirty(f) {
			t.Errorf("the chmod is not committed: %v", err)
		}
		must(t, f.Close(t.Context()))
	})
}

func TestRecordNamesItsCommandUntilTheNextWrite(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, r, ctx := newCluster(t, oneDevice), &memoryRecorder{}, t.Context()
		c := cl.mount(t, exclusiveLeases, func(cfg *client.Config) { cfg.WriteBehind = true })
		c.RecordTo(r)
		f := create(t, c, "f")
		must(t, f.Sync(ctx))
		arrived, release := cl.holdCommand(cfs.OpWrite)
		write(t, f, []byte("sent"), 0)
		must(t, f.Flush(ctx))
		<-arrived
		seq := r.command()
		write(t, f, []byte("later"), 4)
		if seq == 0 || r.command() != 0 {
			t.Errorf("the record names command %d, and %d after another write", seq, r.command())
		}
		release()
		must(t, c.SyncAll(ctx))
		if c.TookEffect(ctx, c.Session(), seq+100) {
			t.Error("a command that was never sent has taken effect")
		}
	})
}
