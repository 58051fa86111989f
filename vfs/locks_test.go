package vfs

import (
	"os"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func TestLocks(t *testing.T) { inBubble(t, testLocks) }

func testLocks(t *testing.T) {
	ctx, first := t.Context(), connect(t, client.Config{Name: "gateway"})
	e := Export{Path: newDir(t, first), Sync: true}
	fs, restarted := export(t, first, e), export(t, connect(t, client.Config{Name: "gateway"}), e)
	ino := mkfile(t, fs, alice, "f", 0o644)
	lock := func(owner string, typ cfs.LockType) cfs.Lock {
		return cfs.Lock{Kind: cfs.LockPosix, Type: typ, Owner: LockOwner([]byte(owner)), End: 9}
	}

	wantKind(t, fs.SetLock(ctx, bob, ino, lock("bob", cfs.LockWrite), false), cfs.Access)
	f := value(fs.Open(ctx, alice, ino, os.O_RDONLY))
	wantKind(t, f.SetLock(ctx, lock("alice", cfs.LockWrite), false), cfs.Closed)
	must(t, f.Close(ctx))

	held := lock("alice", cfs.LockWrite)
	wantKind(t, restarted.ReclaimLock(ctx, alice, ino, held), cfs.NoLease)
	must(t, fs.SetLock(ctx, alice, ino, held, false))
	wantKind(t, restarted.SetLock(ctx, bob, ino, lock("bob", cfs.LockRead), false), cfs.Locked)
	must(t, restarted.ReclaimLock(ctx, alice, ino, held))
	if got := value(fs.TestLock(ctx, bob, ino, lock("bob", cfs.LockRead))); got.Session != restarted.Session() {
		t.Errorf("the lock is in session %d, want %d", got.Session, restarted.Session())
	}
	must(t, restarted.ReleaseLocks(ctx, ino, held.Owner))
	must(t, fs.SetLock(ctx, bob, ino, lock("bob", cfs.LockRead), false))
}

func TestDetachKeepsLocksForReclaim(t *testing.T) { inBubble(t, testDetachKeepsLocksForReclaim) }

func testDetachKeepsLocksForReclaim(t *testing.T) {
	ctx, c := t.Context(), connect(t, client.Config{Name: "gateway"})
	e := Export{Path: newDir(t, c), Sync: true}
	fs := export(t, c, e)
	ino := mkfile(t, fs, alice, "f", 0o644)
	for owner, want := range []cfs.Kind{cfs.NoLease, cfs.KindOK} {
		old := value(client.New(ctx, cluster.AdminHost.ClientConfig(client.Config{Name: "restarting"})))
		l := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: uint64(owner), End: 9}
		must(t, old.SetLock(ctx, ino, l, false))
		restarted := export(t, connect(t, client.Config{Name: "restarting"}), e)
		if want == cfs.KindOK {
			must(t, old.Detach(ctx))
		} else {
			must(t, old.Close(ctx))
		}
		wantKind(t, restarted.ReclaimLock(ctx, alice, ino, l), want)
	}
}

func TestLockOwnerSeparatesItsParts(t *testing.T) {
	if LockOwner([]byte("ab"), []byte("c")) == LockOwner([]byte("a"), []byte("bc")) {
		t.Error("different owners have the same ID")
	}
}
