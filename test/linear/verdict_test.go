package linear

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// partKinds lists the values of input.Part.
var partKinds = []string{"dir", "mtime", "bytes", "lock"}

// verdict is the result of checking a history. Each part of the history is checked on its own.
type verdict struct {
	illegal  []string       // keys of the parts that are not linearizable
	judged   map[string]int // by kind of part: completed operations in parts that got a result
	timedOut int            // parts that got no result
}

// check checks each part of a history for at most timeout.
func check(history []porcupine.Operation, timeout time.Duration) verdict {
	v := verdict{judged: map[string]int{}}
	all := parts(history)
	for _, key := range inOrder(all) {
		switch porcupine.CheckOperationsTimeout(modelOf(partOf(key)), all[key], timeout) {
		case porcupine.Unknown:
			v.timedOut++
			continue
		case porcupine.Illegal:
			v.illegal = append(v.illegal, key)
		}
		for _, op := range all[key] {
			if op.Output.(output).Outcome != unknown {
				v.judged[partOf(key)]++
			}
		}
	}
	return v
}

// err returns an error if a part is not linearizable, or if no operation of some kind was judged.
func (v verdict) err() error {
	var errs []error
	for _, key := range v.illegal {
		errs = append(errs, fmt.Errorf("history %s is not linearizable", key))
	}
	for _, kind := range partKinds {
		if v.judged[kind] == 0 {
			errs = append(errs, fmt.Errorf("no %s history was judged", kind))
		}
	}
	return errors.Join(errs...)
}

func TestVerdictNeedsJudgedHistories(t *testing.T) {
	others := []porcupine.Operation{
		{Input: input{Part: "dir", Act: actReadDir}, Output: output{}},
		{Input: input{Part: "bytes", Act: actGet}, Output: output{}},
		{Input: input{Part: "lock", Act: actUnlock}, Output: output{}},
	}
	get := func(value uint64) porcupine.Operation {
		return porcupine.Operation{Input: input{Part: "mtime", Act: actGet}, Output: output{Value: value}}
	}
	// To reject a value that none of these writes stored, the checker must try all their subsets.
	var pending []porcupine.Operation
	for value := range uint64(64) {
		in := input{Part: "mtime", Act: actSet, Value: value}
		pending = append(pending, porcupine.Operation{Input: in, Output: output{Outcome: unknown}, Return: math.MaxInt64})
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
		if err := check(slices.Concat(others, c.mtime), searchTime).err(); fmt.Sprint(err) != c.want {
			t.Errorf("%s: got %v, want %s", c.name, err, c.want)
		}
	}
	if v := check(append(pending, get(100)), time.Millisecond); v.timedOut != 1 || len(v.judged) != 0 {
		t.Errorf("timeout: got %+v, want one timeout and nothing judged", v)
	}
}
