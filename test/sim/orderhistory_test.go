package sim

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// orderHistory records what one mount did, to check that names never overtake closed data: if a
// create, link, rename or unlink is in a committed state, so is the data of each file that the
// mount had closed before that call began.
//
// A later call excuses missing data only as far as the state shows that call. A deleted file may be
// absent, but not present without its data, and its absence proves that the deletion has survived.
// Otherwise a program that rotates checkpoints could lose all of them.
type orderHistory struct {
	mu      sync.Mutex
	clock   int // counts the starts of name changes
	changes []*nameChange
	files   []*trackedFile
}

// nameChange is a call that changes a directory. Names are unique in the whole tree.
type nameChange struct {
	call, name string
	ino        cfs.Ino // what name refers to afterwards; 0 if the name is new, and for an unlink
	began      int
}

func (c *nameChange) String() string { return c.call + " " + c.name }

// trackedFile is a regular file, which one thread changes.
type trackedFile struct {
	entry     // its latest name
	ino       cfs.Ino
	size      int
	writes    []*trackedWrite
	removedBy *nameChange // an unlink, or a rename over it
}

// trackedWrite is a write that has begun. If data is nil, it is a truncation to size 0.
type trackedWrite struct {
	off    int
	data   []byte
	closed int // the clock when a FLUSH after it returned, or notClosed
}

const (
	notClosed = math.MaxInt
	// everything is a horizon by which each FLUSH has returned.
	everything = notClosed - 1
)

// committedState is the content of a tree.
type committedState struct {
	names map[string]cfs.Ino
	data  map[cfs.Ino][]byte // of the regular files
}

// begin records a change of names before its call.
func (h *orderHistory) begin(call, name string, ino cfs.Ino) *nameChange {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := &nameChange{call, name, ino, h.clock}
	h.clock++
	h.changes = append(h.changes, c)
	return c
}

func (h *orderHistory) track(e entry, ino cfs.Ino) *trackedFile {
	f := &trackedFile{entry: e, ino: ino}
	add(&h.mu, &h.files, f)
	return f
}

// beginWrite records a write or a truncation before its call.
func (f *trackedFile) beginWrite(off int, data []byte) {
	f.writes = append(f.writes, &trackedWrite{off, data, notClosed})
	if f.size = max(f.size, off+len(data)); data == nil {
		f.size = 0
	}
}

// flushed records that a close has succeeded.
func (h *orderHistory) flushed(f *trackedFile) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range f.writes {
		w.closed = min(w.closed, h.clock)
	}
}

// orderRules select a variant of the check.
type orderRules struct {
	commitOnClose   bool // closed data must be whole even if no later name has survived
	unlinksOvertake bool // an unlink proves nothing
}

// check returns the number of files that had to be whole, and an error if one is not. The mount
// must have stopped. Files that were closed before the first change count as durable.
func (h *orderHistory) check(state committedState, rules orderRules) (required int, _ error) {
	last := h.lastSurvivor(state, rules)
	for _, f := range h.files {
		closed := f.closedBy(last.began)
		if closed == 0 {
			continue
		}
		data, exists := state.data[f.ino]
		problem := ""
		if exists {
			required++
			problem = f.compare(data, closed)
		} else if f.removedBy == nil {
			problem = "is missing"
		}
		if problem != "" {
			return required, fmt.Errorf("%q has survived, but %s, which was closed earlier, %s%s", last, f.name, problem, f.laterRemoval())
		}
	}
	return required, nil
}

func (f *trackedFile) laterRemoval() string {
	if f.removedBy == nil {
		return ""
	}
	return fmt.Sprintf(" (the later %q has not survived)", f.removedBy)
}

// lastSurvivor returns the latest change that the state proves to be committed.
func (h *orderHistory) lastSurvivor(state committedState, rules orderRules) *nameChange {
	if rules.commitOnClose {
		return &nameChange{call: "close with", name: "--commit-on-close", began: everything}
	}
	last := &nameChange{call: "the", name: "preparation"}
	for _, c := range h.changes {
		if ino, exists := state.names[c.name]; exists && c.call != "unlink" && (c.ino == 0 || c.ino == ino) {
			last = c
		}
	}
	for advanced := true; advanced; {
		advanced = false
		for _, f := range h.files {
			_, exists := state.data[f.ino]
			c := f.removedBy
			if exists || c == nil || f.closedBy(last.began) == 0 || c.call == "unlink" && rules.unlinksOvertake {
				continue
			}
			if c.began > last.began {
				last, advanced = c, true
			}
		}
	}
	return last
}

