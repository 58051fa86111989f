package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// From cfs.LevelDirectories on, each directory entry has a second row, ordered by cfs.Cookie.
// Commands maintain that index in every directory. OpReap adds the rows of older entries, in key
// order, and schema.Unindexed records how far it has come.
const (
	// indexBatch is the number of older entries that one OpReap indexes.
	indexBatch = 1024
)

// claimantOf returns the claimant of the entry that an operation adds.
func (t *tx) claimantOf(op *cfs.Op) (c schema.Claimant) {
	if op.Claim && t.features().replay {
		c.Session = t.sess
	}
	if op.Claim && t.features().contained {
		c.User = op.Claimant
	}
	return c
}

// setEntry makes a free name resolve to n. The caller stores dir, as after the next two functions.
func (t *tx) setEntry(dir *schema.Inode, name string, n *schema.Inode, by schema.Claimant) {
	t.replaceEntry(dir, name, nil, n, by)
}

// replaceEntry makes a name resolve to n. old is what entry has returned for it, or nil.
func (t *tx) replaceEntry(dir *schema.Inode, name string, old, n *schema.Inode, by schema.Claimant) {
	d := schema.Dirent{Ino: n.Ino, Mode: n.Mode & cfs.ModeType, Claimant: by}
	if t.features().snapshot != 0 {
		d.Added = t.Index
	}
	if old == nil {
		t.absences.noteEntry(dir, name, entryAdded, schema.Claimant{})
	} else {
		t.absences.noteEntry(dir, name, entryReplaced, old.Claimant)
	}
	t.writeEntry(dir.Ino, name, t.Encode().Dirent(d))
}

// deleteEntry removes a name, which has the given claimant.
func (t *tx) deleteEntry(dir *schema.Inode, name string, change entryChange, claimant schema.Claimant) {
	t.absences.noteEntry(dir, name, change, claimant)
	t.writeEntry(dir.Ino, name, nil)
}

func (t *tx) writeEntry(dir cfs.Ino, name string, val []byte) {
	if t.features().snapshot != 0 {
		t.images.preserveEntry(dir, name)
	}
	t.set(schema.DirentKey(dir, name), val)
	if t.Level() >= cfs.LevelDirectories {
		t.set(schema.IndexKey(dir, name), val)
	}
}

// startMigration starts a migration of all entries, by storing the first key in a mark.
func (t *tx) startMigration(mark string) {
	if first, _ := t.FirstKeys([]byte{schema.PrefixDirent}, []byte{schema.PrefixDirent + 1}, 1); len(first) > 0 {
		t.set(schema.CounterKey(mark), first[0])
	}
}

// indexEntries indexes the next batch of older entries.
func (t *tx) indexEntries() {
	from, ok := t.Get(schema.CounterKey(schema.Unindexed))
	if !ok {
		return
	}
	type row struct{ key, val []byte }
	var rows []row
	var next []byte
	t.Scan(bytes.Clone(from), []byte{schema.PrefixDirent + 1}, func(k, v []byte) bool {
		switch {
		case len(rows) == indexBatch:
			next = bytes.Clone(k)
		case len(k) <= 9:
			t.Corrupt(k)
		default:
			rows = append(rows, row{schema.IndexKey(schema.InoAt(k, 1), string(k[9:])), bytes.Clone(v)})
		}
		return next == nil && t.Err() == nil
	})
	for _, r := range rows {
		t.set(r.key, r.val)
	}
	t.set(schema.CounterKey(schema.Unindexed), next)
}

// indexed reports whether every entry of a directory has its index row.
func (qr *querier) indexed(dir cfs.Ino) bool {
	if qr.Level() < cfs.LevelDirectories {
		return false
	}
	from, ok := qr.Get(schema.CounterKey(schema.Unindexed))
	return !ok || bytes.Compare(schema.Key(schema.PrefixDirent, uint64(dir)+1), from) <= 0
}
