package nfs4_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfstest"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

// wholeFile is a mount's lock.
var wholeFile = cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: 1, End: cfs.MaxLockEnd}

func TestLocksConflictWithClientsAndMounts(t *testing.T) {
	s, mount := start(t, options{}), env.Connect(t, client.Config{})
	a, root := s.mount("a")
	b, _ := s.mount("b")
	fa, fb := a.create(root, "f"), b.create(root, "f")
	ino := a.ino(fa.handle)
	var held, other proto.StateID
	a.ok(fa.put(), fa.lock(proto.LockWrite, false, 10, 10, &held))
	if err := mount.SetLock(t.Context(), ino, wholeFile, false); !errors.Is(err, cfs.Locked) {
		t.Fatalf("the mount's lock: %v", err)
	}
	var off, length, holder uint64
	var owner string
	denied := fb.lock(proto.LockRead, false, 0, 11, nil).into(&off, &length, 4, &holder, &owner)
	denied.outIf = nfsstat.ErrDenied
	if b.want(nfsstat.ErrDenied, fb.put(), denied); off != 10 || length != 10 || holder != a.id || owner != "locker" {
		t.Errorf("conflict at %d+%d of %x %q", off, length, holder, owner)
	}
	b.want(nfsstat.ErrDenied, fb.put(), newOp(proto.OpLockT, proto.LockRead, uint64(19), uint64(1), uint64(0), "locker"))
	b.want(nfsstat.ErrInval, fb.put(), fb.lock(proto.LockRead, false, 5, proto.ToEnd-1, nil))

	a.ok(fa.put(), unlock(&held, 10, 1))
	b.ok(fb.put(), fb.lock(proto.LockRead, false, 0, 11, &other), fb.close())
	a.want(nfsstat.ErrLocksHeld, newOp(proto.OpFreeStateID, held))
	a.ok(fa.put(), unlock(&held, 0, proto.ToEnd))
	a.ok(newOp(proto.OpFreeStateID, held))
	must(t, mount.SetLock(t.Context(), ino, wholeFile, false))

	a.want(nfsstat.ErrDenied, fa.put(), fa.lock(proto.LockWriteWait, false, 0, 1, nil))
	must(t, mount.ReleaseOwner(t.Context(), ino, cfs.LockPosix, wholeFile.Owner))
	if decode(&a.nextCallback(proto.CBNotifyLock).args, new([]byte), &holder, &owner); holder != a.id || owner != "locker" {
		t.Errorf("notified %x %q", holder, owner)
	}
	a.ok(fa.put(), fa.lock(proto.LockWriteWait, false, 0, 1, &held))
}

func TestSilentAndRestartedClientsLoseLocks(t *testing.T) {
	s := start(t, options{})
	a, root := s.mount("a")
	b, _ := s.mount("b")
	fa, fb := a.create(root, "f"), b.create(root, "f")
	a.ok(fa.put(), fa.lock(proto.LockWrite, false, 0, 1, new(proto.StateID)))
	take := func() bool {
		return b.do(fb.put(), fb.lock(proto.LockWrite, false, 0, 1, new(proto.StateID))) == nfsstat.OK
	}
	if s.advance(nfs4.DefaultLeaseTime); take() {
		t.Fatal("the lock was released within the lease")
	}
	s.advance(time.Second)
	testkit.Eventually(t, "the silent client's lock is free", take)
	a.want(nfsstat.ErrBadSession)

	b.verifier++
	b.establish("b").ok(reclaimComplete())
	fb = b.create(root, "f")
	testkit.Eventually(t, "the previous incarnation's lock is free", take)
}

// locked returns a server with a state directory, on which client "a" has locked a file.
func locked(t *testing.T, deny proto.Share) (*server, *file) {
	s := start(t, options{stateDir: t.TempDir(), name: t.Name()})
	a, root := s.mount("a")
	f := a.create(root, "f")
	a.ok(f.put(), f.reopen("owner", proto.ShareBoth, deny))
	a.ok(f.put(), f.lock(proto.LockWrite, false, 0, 10, new(proto.StateID)))
	return s, f
}

func TestReclaimAfterCrash(t *testing.T) {
	s, f := locked(t, 0)
	s = s.restart(true)
	b, root := s.mount("b")
	fb := b.create(root, "f") // Only deny modes make others wait.
	b.want(nfsstat.ErrGrace, f.put(), fb.reopen("owner", proto.ShareRead, proto.ShareWrite))
	b.want(nfsstat.ErrDenied, f.put(), fb.lock(proto.LockWrite, false, 0, 1, nil))
	s.reconnect("stranger").want(nfsstat.ErrNoGrace, f.put(), f.reclaim(0))

	a := s.reconnect("a")
	a.ok(f.put(), f.reclaim(0))
	a.want(nfsstat.ErrReclaimBad, f.put(), f.lock(proto.LockWrite, true, 0, 11, nil))
	var held proto.StateID
	a.ok(f.put(), f.lock(proto.LockWrite, true, 0, 10, &held), reclaimComplete())
	if n := s.count("reclaimer"); n != 0 {
		t.Errorf("the grace period still waits for %v clients", n)
	}
	a.ok(f.put(), unlock(&held, 0, 10))
	b.ok(f.put(), fb.lock(proto.LockWrite, false, 0, 1, &held))
}

func TestNoReclaimAfterGap(t *testing.T) {
	s, f := locked(t, 0)
	a := s.restart(false).reconnect("a")
	a.ok(f.put(), f.reclaim(0))
	a.want(nfsstat.ErrReclaimBad, f.put(), f.lock(proto.LockWrite, true, 0, 10, nil))
}

