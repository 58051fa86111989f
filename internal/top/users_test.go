package top

import (
	"testing"

	"github.com/claudefs/claudefs/internal/invariants"
)

func TestUsersAreBounded(t *testing.T) {
	var u Users
	drain := func() map[uint32][3]uint64 {
		counts := map[uint32][3]uint64{}
		u.Drain(func(uid uint32, ops, read, written uint64) { counts[uid] = [3]uint64{ops, read, written} })
		return counts
	}
	for uid := range uint32(MaxUsers + 10) {
		u.Op(uid)
		u.Read(uid, 2)
		u.Wrote(uid, 3)
	}
	if got := drain(); len(got) != MaxUsers+1 || got[7] != [3]uint64{1, 2, 3} || got[OtherUsers] != [3]uint64{10, 20, 30} {
		t.Errorf("a full table: %v", got)
	}
	if got := drain(); len(got) != 0 {
		t.Errorf("an idle table: %v", got)
	}
	if u.Op(9999); drain()[9999][0] != 1 {
		t.Error("idle users have not made room")
	}
}

func TestUnknownUsersCountAsOthers(t *testing.T) {
	var u Users
	u.Op(OtherUsers)
	if len(u.current()) != 0 || u.other.ops.Load() != 1 {
		t.Error("an unknown user is counted separately")
	}
}

func TestUsersAllocateNothing(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	var u Users
	if n := testing.AllocsPerRun(100, func() { u.Op(1000) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
