package kernelcache

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

// reopen validates a file's pages, and reports whether they are kept.
func reopen(table *Table, ino cfs.Ino) bool {
	n, v := table.Lock(ino, 0), Version{1, 1}
	defer n.Unlock()
	defer n.Confirm(v)
	return n.Validate(v, true)
}

func TestPagesOfManyFilesAreKept(t *testing.T) {
	const files = 100_000
	table := NewTable(files)
	for epoch := range 2 {
		for ino := range cfs.Ino(files) {
			if kept := reopen(table, ino); kept != (epoch == 1) {
				t.Fatalf("epoch %d keeps the pages of file %d: %v", epoch, ino, kept)
			}
		}
	}
}

func TestFullTableKeepsOpenFiles(t *testing.T) {
	const limit, open = 10 * shards, cfs.Ino(0)
	table := NewTable(limit)
	n := table.Lock(open, 0)
	n.Open(false)
	n.Unlock()
	for ino := range cfs.Ino(100 * limit) {
		reopen(table, ino)
	}
	if closed := len(table.ClosedFiles(100 * limit)); closed != limit-1 {
		t.Errorf("the table has %d closed files, want %d", closed, limit-1)
	}
	if !reopen(table, open) {
		t.Error("an open file has lost its version")
	}
}

func TestFullTableRefusesTimeouts(t *testing.T) {
	table, granted := NewTable(0), 0
	for i := range cfs.Ino(2 * maxTimed) {
		n := table.Lock(i*shards, 0)
		if n.GrantAttrs(Refresh, nil) {
			granted++
		}
		n.Unlock()
	}
	if known := len(table.WithAttrs(0)); granted != maxTimed || known != granted {
		t.Errorf("granted %d timeouts and knows %d, want %d", granted, known, maxTimed)
	}
	const other = 4 * maxTimed * shards
	n := table.Lock(other, 0)
	n.Recall()
	if !n.RecentlyRecalled() {
		t.Error("a full table has lost a recall")
	}
	n.Unlock()
	n = table.Lock(other, attrsKept)
	defer n.Unlock()
	if !n.GrantAttrs(Refresh, nil) || len(n.shard.inodes) != 0 {
		t.Errorf("%d records have outlasted their timeouts", len(n.shard.inodes))
	}
}

func TestRepliesAreBoundedByRequestsInProgress(t *testing.T) {
	var replies Replies
	slow := new(Reply)
	replies = replies.with(slow, 0)
	for now := range time.Duration(1000) {
		r := new(Reply)
		replies = replies.with(r, now)
		r.Send(now)
	}
	if replies.unsent == nil || replies.unsent.unsent != nil || replies.Settled(time.Hour) {
		t.Fatalf("the set should hold the unsent reply and the last one: %+v", replies)
	}
	slow.Send(time.Hour)
	if got := replies.Settles(time.Hour); got != time.Hour+MaxReplyDelay {
		t.Errorf("the replies settle at %v", got)
	}
}

func TestEventsOfIODoNotAllocate(t *testing.T) {
	if invariants.Enabled {
		t.Skip("the checks of invariants allocate")
	}
	table := NewTable(0)
	n := table.Lock(7, 0)
	n.Open(true)
	n.Unlock()
	allocs := testing.AllocsPerRun(100, func() {
		n := table.Lock(7, 0)
		defer n.Unlock()
		n.BeginIO()
		n.Read(Range{0, 4096})
		n.BeginCachedWrite(Range{0, 100})
		n.EndCachedWrite()
		n.EndIO()
	})
	if allocs != 0 {
		t.Errorf("a read and a write allocate %v times", allocs)
	}
}
