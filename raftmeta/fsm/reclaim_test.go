package fsm

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestReclaimLock(t *testing.T) {
	const read, write, owner = cfs.LockRead, cfs.LockWrite, 7
	key := strings.Repeat("a", cfs.KeyDigits)
	for _, c := range []struct {
		name       string
		typ        cfs.LockType
		start, end uint64
		change     string // how the case differs from a prompt restart
		want       cfs.Kind
	}{
		{"a whole lock", write, 10, 19, "", cfs.KindOK},
		{"a part", write, 12, 13, "", cfs.KindOK},
		{"two locks, as the weaker", read, 10, 29, "", cfs.KindOK},
		{"up to the end", read, 40, cfs.MaxLockEnd, "", cfs.KindOK},
		{"a stronger lock", write, 10, 20, "", cfs.NoLease},
		{"across a gap", read, 20, 40, "", cfs.NoLease},
		{"a byte before", write, 9, 19, "", cfs.NoLease},
		{"an expired session", write, 10, 19, "expired", cfs.NoLease},
		{"another name", write, 10, 19, "name", cfs.NoLease},
		{"another key", write, 10, 19, "key", cfs.NoLease},
		{"another owner", write, 10, 19, "owner", cfs.NoLease},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHarness(t)
			h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelGateways})
			open := cfs.Op{Kind: cfs.OpOpenSession, Name: "gateway", Enrolled: cfs.Enrolled{Key: key}}
			old, other := h.do(0, open).Results[0].Session, h.open("mount")
			ino := h.create(old, "f")
			h.do(old, posixLock(ino, owner, write, 10, 19), posixLock(ino, owner, read, 20, 29), posixLock(ino, owner, read, 40, cfs.MaxLockEnd))
			expire := func() { h.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: old}) }
			reclaim := posixLock(ino, owner, c.typ, c.start, c.end)
			switch reclaim.Exclusive = true; c.change {
			case "expired":
				expire()
			case "name":
				open.Name += "2"
			case "key":
				open.Enrolled.Key = strings.Repeat("b", cfs.KeyDigits)
			case "owner":
				reclaim.Lock.Owner++
			}
			restarted := h.do(0, open).Results[0].Session
			for range 2 { // A reclaim may be repeated.
				if got := h.apply(&cfs.Command{Session: restarted, Ops: []cfs.Op{reclaim}}).Kind; got != c.want {
					t.Fatalf("reclaim: %v, want %v", got, c.want)
				}
			}
			h.wantConsistent()
			if c.want != cfs.KindOK {
				return
			}
			expire()
			probe := posixLock(ino, 1, write, 0, cfs.MaxLockEnd).Lock
			got := h.read(&cfs.Query{Kind: cfs.QueryLock, Ino: ino, Session: other, Lock: probe}).Lock
			if reclaim.Lock.Session = restarted; got != reclaim.Lock {
				t.Errorf("after the old session has ended, the lock is %+v, want %+v", got, reclaim.Lock)
			}
		})
	}
}
