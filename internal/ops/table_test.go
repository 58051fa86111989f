package ops

import (
	"reflect"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

func TestEveryKindHasAFullRow(t *testing.T) {
	for k := range allKinds {
		r := reflect.ValueOf(*rowOf(k))
		for i := range r.NumField() {
			if column := r.Type().Field(i).Name; r.Field(i).IsZero() && column != "laterVariants" {
				t.Errorf("the row of operation %d (%v) lacks %s", k, k, column)
			}
		}
	}
}

func TestInvalidKindIsNotProposable(t *testing.T) {
	for _, k := range []cfs.OpKind{0, cfs.OpKind(len(table)), 255} {
		if k.Valid() || MayPropose(cfs.RoleStorage, k) || Names(&cfs.Op{Kind: k, Name: "a"}) != KeepsNames {
			t.Errorf("kind %d has a row", k)
		}
	}
}

func TestLookupsDoNotAllocate(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	c, op := new(cfs.Command), new(cfs.Op)
	allocs := testing.AllocsPerRun(10, func() {
		for op.Kind = range allKinds {
			onStack := *op // Callers pass the address of a copy, which must not escape.
			_, _, _, _ = OnReadOnlySite(&onStack), OnReadOnlyGrant(&onStack), OnFullDisk(&onStack), OnFencedUser(&onStack)
			_, _, _ = HasLeaderFields(&onStack), MustBeAlone(&onStack), Names(&onStack)
			_, _, _, _ = KeepsContent(&onStack), EndsOrphan(&onStack), ReplacesBlindly(c, &onStack), LevelFor(op, cfs.LevelBase)
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}
