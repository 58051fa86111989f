package fsm

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func serviceOp(step cfs.ServiceStep, name, record string) cfs.Op {
	return cfs.Op{Kind: cfs.OpService, Flags: uint32(step), Name: name, NewName: record}
}

func TestServiceHasOneHolder(t *testing.T) {
	h := newHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment})
	old, standby, stranger := h.open("old"), h.open("standby"), h.open("stranger")
	ino, take := h.create(old, "f"), serviceOp(cfs.ServiceTake, "a", "")
	lock := posixLock(ino, 7, cfs.LockWrite, 0, 9)
	h.do(old, take)
	h.do(old, lock, serviceOp(cfs.ServiceAdd, "a", "client"))
	h.wantKind(cfs.Invalid, old, serviceOp(cfs.ServiceTake, "b", ""))
	h.wantKind(cfs.Invalid, old, serviceOp(cfs.ServiceAdd, "a", "with/slash"))
	h.wantKind(cfs.Invalid, standby, serviceOp(cfs.ServiceTake, "Upper", ""))
	h.wantKind(cfs.NoLease, standby, serviceOp(cfs.ServiceRemove, "a", "client"))

	if retired := h.do(standby, take).Results[0].Session; retired != old {
		t.Errorf("the takeover retired session %d, want %d", retired, old)
	}
	h.wantKind(cfs.NoSession, old, take)
	h.do(stranger, serviceOp(cfs.ServiceTake, "b", ""))
	lock.Exclusive = true
	h.wantKind(cfs.NoLease, stranger, lock)
	h.do(standby, lock)
	if records := h.read(&cfs.Query{Kind: cfs.QueryService, Name: "a"}).Names; fmt.Sprint(records) != "[client]" {
		t.Errorf("the records are %q", records)
	}
	h.wantConsistent()
}

func TestLockOfWholeFileAgainstFlock(t *testing.T) {
	const read, write = cfs.LockRead, cfs.LockWrite
	for _, c := range []struct {
		name       string
		both       bool
		end        uint64
		posix, bsd cfs.LockType
		want       cfs.Kind
	}{
		{"an NFS client's lock", true, cfs.MaxLockEnd, read, write, cfs.Locked},
		{"up to the largest offset", true, 1<<63 - 1, write, read, cfs.Locked},
		{"two readers", true, cfs.MaxLockEnd, read, read, cfs.KindOK},
		{"a range", true, 99, write, write, cfs.KindOK},
		{"a mount's lock", false, cfs.MaxLockEnd, write, write, cfs.KindOK},
	} {
		for first := range 2 {
			t.Run(fmt.Sprint(c.name, ", order ", first), func(t *testing.T) {
				h := newHarness(t)
				h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment})
				a, b := h.open("a"), h.open("b")
				ino := h.create(a, "f")
				ops := [2]cfs.Op{posixLock(ino, 1, c.posix, 0, c.end), posixLock(ino, 2, c.bsd, 0, 0)}
				ops[0].Lock.Flock, ops[1].Lock.Kind = c.both, cfs.LockFlock
				h.do(a, ops[first])
				h.wantKind(c.want, b, ops[1-first])
				ops[first].Lock.Type = cfs.LockNone
				h.do(a, ops[first])
				h.do(b, ops[1-first])
				h.wantConsistent()
			})
		}
	}
}