// closedBy returns the number of writes that had been closed at a time of the clock.
func (f *trackedFile) closedBy(clock int) int {
	if i := slices.IndexFunc(f.writes, func(w *trackedWrite) bool { return w.closed > clock }); i >= 0 {
		return i
	}
	return len(f.writes)
}

// compare describes how got lacks the first writes, or returns "". Each byte may also come from a
// later write. After a later truncation, any content is accepted.
func (f *trackedFile) compare(got []byte, closed int) string {
	later := f.writes[closed:]
	if slices.ContainsFunc(later, func(w *trackedWrite) bool { return w.data == nil }) {
		return ""
	}
	var want []byte
	for _, w := range f.writes[:closed] {
		if w.data == nil {
			want = nil
		}
		want = append(want, make([]byte, max(0, w.off+len(w.data)-len(want)))...)
		copy(want[w.off:], w.data)
	}
	if len(got) < len(want) || len(later) == 0 && len(got) > len(want) {
		return fmt.Sprintf("has %d bytes instead of %d", len(got), len(want))
	}
	if bytes.HasPrefix(got, want) {
		return ""
	}
	for i := range want {
		wrote := func(w *trackedWrite) bool { return i >= w.off && i < w.off+len(w.data) && w.data[i-w.off] == got[i] }
		if got[i] != want[i] && !slices.ContainsFunc(later, wrote) {
			return fmt.Sprintf("has a wrong byte at offset %d of %d", i, len(want))
		}
	}
	return ""
}

// rotationHistory returns a history in which the checkpoints b and c replace a in turn. Then c gets
// a marker, an overwrite that is closed, and one that is not.
func rotationHistory() *orderHistory {
	h := &orderHistory{}
	var previous *trackedFile
	for _, name := range []string{"a", "b", "c"} {
		if previous != nil {
			h.begin("create", name, 0)
		}
		f := h.track(entry{name: name}, cfs.Ino(name[0]))
		f.beginWrite(0, []byte(name+name))
		if h.flushed(f); previous != nil {
			previous.removedBy = h.begin("unlink", previous.name, 0)
		}
		previous = f
	}
	h.begin("mkdir", "first", 0)
	previous.beginWrite(1, []byte("xx"))
	h.flushed(previous)
	previous.beginWrite(0, []byte("y"))
	h.begin("symlink", "second", 0)
	return h
}

func TestOrderCheckJudgesStates(t *testing.T) {
	for _, tc := range []struct {
		state string // NAME=DATA for a file
		rules orderRules
		want  string // a part of the error
	}{
		{state: "a=aa"},
		{state: "a=aa b="},
		{state: "b=bb c="},
		{state: "c=cc"},
		{state: "c=cx first"},
		{state: "c=cxx second"},
		{state: "c=yxx second"},
		{state: "a=a", want: "a, which was closed earlier, has 1 bytes instead of 2"},
		{state: "b=", want: `"unlink a" has survived, but b`},
		{state: "a=aa b=b c=", want: `"create c" has survived, but b`},
		{state: "", want: `"unlink b" has survived, but c, which was closed earlier, is missing`},
		{state: "c=", want: `"unlink b" has survived, but c`},
		{state: "c=cz first", want: "wrong byte at offset 1"},
		{state: "c=cc second", want: "2 bytes instead of 3"},
		{state: "b=", rules: orderRules{unlinksOvertake: true}},
		{state: "c= first", rules: orderRules{unlinksOvertake: true}, want: `"mkdir first" has survived`},
		{state: "c=cc", rules: orderRules{commitOnClose: true}, want: "2 bytes instead of 3"},
	} {
		state := committedState{map[string]cfs.Ino{}, map[cfs.Ino][]byte{}}
		for item := range strings.FieldsSeq(tc.state) {
			name, data, isFile := strings.Cut(item, "=")
			if state.names[name] = cfs.Ino(name[0]); isFile {
				state.data[cfs.Ino(name[0])] = []byte(data)
			}
		}
		_, err := rotationHistory().check(state, tc.rules)
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("state %q with %+v: got %v, want %q", tc.state, tc.rules, err, tc.want)
		}
	}
}
