package state

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/testkit"
)

type noBackChannel struct{}

func (noBackChannel) Up() bool       { return false }
func (noBackChannel) Expected() bool { return false }

const ino = 7

// fixture is a table with one client, which has a file open.
type fixture struct {
	*Table
	t       *testing.T
	now     time.Time
	cluster cfs.SessionID
	session *Session
	client  *Client
	open    proto.StateID
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, cluster: 1}
	f.Table = New(Config{
		Now: func() time.Time { return f.now }, ClusterSession: func() cfs.SessionID { return f.cluster }, Lease: time.Minute,
	})
	f.connect()
	return f
}

func (f *fixture) newSession(name string) (*Session, nfsstat.Status) {
	e, st := f.ExchangeID([]byte(name), 1, Principal{}, false)
	if st != nfsstat.OK {
		return nil, st
	}
	channel := proto.Channel{RequestBytes: 4096, ReplyBytes: 4096, Ops: 8, Slots: 1000}
	created, st := f.CreateSession(e.ClientID, e.CreateSeq, Principal{}, Created{Fore: channel, Back: channel}, noBackChannel{})
	return f.Session(created.ID), st
}

func (f *fixture) connect() {
	f.session, _ = f.newSession("client")
	f.client = f.session.Client
	f.want(f.ReclaimComplete(f.client), nfsstat.OK)
	f.open, _ = f.Open(f.client, OpenRequest{Ino: ino, Access: proto.ShareBoth})
}

func (f *fixture) want(got, want nfsstat.Status) {
	f.t.Helper()
	if got != want {
		f.t.Fatalf("status = %v, want %v", got, want)
	}
}

func (f *fixture) beginLock() (*Lock, nfsstat.Status) {
	return f.BeginLock(f.client, LockRequest{Ino: ino, ID: f.open, NewOwner: true, Type: cfs.LockWrite})
}

func (f *fixture) flags(seq uint32) uint32 {
	a, st := f.Begin(Request{Session: f.session.ID, Seq: seq})
	f.want(st, nfsstat.OK)
	f.End(f.session, 0, nil)
	return a.Flags
}

func status[T any](_ T, st nfsstat.Status) nfsstat.Status { return st }

func TestLostClusterSessionRevokesLocks(t *testing.T) {
	f := newFixture(t)
	l, _ := f.beginLock()
	id, _ := f.EndLock(l, cfs.Lock{Type: cfs.LockWrite}, nil)
	if f.cluster++; f.flags(1) != proto.SeqStateRevoked {
		t.Fatal("the client is not told")
	}
	f.want(status(f.CheckIO(f.client, ino, id, proto.ShareWrite)), nfsstat.ErrAdminRevoked)
	f.want(f.Test(f.client, f.open), nfsstat.OK)
	if f.want(f.Free(f.client, id), nfsstat.OK); f.flags(2) != 0 {
		t.Fatal("the flag stays after FREE_STATEID")
	}
	f.Released(f.TakeDeadLocks()[0], true)

	// A lock that is granted while the session changes may belong to either.
	l, _ = f.beginLock()
	f.cluster++
	f.want(status(f.EndLock(l, cfs.Lock{Type: cfs.LockWrite}, nil)), nfsstat.ErrDelay)
	if len(f.TakeDeadLocks()) != 1 || f.flags(3) != 0 {
		t.Fatal("the lock is not released silently")
	}
}

func TestBrokenLockRevokesOnlyItsOwner(t *testing.T) {
	f := newFixture(t)
	l, _ := f.beginLock()
	id, _ := f.EndLock(l, cfs.Lock{Type: cfs.LockWrite}, nil)
	f.RevokeOwner(ino, l.Owner+1)
	f.want(status(f.CheckIO(f.client, ino, id, proto.ShareWrite)), nfsstat.OK)
	f.RevokeOwner(ino, l.Owner)
	f.want(status(f.CheckIO(f.client, ino, id, proto.ShareWrite)), nfsstat.ErrAdminRevoked)
	f.want(f.Free(f.client, id), nfsstat.OK)
	f.Released(f.TakeDeadLocks()[0], true)

	// A lock that is broken just after its grant is not handed out.
	l, _ = f.beginLock()
	f.RevokeOwner(ino, l.Owner)
	f.want(status(f.EndLock(l, cfs.Lock{Type: cfs.LockWrite}, nil)), nfsstat.ErrDelay)
}

