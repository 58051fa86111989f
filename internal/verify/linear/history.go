package linear

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
)

// History is a list of requests with their responses.
type History []porcupine.Operation

// Verdict is the result of a check. It names a part by its key, "WORLD/PART".
type Verdict struct {
	Illegal  []string       // the parts that are not linearizable
	TimedOut []string       // the parts whose check did not finish
	Judged   map[string]int // the completed requests of the finished checks, by kind of part
}

// Parts splits the history by key.
func (h History) Parts() map[string]History {
	parts := map[string]History{}
	for _, op := range h {
		in := op.Input.(Input)
		key := fmt.Sprintf("%d/%s", in.World, in.Part)
		parts[key] = append(parts[key], op)
	}
	return parts
}

// kind returns the kind of a part.
func (h History) kind() string { return h[0].Input.(Input).Part }

// Completed returns the number of requests whose outcome is known.
func (h History) Completed() (n int) {
	for _, op := range h {
		if op.Output.(Output).Outcome != unknown {
			n++
		}
	}
	return n
}

// Check checks each part for at most timeout.
func (h History) Check(timeout time.Duration) Verdict {
	v := Verdict{Judged: map[string]int{}}
	parts := h.Parts()
	for _, key := range slices.Sorted(maps.Keys(parts)) {
		part := parts[key]
		switch porcupine.CheckOperationsTimeout(yielding(modelOf(part.kind())), part, timeout) {
		case porcupine.Unknown:
			v.TimedOut = append(v.TimedOut, key)
			continue
		case porcupine.Illegal:
			v.Illegal = append(v.Illegal, key)
		}
		v.Judged[part.kind()] += part.Completed()
	}
	return v
}

// Err returns an error if a part is not linearizable, or if no request of some kind was judged.
func (v Verdict) Err() error {
	var errs []error
	for _, key := range v.Illegal {
		errs = append(errs, fmt.Errorf("history %s is not linearizable", key))
	}
	for _, kind := range partKinds {
		if v.Judged[kind] == 0 {
			errs = append(errs, fmt.Errorf("no %s history was judged", kind))
		}
	}
	return errors.Join(errs...)
}

// Text returns a line for each request: its key, client, call time, return time and description.
func (h History) Text() []byte {
	var text []byte
	for _, op := range h {
		in := op.Input.(Input)
		text = fmt.Appendf(text, "%d/%s %d %d %d %s\n", in.World, in.Part, op.ClientId, op.Call, op.Return, describe(in, op.Output))
	}
	return text
}

// HTML returns Porcupine's visualization of one part.
func (h History) HTML(timeout time.Duration) ([]byte, error) {
	model := modelOf(h.kind())
	_, info := porcupine.CheckOperationsVerbose(model, h, timeout)
	var page bytes.Buffer
	err := porcupine.Visualize(model, info, &page)
	return page.Bytes(), err
}

// yielding lets the checker's timeout fire under the simulator's runtime, which never preempts.
func yielding(m porcupine.Model) porcupine.Model {
	step, steps := m.Step, new(atomic.Uint32)
	m.Step = func(state, input, output any) (bool, any) {
		if steps.Add(1)%1024 == 0 {
			runtime.Gosched()
		}
		return step(state, input, output)
	}
	return m
}
