package linear

import (
	"math"
	"testing"

	"github.com/anishathalye/porcupine"
)

// TestModels checks the models with short histories.
func TestModels(t *testing.T) {
	op := func(call, end int64, in Input, out Output) porcupine.Operation {
		return porcupine.Operation{Input: in, Output: out, Call: call, Return: end}
	}
	create := Input{Act: Create, Name: 1, Value: 7}
	look := Input{Act: Lookup, Name: 1}
	set, get := Input{Act: Set, Value: 5}, Input{Act: Get}
	one, two := Input{Act: Lock, Value: 1}, Input{Act: Lock, Value: 2}
	timedOut := op(2, math.MaxInt64, one, Output{Outcome: unknown})
	undo := op(2, math.MaxInt64, Input{Act: Undo, Value: 1}, Output{Outcome: unknown})
	busyAfterUnlock := func(silent uint64) []porcupine.Operation {
		return []porcupine.Operation{
			op(0, 1, one, Output{}), op(2, 3, Input{Act: Unlock, Value: 1}, Output{}), op(4, 5, two, Output{Outcome: busy, Silent: silent}),
		}
	}
	for _, c := range []struct {
		what  string
		model porcupine.Model
		ops   []porcupine.Operation
		legal bool
	}{
		{"found after it was made", directory(), []porcupine.Operation{op(0, 1, create, Output{}), op(2, 3, look, Output{Value: 7})}, true},
		{"not found after it was made", directory(), []porcupine.Operation{op(0, 1, create, Output{}), op(2, 3, look, Output{Outcome: missing})}, false},
		{"not found while it is made", directory(), []porcupine.Operation{op(0, 5, create, Output{}), op(2, 3, look, Output{Outcome: missing})}, true},
		{"made later than anybody was told", directory(), []porcupine.Operation{
			op(0, math.MaxInt64, create, Output{Outcome: unknown}), op(2, 3, look, Output{Outcome: missing}), op(4, 5, look, Output{Value: 7})}, true},
		{"there, and gone again", directory(), []porcupine.Operation{
			op(0, math.MaxInt64, create, Output{Outcome: unknown}), op(2, 3, look, Output{Value: 7}), op(4, 5, look, Output{Outcome: missing})}, false},
		{"carried out twice", directory(), []porcupine.Operation{op(0, 1, create, Output{Outcome: exists}), op(2, 3, look, Output{Value: 7})}, false},
		{"listed", directory(), []porcupine.Operation{op(0, 1, create, Output{}), op(2, 3, Input{Act: ReadDir}, Output{Listing: [names]uint64{1: 7}})}, true},
		{"linked to nothing", directory(), []porcupine.Operation{op(0, 1, Input{Act: Link, Value: 3, To: 2}, Output{})}, false},
		{"an old value", register(), []porcupine.Operation{op(0, 1, set, Output{}), op(2, 3, get, Output{})}, false},
		{"the value", register(), []porcupine.Operation{op(0, 1, set, Output{}), op(2, 3, get, Output{Value: 5})}, true},
		{"two owners", lock(), []porcupine.Operation{op(0, 1, one, Output{}), op(2, 3, two, Output{})}, false},
		{"busy", lock(), []porcupine.Operation{op(0, 1, one, Output{}), op(2, 3, two, Output{Outcome: busy})}, true},
		{"held after a timeout, then undone", lock(), []porcupine.Operation{timedOut, undo, op(3, 4, two, Output{Outcome: busy}), op(5, 6, two, Output{})}, true},
		{"undone, but granted before", lock(), []porcupine.Operation{op(0, 1, one, Output{}), timedOut, undo, op(5, 6, two, Output{})}, false},
		{"undone, but granted since", lock(), []porcupine.Operation{timedOut, undo, op(3, 4, one, Output{}), op(5, 6, two, Output{})}, false},
		{"busy after an unlock", lock(), busyAfterUnlock(0), false},
		{"busy while the last owner is silent", lock(), busyAfterUnlock(1 << 1), true},
		{"busy while another client is silent", lock(), busyAfterUnlock(1 << 3), false},
		{"busy when it is free", lock(), []porcupine.Operation{op(2, 3, two, Output{Outcome: busy})}, false},
	} {
		if got := porcupine.CheckOperations(c.model, c.ops); got != c.legal {
			t.Errorf("%s: %v, want %v", c.what, got, c.legal)
		}
	}
}
