package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/config"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// MapEdits is a set of rows of the cluster map that commands have written. It lets a replica keep
// its map current without reading all rows again. The zero value is empty.
type MapEdits struct {
	keys []string // sorted
}

func (e *MapEdits) insert(key string) {
	if at, found := slices.BinarySearch(e.keys, key); !found {
		e.keys = slices.Insert(e.keys, at, key)
	}
}

// Note adds the rows that m's last command wrote.
func (e *MapEdits) Note(m *Machine) {
	if m.t.sess != 0 && !m.ChangedMap() {
		return
	}
	for key := range m.t.Written {
		if config.IsMapRow(key) {
			e.insert(string(key))
		}
	}
}

// Add adds the rows of another set.
func (e *MapEdits) Add(other MapEdits) {
	for _, key := range other.keys {
		e.insert(key)
	}
}

// UpdateMap is like ReadMap, given an older map and the edits since. It shares the other rows with
// old.
func UpdateMap(r Reader, old *cfs.Map, since MapEdits) (*cfs.Map, error) {
	t := inspect(r)
	return t.config().UpdateMap(old, since.keys), t.Err()
}

// MapOf returns the map of a state. That is known, unless the state has another version.
func MapOf(r Reader, known *cfs.Map) (*cfs.Map, error) {
	if t := inspect(r); t.Counter(schema.MapVersion) == known.Version {
		return known, t.Err()
	}
	return ReadMap(r)
}
