package stream

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
)

// blockBytes is the size of a block that writeBlocks writes.
const blockBytes = leastCompared

// writeBlocks fills blocks of a file with a byte, each in a stripe of its own.
func (s *testSite) writeBlocks(p string, first, count int, fill byte) {
	dir, name := s.place(p)
	i := s.do(cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Attr: cfs.Attr{Mode: cfs.ModeRegular}}).Results[0].Attr.Ino
	for block := first; block < first+count; block++ {
		put := s.put(s.user, bytes.Repeat([]byte{fill, byte(block)}, blockBytes/2))
		put.Extents[0].Off = uint64(block * blockBytes)
		s.do(cfs.Op{Kind: cfs.OpWrite, Ino: i, Extents: put.Extents, Epochs: put.Epochs})
		put.Release()
	}
	s.do() // Raises the session's floor, so that replaced stripes are freed.
}

func wantSameBytes(a, b *testSite, p string) {
	a.t.Helper()
	if wantEqual(a, b); !bytes.Equal(a.content(a.ino(p)), b.content(b.ino(p))) {
		a.t.Fatalf("%s differs", p)
	}
}

func TestRenameOfATreeIsOneEntry(t *testing.T) {
	a, b := newPair(t)
	a.sh("mkdir d; mkdir e")
	for i := range 500 {
		a.sh(fmt.Sprintf("write d/%d x", i))
	}
	drain(a, b)
	before, commands := a.status().Outbox.Next, b.status().Inbox.Serial
	a.sh("mv d e/d")
	wantEqual(a, b)
	if entries, commands := a.status().Outbox.Next-before, b.status().Inbox.Serial-commands; entries != 1 || commands != 1 {
		t.Errorf("the rename took %d entries and %d commands", entries, commands)
	}
}

func TestBacklogIsCoalescedAndNotEchoed(t *testing.T) {
	testkit.Slow(t)
	const files = 1000
	a, b := newPair(t)
	for i := range files {
		a.sh(fmt.Sprintf("write t x; chmod t 600; mv t %d", i))
	}
	ops, before := 0, b.status().Outbox.Next
	b.beforeCommand = func(command []cfs.Op) error {
		ops += len(command)
		return nil
	}
	wantEqual(a, b)
	if echoed := b.status().Outbox.Next - before; ops > files*11/10 || echoed > 0 {
		t.Errorf("%d files took %d operations, and %d entries came back", files, ops, echoed)
	}
}

// TestLaggingSiteHasAVersionOfTheSource replaces a file again and again, so that its stripes are
// gone from the source's files before the other site reads them.
func TestLaggingSiteHasAVersionOfTheSource(t *testing.T) {
	a, b := newPair(t)
	a.writeBlocks("f", 0, 2, 0)
	drain(a, b)
	for round := range byte(20) {
		a.writeBlocks("tmp", 0, 2, 1+round)
		a.sh("mv tmp f")
	}
	describes := 0
	a.afterServe = counting(verbDescribe, &describes)
	for worked := true; worked; {
		var err error
		worked, err = b.step(1)
		b.check(err)
		if f := b.content(b.ino("f")); len(f) != 2*blockBytes || f[0] != f[blockBytes] {
			t.Fatalf("f has %d bytes, or parts of two versions", len(f))
		}
	}
	if wantSameBytes(a, b, "f"); describes > 0 {
		t.Errorf("the slow path was taken %d times", describes)
	}
	a.reap()
	if stripes := a.read(&cfs.Query{Kind: cfs.QueryUsage}).Usage[0].Stripes; stripes != 2 {
		t.Errorf("the source retains %d stripes, want 2", stripes)
	}
}

func TestRetainedDataIsBounded(t *testing.T) {
	a, b := newPair(t)
	a.configure(func(c *repl.Config) { c.RetainedBytes = 4 * blockBytes })
	for round := range byte(20) {
		a.writeBlocks("f", 0, 1, round)
	}
	a.reap()
	if stripes := a.read(&cfs.Query{Kind: cfs.QueryUsage}).Usage[0].Stripes; stripes != 1 || !a.status().Outbox.Stopped {
		t.Errorf("the source retains %d stripes, and its outbox is %+v", stripes, a.status().Outbox)
	}
	wantSameBytes(a, b, "f")
}

func TestResyncCopiesOnlyChangedBlocks(t *testing.T) {
	a, b := newPair(t)
	a.writeBlocks("large", 0, 3*describedExtents, 1)
	a.writeBlocks("small", 0, 4, 1)
	a.writeBlocks("same", 0, 4, 1)
	drain(a, b)
	a.loseOutbox()
	a.writeBlocks("large", 7, 1, 2)
	a.writeBlocks("small", 4, 1, 2)
	before := b.applier.ReceivedBytes()
	wantSameBytes(a, b, "large")
	wantSameBytes(a, b, "small")
	if got := b.applier.ReceivedBytes() - before; got > 3*blockBytes {
		t.Errorf("the resync transferred %d bytes for 2 blocks of %d", got, blockBytes)
	}
}

