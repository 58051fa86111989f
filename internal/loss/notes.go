package loss

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// MaxNotes bounds the lost paths that a ledger lists. The client's log has all.
const MaxNotes = 1024

// Note describes a lost change for a listing. No rule depends on it. Later releases decode it from
// JSON, so its field names are fixed.
type Note struct {
	// Ino is 0 for a change of a directory entry.
	Ino cfs.Ino `json:",omitzero"`
	// Path is in the cluster. Like Copy, it need not be UTF-8.
	Path Path
	// Copy is the recovery file on this machine, if there is one.
	Copy    Path `json:",omitzero"`
	Writers []Writer
	// OnlyIfMapped is set if the file has lost nothing, unless a program had mapped it.
	OnlyIfMapped bool `json:",omitzero"`
}

// Path is a string that survives JSON even if it is not UTF-8.
type Path string

// MarshalJSON implements json.Marshaler.
func (p Path) MarshalJSON() ([]byte, error) { return json.Marshal([]byte(p)) }

// UnmarshalJSON implements json.Unmarshaler.
func (p *Path) UnmarshalJSON(text []byte) error {
	var b []byte
	err := json.Unmarshal(text, &b)
	*p = Path(b)
	return err
}

// notes has the newest notes, oldest first. The ledger's mutex guards it.
type notes struct {
	all []Note
	// overflowed is set from when a note was dropped for lack of room until none is left.
	overflowed bool
}

func (ns *notes) add(n Note) {
	if at := slices.IndexFunc(ns.all, func(old Note) bool { return old.Ino == n.Ino && old.Path == n.Path }); at >= 0 {
		old := ns.all[at]
		n.Copy, n.OnlyIfMapped = cmp.Or(n.Copy, old.Copy), n.OnlyIfMapped && old.OnlyIfMapped
		n.Writers = append(slices.DeleteFunc(slices.Clone(old.Writers), func(w Writer) bool { return slices.Contains(n.Writers, w) }), n.Writers...)
		ns.all = slices.Delete(ns.all, at, at+1)
	}
	if len(ns.all) == MaxNotes {
		ns.all, ns.overflowed = slices.Delete(ns.all, 0, 1), true
	}
	ns.all = append(ns.all, n)
}

func (ns *notes) drop(matches func(*Note) bool) {
	ns.all = slices.DeleteFunc(ns.all, func(n Note) bool { return matches(&n) })
	ns.overflowed = ns.overflowed && len(ns.all) > 0
}

// AddNote lists a lost change. If the note has no writers, it gets those of its inode's loss.
func (l *Ledger) AddNote(n Note) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(n.Writers) == 0 {
		// Paths are looked up in the background, and the loss may have been cleared meanwhile.
		isSettled := l.table.get(fileKey(n.Ino)) == nil && len(l.table.of(ScopeLostBy, uint64(n.Ino))) == 0
		if isSettled {
			return
		}
		n.Writers = l.writersLocked(n.Ino)
	}
	l.notes.add(n)
}

// Notes returns the notes, oldest first, and reports whether older ones were dropped.
func (l *Ledger) Notes() (all []Note, overflowed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.notes.all), l.notes.overflowed
}
