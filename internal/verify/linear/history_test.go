package linear

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

func TestVerdictNeedsJudgedHistories(t *testing.T) {
	others := []porcupine.Operation{
		{Input: Input{Part: "dir", Act: ReadDir}, Output: Output{}},
		{Input: Input{Part: "bytes", Act: Get}, Output: Output{}},
		{Input: Input{Part: "lock", Act: Unlock}, Output: Output{}},
	}
	get := func(value uint64) porcupine.Operation {
		return porcupine.Operation{Input: Input{Part: "mtime", Act: Get}, Output: Output{Value: value}}
	}
	// To reject a value that none of these writes stored, the checker must try all their subsets.
	var pending []porcupine.Operation
	for value := range uint64(64) {
		in := Input{Part: "mtime", Act: Set, Value: value}
		pending = append(pending, porcupine.Operation{Input: in, Output: Output{Outcome: unknown}, Return: math.MaxInt64})
	}
	const unjudged = "no mtime history was judged"
	for _, c := range []struct {
		name  string
		mtime []porcupine.Operation
		want  string
	}{
		{"legal", []porcupine.Operation{get(0)}, "<nil>"},
		{"illegal", []porcupine.Operation{get(1)}, "history 0/mtime is not linearizable"},
		{"empty", nil, unjudged},
		{"no outcome known", pending[:1], unjudged},
	} {
		if err := History(slices.Concat(others, c.mtime)).Check(time.Minute).Err(); fmt.Sprint(err) != c.want {
			t.Errorf("%s: got %v, want %s", c.name, err, c.want)
		}
	}
	if v := History(append(pending, get(100))).Check(time.Millisecond); len(v.TimedOut) != 1 || len(v.Judged) != 0 {
		t.Errorf("timeout: got %+v, want one timeout and nothing judged", v)
	}
}