func TestGraceProtectsDenyModesUntilItExpires(t *testing.T) {
	s, f := locked(t, proto.ShareWrite)
	s = s.restart(false)
	b, _ := s.mount("b")
	b.want(nfsstat.ErrGrace, f.put(), write(proto.StateID{}, 0, "x", proto.Unstable, nil))
	b.want(nfsstat.ErrGrace, f.put(), f.reopen("owner", proto.ShareWrite, 0))
	s.advance(nfs4.DefaultLeaseTime / 2)
	testkit.Eventually(t, "the grace period ends", func() bool { return b.do(f.put(), f.reopen("owner", proto.ShareWrite, 0)) == nfsstat.OK })
	// The absent client has missed its turn, also after another restart.
	s.restart(false).reconnect("a").want(nfsstat.ErrNoGrace, f.put(), f.reclaim(proto.ShareWrite))
}

func TestDamagedRecordsDenyReclaims(t *testing.T) {
	s, f := locked(t, 0)
	path := filepath.Join(s.stateDir, "nfs4-clients")
	content := value(os.ReadFile(path))
	content[8] ^= 1
	must(t, os.WriteFile(path, content, 0o600))
	s.restart(false).reconnect("a").want(nfsstat.ErrNoGrace, f.put(), f.reclaim(0))
}

func TestLocksConflictWithNLM(t *testing.T) {
	cluster := env.Connect(t, client.Config{})
	name, _ := nfstest.NewDir(t, cluster, cfs.RootIno)
	g := value(nfs.Start(t.Context(), nfs.Config{
		Client: cluster, Key: []byte(nfstest.Key), Exports: []nfs.Export{{Path: name}}, Listen: "127.0.0.1:0",
	}))
	t.Cleanup(func() { must(t, g.Close(context.Background())) })
	v3, c := nfsclient.New(value(net.Dial("tcp", g.Addr().String()))), dial(t, "127.0.0.1", g.Addr().String()).establish("a")
	c.ok(reclaimComplete())
	f := c.create(c.walk(name), "f")
	l := nfsclient.Lock{Host: "localhost", File: nfsclient.Handle(f.handle), Exclusive: true}
	must(t, v3.Lock(t.Context(), l))
	c.want(nfsstat.ErrDenied, f.put(), f.lock(proto.LockRead, false, 0, 1, nil))
	must(t, v3.Unlock(t.Context(), l))
	c.ok(f.put(), f.lock(proto.LockRead, false, 0, 1, new(proto.StateID)))
	if err := v3.Lock(t.Context(), l); !errors.Is(err, nfsclient.LockDenied) {
		t.Errorf("NLM lock: %v", err)
	}
}

// TestClusterSessionLoss ends the gateway's session while a client writes under a lock.
func TestClusterSessionLoss(t *testing.T) { env.Simulate(t, testClusterSessionLoss) }

func testClusterSessionLoss(t *testing.T) {
	s := start(t, options{})
	c, root := s.mount("a")
	a := env.Admin(t)
	for round, lost := 0, 0; lost == 0; round++ { // An expiry loses no write if it follows a commit.
		if round == 10 {
			t.Fatal("no write was lost")
		}
		f := c.create(root, string(rune('a'+round)))
		var held proto.StateID
		c.ok(f.put(), f.lock(proto.LockWrite, false, 0, 1, &held))
		expired, session := make(chan error, 1), s.cluster.Session()
		go func() {
			_, err := a.ExpireSession(t.Context(), session)
			expired <- err
		}()
		accepted := map[uint64]uint64{}
		var verifier uint64
		for off := uint64(0); len(expired) == 0; off++ {
			if c.do(f.put(), write(f.id, off, "x", proto.Unstable, &verifier)) == nfsstat.OK {
				accepted[off] = verifier
			}
			time.Sleep(time.Millisecond)
		}
		must(t, <-expired)
		testkit.Eventually(t, "the client is notified", func() bool { c.ok(); return c.flags&proto.SeqStateRevoked != 0 })
		c.want(nfsstat.ErrAdminRevoked, f.put(), write(held, 0, "y", proto.Unstable, nil))
		c.ok(newOp(proto.OpFreeStateID, held))

		var data string
		c.ok(f.put(), commit(&verifier), read(f.id, 0, 1<<20, &data))
		for off, v := range accepted {
			if off >= uint64(len(data)) || data[off] == 0 {
				if lost++; v == verifier {
					t.Fatalf("the write at %d is lost, but COMMIT has its verifier", off)
				}
			}
		}
	}
}

// The client still has another export, so its lease does not expire.
func TestUnlockAfterLosingAccess(t *testing.T) {
	s, ctx := start(t, options{}), t.Context()
	c, root := s.mount("a")
	other, _ := nfstest.NewDir(t, s.cluster, cfs.RootIno)
	narrowed := export.Config{Path: s.exports[0].Path, Clients: []netip.Prefix{netip.MustParsePrefix("127.0.0.2/32")}}
	for refusal, exports := range map[nfsstat.Status][]export.Config{nfsstat.ErrStale: nil, nfsstat.ErrAccess: {narrowed}} {
		must(t, s.registry.Set(ctx, s.exports))
		f := c.create(root, refusal.String())
		ino := c.ino(f.handle)
		var held proto.StateID
		c.ok(f.put(), f.lock(proto.LockWrite, false, 0, 2, &held))
		must(t, s.registry.Set(ctx, append(exports, export.Config{Path: other})))

		c.want(refusal, f.put(), write(held, 0, "x", proto.Unstable, nil))
		c.ok(f.put(), unlock(&held, 0, 1))
		must(t, s.cluster.SetLock(ctx, ino, cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: 1}, false))
		c.want(nfsstat.ErrNoFileHandle, f.put(), f.close(), getAttr(proto.AttrSize))
		must(t, s.cluster.SetLock(ctx, ino, wholeFile, false))
	}
}