func TestInterruptedSyncResumesWithinAFile(t *testing.T) {
	const blocks = 2*extentPage + 1
	a, b := newTestSite(t, 0), newTestSite(t, 1)
	a.writeBlocks("f", 0, blocks, 1)
	pair(a, b, testPairing)
	a.afterServe = func(req *request, response []byte) ([]byte, error) {
		if req.verb == verbExtents && req.position > extentPage*blockBytes {
			if a.afterServe = nil; b.ino("f") != 0 {
				t.Error("the file is visible before it is complete")
			}
			return nil, errKilled
		}
		return response, nil
	}
	if wantSameBytes(a, b, "f"); a.afterServe != nil || a.readFrom != blocks*blockBytes {
		t.Errorf("the source has read %d blocks, want %d", a.readFrom/blockBytes, blocks)
	}
}

func TestFileThatNeverRestsIsSynced(t *testing.T) {
	const blocks = extentPage + 1
	a, b := newTestSite(t, 0), newTestSite(t, 1)
	a.writeBlocks("f", 0, blocks, 0)
	pair(a, b, testPairing)
	var described []byte
	round := byte(0)
	a.afterServe = func(req *request, response []byte) ([]byte, error) {
		if req.verb == verbDescribe {
			described = a.content(a.ino("f"))
		}
		if req.verb == verbDescribe || req.verb == verbExtents {
			round++
			a.writeBlocks("f", 0, 1, round)
			a.writeBlocks("f", blocks-1, 1, round)
		}
		return response, nil
	}
	for in := b.status().Inbox; in.Stream == 0 || in.Sync != nil; in = b.status().Inbox {
		_, err := b.step(1)
		b.check(err)
	}
	if b.ino("f") == 0 || !bytes.Equal(b.content(b.ino("f")), described) {
		t.Fatalf("the sync has not brought a version of the file: %s", b.conflictKinds())
	}
	a.afterServe = nil
	wantSameBytes(a, b, "f")
}

func TestResyncRemovesALargeTree(t *testing.T) {
	testkit.Bulk(t)
	a, b := newPair(t)
	var remove []string
	build := func(command, undo string) {
		a.sh(command)
		remove = append(remove, undo)
	}
	for deep, i := "deep", 0; i < 80; deep, i = deep+"/d", i+1 {
		build("mkdir "+deep, "rmdir "+deep)
	}
	build("mkdir wide", "rmdir wide")
	for i := range maxView + 100 {
		build(fmt.Sprintf("write wide/%d x", i), fmt.Sprintf("rm wide/%d", i))
	}
	drain(a, b)
	a.loseOutbox()
	for _, command := range slices.Backward(remove) {
		a.sh(command)
	}
	if wantEqual(a, b); a.listing() != "" || a.conflictKinds() != "" {
		t.Errorf("the tree is %.200q, with the conflicts %q", a.listing(), a.conflictKinds())
	}
}

func TestResyncRotatesManyNames(t *testing.T) {
	const files = 300
	a, b := newPair(t)
	for i := range files {
		a.sh(fmt.Sprintf("write %d %d", i, i))
	}
	drain(a, b)
	a.loseOutbox()
	for i := files; i > 0; i-- {
		a.sh(fmt.Sprintf("mv %d %d", i-1, i))
	}
	a.sh(fmt.Sprintf("mv %d 0", files))
	if wantEqual(a, b); a.conflictKinds() != "" {
		t.Errorf("conflicts: %s", a.conflictKinds())
	}
}

func TestLostSiteIsRebuilt(t *testing.T) {
	a, b := newPair(t)
	a.sh("mkdir d; write d/f 1; ln d/f g; chmod / 1777")
	b.sh("write h 2")
	drain(a, b)
	rebuilt := newTestSite(t, 0)
	pair(b, rebuilt, testPairing+1)
	rebuilt.sh("write new 3; ln new other") // before it has anything
	if wantEqual(rebuilt, b); b.listing() != "d/f=1 d=dir g=1 h=2 new=3 other=3" || b.conflictKinds() != "" {
		t.Errorf("the tree is %q, with the conflicts %q", b.listing(), b.conflictKinds())
	}
	if n, _ := rebuilt.replica().Inode(cfs.RootIno); n.Permissions.Mode != 0o1777 {
		t.Errorf("the root has mode %o", n.Permissions.Mode)
	}
	if _, err := a.step(1); !errors.Is(err, cfs.NoLease) {
		t.Errorf("the old site's request: %v, want a refusal", err)
	}
}

func TestJournalConsumersSeeMergedChanges(t *testing.T) {
	a, b := newPair(t)
	b.lead(cfs.Op{Kind: cfs.OpSetConsumer, Name: "index"})
	for _, command := range []string{"mkdir d", "write f 1", "mv f d/g", "ln d/g h", "chmod h 600", "setxattr h user.x", "rm h", "rm d/g", "rmdir d"} {
		a.sh(command)
		drain(a, b)
	}
	var got []string
	for _, c := range b.read(&cfs.Query{Kind: cfs.QueryJournal}).Changes {
		if c.Origin != 0 {
			t.Errorf("%+v has the origin of the site that merged it", c)
		}
		if c.Ino == b.ino("") || c.Attr.IsDir() && c.Kind == cfs.OpSetAttr {
			continue // the times of directories
		}
		got = append(got, c.Kind.String()+" "+c.Name+c.NewName)
	}
	want := []string{
		"create d", "create f", "write ", "rename fg", "link h", "setattr ", "setattr ", "setxattr user.x", "unlink h", "unlink g", "release ", "rmdir d", "release ",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the journal has\n%q, want\n%q", got, want)
	}
}
