package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// From cfs.LevelDirectories on, each directory entry has a second row, ordered by cfs.Cookie.
// Commands maintain that index in every directory. OpReap adds the rows of older entries, in key
// order, and Unindexed records how far it has come.
const (
	// indexBatch is the number of older entries that one OpReap indexes.
	indexBatch = 1024
)

// setEntry makes a name resolve to n.
func (t *tx) setEntry(dir cfs.Ino, name string, n *schema.Inode) {
	d := schema.Dirent{Ino: n.Ino, Mode: n.Mode & cfs.ModeType}
	if t.features().snapshot != 0 {
		d.Added = t.index
	}
	t.writeEntry(dir, name, t.encode().Dirent(d))
}

// deleteEntry removes a name from a directory.
func (t *tx) deleteEntry(dir cfs.Ino, name string) { t.writeEntry(dir, name, nil) }

func (t *tx) writeEntry(dir cfs.Ino, name string, val []byte) {
	if t.features().snapshot != 0 {
		t.preserveEntry(dir, name)
	}
	t.set(schema.DirentKey(dir, name), val)
	if t.level() >= cfs.LevelDirectories {
		t.set(schema.IndexKey(dir, name), val)
	}
}

// markFirstEntry starts a migration of all entries, by storing the first key in a mark.
func (t *tx) markFirstEntry(mark string) {
	if first, _ := t.take([]byte{schema.PrefixDirent}, []byte{schema.PrefixDirent + 1}, 1); len(first) > 0 {
		t.set(schema.CounterKey(mark), first[0])
	}
}

// indexEntries indexes the next batch of older entries.
func (t *tx) indexEntries() {
	from, ok := t.get(schema.CounterKey(schema.Unindexed))
	if !ok {
		return
	}
	var rows []row
	var next []byte
	t.scan(bytes.Clone(from), []byte{schema.PrefixDirent + 1}, func(k, v []byte) bool {
		switch {
		case len(rows) == indexBatch:
			next = bytes.Clone(k)
		case len(k) <= 9:
			t.corrupt(k)
		default:
			rows = append(rows, row{schema.IndexKey(schema.InoAt(k, 1), string(k[9:])), bytes.Clone(v)})
		}
		return next == nil && t.err == nil
	})
	for _, r := range rows {
		t.set(r.key, r.val)
	}
	t.set(schema.CounterKey(schema.Unindexed), next)
}

// indexed reports whether every entry of a directory has its index row.
func (t *tx) indexed(dir cfs.Ino) bool {
	if t.level() < cfs.LevelDirectories {
		return false
	}
	from, ok := t.get(schema.CounterKey(schema.Unindexed))
	return !ok || bytes.Compare(schema.Key(schema.PrefixDirent, uint64(dir)+1), from) <= 0
}
