package nfs4_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

// handleIdleTime is enough for the gateway to close its own handle of a file.
const handleIdleTime = 5 * time.Second

func TestOpenKeepsAFileThatLosesItsName(t *testing.T) {
	for _, how := range []string{"removed", "replaced"} {
		for _, by := range []string{"a mount", "the gateway"} {
			t.Run(how+" by "+by, func(t *testing.T) {
				env.Simulate(t, func(t *testing.T) { testOpenKeepsFile(t, how, by) })
			})
		}
	}
}

func testOpenKeepsFile(t *testing.T, how, by string) {
	s, ctx := start(t, options{}), t.Context()
	remover := s.cluster
	if by != "the gateway" {
		remover = env.Connect(t, client.Config{})
	}
	c, root := s.mount("a")
	f := c.create(root, "f")
	ino, dir := c.ino(f.handle), c.ino(root)
	c.ok(f.put(), write(f.id, 0, "old", proto.FileSync, new(uint64)))
	time.Sleep(handleIdleTime)

	if how == "removed" {
		must(t, remover.Unlink(ctx, cfs.Cred{}, dir, "f"))
	} else {
		value(remover.Create(ctx, cfs.Cred{}, dir, "new", cfs.ModeRegular|0o644, 0, "", true))
		must(t, remover.Rename(ctx, cfs.Cred{}, dir, "new", dir, "f", 0))
	}
	must(t, remover.SyncDir(ctx, dir))
	time.Sleep(handleIdleTime)
	c.wantContent(f, "old")
	c.ok(f.put(), write(f.id, 3, " and new", proto.FileSync, new(uint64)))
	time.Sleep(handleIdleTime)
	c.wantContent(f, "old and new")

	c.ok(f.put(), f.close())
	time.Sleep(2 * handleIdleTime)
	if _, err := env.Connect(t, client.Config{}).GetAttr(ctx, ino); !errors.Is(err, cfs.Stale) {
		t.Errorf("after CLOSE, GetAttr returned %v", err)
	}
}

func TestIdleOpenLetsAMountBufferWrites(t *testing.T) { env.Simulate(t, testIdleOpen) }

func testIdleOpen(t *testing.T) {
	s, mount := start(t, options{}), env.Connect(t, client.Config{})
	c, root := s.mount("a")
	f := c.create(root, "f")
	time.Sleep(handleIdleTime)
	file := value(mount.Open(t.Context(), c.ino(f.handle), os.O_WRONLY))
	before := value(env.Admin(t).Status(t.Context())).AppliedIndex
	const writes = 50
	for i := range uint64(writes) {
		value(file.Write(t.Context(), []byte("x"), i))
	}
	if entries := value(env.Admin(t).Status(t.Context())).AppliedIndex - before; entries > writes/5 {
		t.Errorf("%d writes took %d log entries", writes, entries)
	}
	must(t, file.Close(t.Context()))
}

func TestLockOfAWholeFileConflictsWithFlock(t *testing.T) {
	s, mount, other := start(t, options{}), env.Connect(t, client.Config{}), env.Connect(t, client.Config{})
	c, root := s.mount("a")
	f := c.create(root, "f")
	ino, flock := c.ino(f.handle), wholeFile
	flock.Kind = cfs.LockFlock
	opened := value(mount.Open(t.Context(), ino, os.O_RDWR)) // It may then lock under a lease.
	defer opened.Close(t.Context())

	var held proto.StateID
	c.ok(f.put(), f.lock(proto.LockWrite, false, 0, proto.ToEnd, &held))
	if err := mount.SetLock(t.Context(), ino, flock, false); !errors.Is(err, cfs.Locked) {
		t.Fatalf("flock beside an NFS lock of the whole file: %v", err)
	}
	c.ok(f.put(), unlock(&held, 0, proto.ToEnd))
	must(t, mount.SetLock(t.Context(), ino, flock, false))
	c.want(nfsstat.ErrDenied, f.put(), f.lock(proto.LockRead, false, 0, proto.ToEnd, nil))

	// A range is no flock, and between mounts the two kinds are independent.
	c.ok(f.put(), f.lock(proto.LockWrite, false, 0, 10, &held))
	c.ok(f.put(), unlock(&held, 0, 10))
	must(t, other.SetLock(t.Context(), ino, wholeFile, false))
}