func TestLockInFlightAtExpiryIsReleasedBeforeReuse(t *testing.T) {
	f := newFixture(t)
	l, _ := f.beginLock()
	f.now = f.now.Add(time.Hour)
	if len(f.Expire()) != 1 || len(f.TakeDeadLocks()) != 0 {
		t.Fatal("want an expired client whose lock is still busy")
	}
	f.want(status(f.EndLock(l, cfs.Lock{Type: cfs.LockWrite}, nil)), nfsstat.ErrBadStateID)
	f.connect()
	for _, released := range []bool{false, true} {
		f.want(status(f.beginLock()), nfsstat.ErrDelay)
		f.Released(f.TakeDeadLocks()[0], released)
	}
	f.want(status(f.beginLock()), nfsstat.OK)
}

func TestRequestInProgressHoldsSlotAndLease(t *testing.T) {
	f := newFixture(t)
	r := Request{Session: f.session.ID, Seq: 1}
	f.want(status(f.Begin(r)), nfsstat.OK)
	f.now = f.now.Add(time.Hour)
	f.Expire()
	f.want(status(f.Begin(r)), nfsstat.ErrDelay)
	f.End(f.session, 0, []byte("reply"))
	if a, _ := f.Begin(r); !a.Retry || string(a.Reply) != "reply" {
		t.Errorf("retry = %+v", a)
	}
	r.Seq = 3
	f.want(status(f.Begin(r)), nfsstat.ErrSeqMisordered)
}

func TestLimits(t *testing.T) {
	testkit.Slow(t)
	f := newFixture(t)
	for i := range MaxClients + 10 { // Clients that never create a session displace each other.
		f.want(status(f.ExchangeID(fmt.Append(nil, "idle", i), 1, Principal{}, false)), nfsstat.OK)
	}
	for i := range MaxClients - 1 {
		f.newSession(fmt.Sprint(i))
	}
	for i := range cfs.Ino(MaxClientStates - 1) {
		f.want(status(f.Open(f.client, OpenRequest{Ino: 100 + i, Access: proto.ShareRead})), nfsstat.OK)
	}
	f.want(status(f.beginLock()), nfsstat.ErrNoSpc)
	if s := f.Stats(); s.Sessions != MaxClients || len(f.clients) > MaxClients || f.slots > MaxSlots {
		t.Errorf("%+v with %d slots", s, f.slots)
	}
	f.now = f.now.Add(time.Hour)
	if f.Expire(); f.Stats() != (Stats{}) || f.slots+f.states+len(f.files)+len(f.clients) != 0 {
		t.Errorf("%+v after all leases have expired", f.Stats())
	}
}

func TestRangesMatchBitmap(t *testing.T) {
	var rs ranges
	var want uint64
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		start := random.Uint64N(56)
		l := cfs.Lock{Type: cfs.LockType(random.IntN(2)), Start: start, End: start + random.Uint64N(8)}
		bitsOf := func(l cfs.Lock) uint64 { return 2<<l.End - 1<<l.Start }
		if want &^= bitsOf(l); l.Type != cfs.LockNone {
			want |= bitsOf(l)
		}
		rs = rs.with(l)
		var got uint64
		for _, r := range rs {
			if b := bitsOf(r); got&(b|b<<1|b>>1) != 0 {
				t.Fatalf("%v has ranges that touch", rs)
			}
			got |= bitsOf(r)
		}
		if got != want {
			t.Fatalf("got %064b, want %064b", got, want)
		}
	}
}
