package client

import (
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestChargeChangesNoOtherBudget(t *testing.T) {
	var q budgets
	before := map[account]budget{}
	for id := range cfs.VolumeID(100) {
		v := account{volume: id}
		q.fill(v, cfs.Room{Bytes: 1000, Inodes: 1000}, cfs.Room{}, 1)
		before[v] = *q.of[v]
	}
	q.spend(account{}, cfs.Room{Bytes: 1})
	changed := 0
	for v, b := range before {
		if *q.of[v] != b {
			changed++
		}
	}
	if changed > 1 {
		t.Errorf("one charge changed %d budgets", changed)
	}
}

// The model subtracts each charge from every budget.
func TestBudgetsAgreeWithModel(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) { // No budget expires.
		rng := rand.New(rand.NewPCG(1, 2))
		amount := func(limit, rare uint64) uint64 {
			if rng.IntN(4) == 0 {
				return rare
			}
			return rng.Uint64N(limit)
		}
		var q budgets
		model := map[account]cfs.Room{}
		charge := func(v account, used cfs.Room) {
			if model[v] != (cfs.Room{Bytes: cfs.NoLimit, Inodes: cfs.NoLimit}) {
				for o, left := range model {
					model[o] = subtract(left, used)
				}
			}
		}
		for step := range 10000 {
			v := account{volume: cfs.VolumeID(rng.IntN(5))}
			need := cfs.Room{Bytes: rng.Uint64N(100), Inodes: rng.Uint64N(100)}
			switch left, filled := model[v]; rng.IntN(3) {
			case 0:
				model[v] = cfs.Room{Bytes: amount(1000, cfs.NoLimit), Inodes: amount(1000, cfs.NoLimit)}
				q.fill(v, model[v], need, 1)
				charge(v, need)
			case 1:
				fits := filled && left.Bytes >= need.Bytes && left.Inodes >= need.Inodes
				if got := q.take(v, need, 1) == nil; got != fits {
					t.Fatalf("step %d: take of %v from %v succeeded: %v", step, need, left, got)
				}
				if fits {
					charge(v, need)
				}
			default:
				used := cfs.Room{Bytes: amount(100, 1<<63), Inodes: amount(100, 1<<63)} // The total overflows.
				q.spend(v, used)
				charge(v, used)
			}
			for o, want := range model {
				if got := q.leftLocked(q.of[o]); got != want {
					t.Fatalf("step %d: %v is left for %v, want %v", step, got, o, want)
				}
			}
		}
	})
}
