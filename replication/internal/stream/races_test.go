package stream

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// stepUntil steps the applier, one record at a time, until done reports true.
func (s *testSite) stepUntil(done func() bool) {
	s.t.Helper()
	for !done() {
		worked, err := s.step(1)
		if s.check(err); !worked {
			s.t.Fatalf("site %d has come to rest too early", s.number)
		}
	}
}

func isMerge(op cfs.Op) bool { return op.Kind == cfs.OpMerge }

func TestOutboxThatStopsAsASyncBeginsLeavesAGap(t *testing.T) {
	a, b := newPair(t)
	a.loseOutbox()
	a.afterCommand = func() error { // that starts the outbox
		a.afterCommand = nil
		a.loseOutbox()
		return nil
	}
	b.stepUntil(func() bool { return b.status().Inbox.Syncs == 2 })
	a.sh("write f 1")
	// A describe that pins a file starts the outbox.
	a.check(a.source.control(t.Context(), repl.Control{Start: true, Pin: a.ino("f")}))
	wantEqual(a, b)
}

func TestFileThatLosesItsNameDuringAMergeKeepsItsWrites(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f 0")
	drain(a, b)
	a.sh("ln f g")
	f := b.ino("f")
	b.beforeCommand = func(ops []cfs.Op) error {
		if slices.ContainsFunc(ops, isMerge) {
			b.beforeCommand = nil
			b.do(cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "f", Hold: true})
			b.do(cfs.Op{Kind: cfs.OpWrite, Ino: f, Extents: []cfs.Extent{inline(0, "1")}})
		}
		return nil
	}
	if wantEqual(a, b); a.listing() != "g=1" {
		t.Errorf("the tree is %q", a.listing())
	}
}

// TestReplacedNameStaysIfItsSuccessorIsGone replays a rename whose source the slow path has already
// found deleted.
func TestReplacedNameStaysIfItsSuccessorIsGone(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f 0")
	drain(a, b)
	b.sh("write tmp mine")
	a.sh("write tmp 1; mv tmp f; write tmp 2; mv tmp f")
	for worked := true; worked; {
		var err error
		worked, err = b.step(1)
		if b.check(err); b.ino("f") == 0 {
			t.Fatal("f is absent")
		}
	}
	wantEqual(a, b)
}

// TestInterruptedPlanLeavesNoParkedLink kills an applier between the commands of a directory merge.
// The other site never sees the collision, so it makes no repair of its own.
func TestInterruptedPlanLeavesNoParkedLink(t *testing.T) {
	for name, peerHasIt := range map[string]bool{"peer has the directory": true, "peer lacks the directory": false} {
		t.Run(name, func(t *testing.T) {
			a, b := newPair(t)
			a.sh("mkdir d")
			b.sh("mkdir d")
			const files = fsm.MaxOps + 10
			for i := range files {
				b.sh(fmt.Sprintf("write d/%d x", i))
			}
			parked := func() bool { return strings.Contains(b.listing(), ".cfs-moving-") }
			b.afterCommand = func() error {
				if parked() {
					return errKilled
				}
				return nil
			}
			b.stepUntil(parked)
			b.afterCommand = nil
			if a.sh("mv d e"); !peerHasIt {
				b.catchUp()
			} else {
				a.catchUp()
			}
			wantEqual(a, b)
			if parked() || len(a.files(cfs.RootIno)) != files+2 || b.status().SetAside > 0 {
				t.Errorf("the tree is %.300q, and %d inodes are set aside", b.listing(), b.status().SetAside)
			}
		})
	}
}

func TestOneMergeWithManyConflictCopies(t *testing.T) {
	const files = reserveBatch + 1
	a, b := newPair(t)
	for i := range files {
		a.sh(fmt.Sprintf("write %d 0", i))
	}
	drain(a, b)
	a.loseOutbox()
	for i := range files {
		b.sh(fmt.Sprintf("write %d b", i))
	}
	for i := files; i > 0; i-- {
		a.sh(fmt.Sprintf("write %d a; mv %d %d", i-1, i-1, i))
	}
	commands := 0
	b.beforeCommand = func([]cfs.Op) error {
		if commands++; commands > 4*files {
			t.Fatal("the applier makes no progress")
		}
		return nil
	}
	b.catchUp()
	if wantEqual(a, b); len(b.files(cfs.RootIno)) != 2*files {
		t.Errorf("the tree has %d files, want %d", len(b.files(cfs.RootIno)), 2*files)
	}
}

// TestSyncOfAFileWithNamesInManyNewerDirectories is the layout of a package store or of rotating
// backups. The scan reaches the file before the directories.
func TestSyncOfAFileWithNamesInManyNewerDirectories(t *testing.T) {
	testkit.Bulk(t)
	for _, dirs := range []int{100, maxView + 100} {
		a, b := newTestSite(t, 0), newTestSite(t, 1)
		a.sh("write f x")
		for i := range dirs {
			a.sh(fmt.Sprintf("mkdir %d; ln f %d/f", i, i))
		}
		pair(a, b, testPairing)
		a.source.scanPage = 2
		describes := 0
		a.afterServe = func(req *request, response []byte) ([]byte, error) {
			if req.verb == verbDescribe {
				if describes++; describes > 20 {
					t.Fatalf("%d directories take more than 20 round trips", dirs)
				}
			}
			return response, nil
		}
		b.stepUntil(func() bool { return b.ino("f") != 0 })
		a.afterServe, a.source.scanPage = nil, scanPage
		if drain(a, b); a.listing() != b.listing() || b.conflictKinds() != "" {
			t.Errorf("%d directories: the trees differ, or have the conflicts %q", dirs, b.conflictKinds())
		}
	}
}

func TestRetryOfADamagedFileResumes(t *testing.T) {
	const blocks = extentPage + 1
	a, b := newTestSite(t, 0), newTestSite(t, 1)
	a.writeBlocks("f", 0, blocks, 1)
	delete(a.stripes, cfs.StripeID{Session: a.user.id, Counter: blocks})
	pair(a, b, testPairing)
	drain(a, b)
	before := a.readFrom
	b.tick(retryEvery)
	if drain(a, b); b.status().SetAside != 1 || a.readFrom-before != blockBytes {
		t.Errorf("%d inodes are set aside, and the retry has read %d blocks; want 1 and 1", b.status().SetAside, (a.readFrom-before)/blockBytes)
	}
	a.sh("rm f")
	b.tick(retryEvery)
	wantEqual(a, b)
	b.must(b.apply(b.service)) // Raises the session's floor.
	b.reap()
	for _, group := range b.read(&cfs.Query{Kind: cfs.QueryUsage}).Usage {
		if group.Stripes > 0 {
			t.Errorf("%d stripes are still staged", group.Stripes)
		}
	}
}
