package fsm

import (
	"bytes"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// The journal is the changes of the namespace as rows of the state, in the batch of the
// command that made them, while somebody needs them. What an operation has changed is not
// said by its carrier but seen from what it wrote: so an effect that an operation has
// besides, on an attribute or on an inode that ends with it, is never forgotten.

// trimAtOnce is the number of rows that a consumer's progress removes itself before it
// leaves the rest to OpReap.
const trimAtOnce = 64

// notes are the rows of inodes and attributes that the present operation has written, in
// order, each with what it was before.
type notes struct {
	n    uint32 // changes of the log entry so far
	rows []notedRow
	at   map[string]int // where in rows
}

type notedRow struct {
	key string
	old []byte // nil: there was none
}

// beginNotes has the command's operations noted, if the journal is read.
func (t *tx) beginNotes() {
	if t.mark(schema.JournalNeed) != 0 {
		t.notes = &notes{at: map[string]int{}}
	}
}

// note is called before a row is written.
func (t *tx) note(key []byte) {
	if t.notes == nil || key[0] != schema.PrefixInode && key[0] != schema.PrefixXattr {
		return
	}
	if _, known := t.notes.at[string(key)]; known {
		return
	}
	row := notedRow{key: string(key)}
	if old, ok := t.get(key); ok {
		row.old = bytes.Clone(old)
	}
	t.notes.at[row.key] = len(t.notes.rows)
	t.notes.rows = append(t.notes.rows, row)
}

// before is what an inode was before the operation; ok is false where it was not, or was
// not changed.
func (t *tx) before(i cfs.Ino) (*schema.Inode, bool) {
	at, ok := t.notes.at[string(schema.InodeKey(i))]
	if !ok || t.notes.rows[at].old == nil {
		return nil, false
	}
	n, ok := schema.DecodeInode(t.notes.rows[at].old)
	if !ok {
		t.corrupt(schema.InodeKey(i))
	}
	return n, ok
}

// journal records what an operation that has succeeded did.
func (t *tx) journal(op *cfs.Op, res *cfs.Result) {
	if t.notes == nil || len(t.notes.rows) == 0 {
		return
	}
	// The records of its effects on attributes say also that their inodes have changed.
	xattr := op.Kind == cfs.OpSetXattr || op.Kind == cfs.OpRemoveXattr
	if c, ok := t.change(op, res); ok && !(xattr && t.xattrChanged(op.Ino)) {
		t.record(&c)
	}
	for _, row := range t.notes.rows {
		if row.key[0] == schema.PrefixXattr {
			t.recordXattr(&row)
		}
	}
	for _, row := range t.notes.rows {
		if _, there := t.get([]byte(row.key)); row.key[0] != schema.PrefixInode || there || row.old == nil {
			continue
		}
		if n, ok := t.before(cfs.Ino(schema.Uint64([]byte(row.key[1:])))); ok {
			n.Nlink = 0
			t.record(&cfs.Change{Kind: cfs.OpRelease, Ino: n.Ino, Attr: n.Attr, Was: n.Gen})
		}
	}
	t.notes.rows = t.notes.rows[:0]
	clear(t.notes.at)
}

// change is what an operation did by itself; ok is false for one that is not told.
func (t *tx) change(op *cfs.Op, res *cfs.Result) (c cfs.Change, ok bool) {
	c = cfs.Change{Kind: op.Kind, Ino: op.Ino, Dir: op.Dir, Name: op.Name}
	switch op.Kind {
	case cfs.OpCreate:
		c.Ino, c.Value = res.Attr.Ino, op.Value
		if _, was := t.before(c.Ino); was { // it was opened
			c = cfs.Change{Kind: cfs.OpSetAttr, Ino: c.Ino}
		}
	case cfs.OpLink:
	case cfs.OpUnlink, cfs.OpRmdir:
		c.Ino = res.Attr.Ino
	case cfs.OpRename:
		c.NewDir, c.NewName, c.Flags = op.NewDir, op.NewName, op.Flags
		moved, k := t.entry(op.NewDir, op.NewName)
		if k != cfs.KindOK {
			t.corrupt(schema.DirentKey(op.NewDir, op.NewName))
			return c, false
		}
		if c.Ino, c.Other = moved.Ino, res.Attr.Ino; op.Flags == cfs.RenameExchange {
			back, k := t.entry(op.Dir, op.Name)
			if k != cfs.KindOK {
				t.corrupt(schema.DirentKey(op.Dir, op.Name))
				return c, false
			}
			c.Other = back.Ino
		}
	case cfs.OpSetAttr:
		if c.Mask = op.Mask; c.Mask == cfs.SetRelatime {
			return c, false
		}
	case cfs.OpWrite:
		c.Extents = op.Extents
	case cfs.OpSetXattr, cfs.OpRemoveXattr:
		c = cfs.Change{Kind: cfs.OpSetAttr, Ino: op.Ino}
	default:
		return c, false
	}
	if c.Attr = res.Attr; op.Kind != cfs.OpUnlink && op.Kind != cfs.OpRmdir {
		n, there := t.inode(c.Ino)
		if !there {
			return c, false
		}
		c.Attr = n.Attr
	}
	if n, was := t.before(c.Ino); was {
		c.Was = n.Gen
	}
	return c, true
}

// xattrChanged reports that an attribute of an inode is not what it was.
func (t *tx) xattrChanged(i cfs.Ino) bool {
	prefix := string(schema.Key(schema.PrefixXattr, uint64(i)))
	for _, row := range t.notes.rows {
		if len(row.key) > len(prefix) && row.key[:len(prefix)] == prefix {
			if v, ok := t.get([]byte(row.key)); ok != (row.old != nil) || !bytes.Equal(v, row.old) {
				return true
			}
		}
	}
	return false
}

// recordXattr records that an attribute is another, or gone; those of an inode that is gone
// went with it.
func (t *tx) recordXattr(row *notedRow) {
	key := []byte(row.key)
	i := schema.InoAt(key, 1)
	n, there := t.inode(i)
	v, is := t.get(key)
	if !there || is == (row.old != nil) && bytes.Equal(v, row.old) {
		return
	}
	c := cfs.Change{Kind: cfs.OpRemoveXattr, Ino: i, Name: row.key[9:], Attr: n.Attr}
	if is {
		c.Kind = cfs.OpSetXattr
		if c.Value, is = load(t, key, schema.DecodeBytes); !is {
			return
		}
	}
	if old, was := t.before(i); was {
		c.Was = old.Gen
	}
	t.record(&c)
}

// record adds a change to the journal.
func (t *tx) record(c *cfs.Change) {
	c.Index, c.N, c.TimeNS, c.Session, c.UID, c.GID = t.index, t.notes.n, t.now, t.sess, t.cred.UID, t.cred.GID
	c.Attr.Owner, c.Attr.HasSnapshots, c.Origin = 0, false, t.features().site
	if t.out.merging {
		c.Origin = 1 - c.Origin
	}
	t.notes.n++
	r := schema.ChangeRow{Change: *c, Seq: t.mark(schema.JournalNext), Pos: t.mark(schema.JournalEnd)}
	key, val := schema.ChangeKey(c.Index, c.N), schema.EncodeChange(&r)
	t.set(key, val)
	if r.Seq == t.mark(schema.JournalTailSeq) {
		t.setMark(schema.JournalTail, r.Index)
	}
	t.setMark(schema.JournalNext, r.Seq+1)
	t.setMark(schema.JournalEnd, r.Pos+uint64(len(key)+len(val)))
}

// journalHolds is how many changes the journal has, and their bytes.
func (t *tx) journalHolds() (entries, bytes uint64) {
	return t.mark(schema.JournalNext) - t.mark(schema.JournalTailSeq), t.mark(schema.JournalEnd) - t.mark(schema.JournalTailPos)
}

// journalTrims reports that there are changes that nobody needs.
func (t *tx) journalTrims() bool {
	need := t.mark(schema.JournalNeed)
	return t.mark(schema.JournalNext) != t.mark(schema.JournalTailSeq) && (need == 0 || t.mark(schema.JournalTail) < need)
}

// trimJournal removes up to limit of the changes that nobody needs, and returns how many.
func (t *tx) trimJournal(limit int) int {
	if !t.journalTrims() {
		return 0
	}
	below := t.mark(schema.JournalNeed)
	if below == 0 {
		below = math.MaxUint64
	}
	return t.removeChanges(func(r *schema.ChangeRow, n int) bool { return r.Index < below && n < limit })
}

// removeChanges removes the oldest changes, as long as which says so, and returns how many.
func (t *tx) removeChanges(which func(r *schema.ChangeRow, n int) bool) int {
	var drop [][]byte
	tail, seq, pos := t.index, t.mark(schema.JournalNext), t.mark(schema.JournalEnd) // where none is left
	t.scan(schema.ChangeKey(t.mark(schema.JournalTail), 0), []byte{schema.PrefixChange + 1}, func(k, v []byte) bool {
		r, ok := schema.DecodeChange(k, v)
		if !ok {
			t.corrupt(k)
			return false
		}
		if !which(r, len(drop)) {
			tail, seq, pos = r.Index, r.Seq, r.Pos
			return false
		}
		drop = append(drop, bytes.Clone(k))
		return true
	})
	for _, k := range drop {
		t.del(k)
	}
	t.setMark(schema.JournalTail, tail)
	t.setMark(schema.JournalTailSeq, seq)
	t.setMark(schema.JournalTailPos, pos)
	return len(drop)
}

// boundJournal holds the journal within its bounds after a command. It removes whole log
// entries, the oldest, at least as many bytes as the command added at most: few rows but
// where small ones make way for large ones. Those who needed them are lost.
func (t *tx) boundJournal() {
	if t.notes == nil || t.notes.n == 0 {
		return
	}
	entries, size := t.journalHolds()
	if entries <= cfs.MaxJournalEntries && size <= cfs.MaxJournalBytes {
		return
	}
	next, end := t.mark(schema.JournalNext), t.mark(schema.JournalEnd)
	last := uint64(0)
	t.removeChanges(func(r *schema.ChangeRow, _ int) bool {
		if next-r.Seq <= cfs.MaxJournalEntries && end-r.Pos <= cfs.MaxJournalBytes && r.Index != last {
			return false
		}
		last = r.Index
		return true
	})
	if t.mark(schema.JournalNeed) > last {
		return
	}
	for _, c := range t.readers() {
		if c.Index <= last && !c.Lost {
			c.Lost = true
			t.set(schema.ConsumerKey(c.Name), schema.EncodeConsumer(&c))
		}
	}
	t.countNeed()
}

// readers are the consumers' records.
func (t *tx) readers() (out []cfs.Consumer) {
	t.scan([]byte{schema.PrefixConsumer}, []byte{schema.PrefixConsumer + 1}, func(k, v []byte) bool {
		c, ok := schema.DecodeConsumer(k, v)
		if !ok {
			t.corrupt(k)
			return false
		}
		out = append(out, c)
		return true
	})
	return out
}

// countNeed works out anew what the consumers need.
func (t *tx) countNeed() {
	t.setMark(schema.JournalNeed, schema.OldestNeeded(t.readers()))
}

func (t *tx) setConsumer(name string, index uint64) cfs.Kind {
	if name == "" || len(name) > cfs.MaxName || index > t.index {
		return cfs.Invalid
	}
	key := schema.ConsumerKey(name)
	old, known := t.get(key)
	switch {
	case known && index == 0:
		return cfs.KindOK
	case known:
		c, ok := schema.DecodeConsumer(key, old)
		if !ok {
			t.corrupt(key)
			return cfs.Corrupt
		}
		if c.Lost {
			return cfs.Stale
		}
		if c.Index >= index {
			return cfs.KindOK
		}
		c.Index = index
		t.set(key, schema.EncodeConsumer(&c))
	case index != 0:
		return cfs.NotFound
	case len(t.readers()) >= cfs.MaxConsumers:
		return cfs.Overloaded
	default:
		t.set(key, schema.EncodeConsumer(&cfs.Consumer{Name: name, Index: t.index + 1}))
	}
	t.countNeed()
	t.trimJournal(trimAtOnce)
	return cfs.KindOK
}

func (t *tx) dropConsumer(name string) cfs.Kind {
	if _, known := t.get(schema.ConsumerKey(name)); !known {
		return cfs.NotFound
	}
	t.del(schema.ConsumerKey(name))
	t.countNeed()
	t.trimJournal(trimAtOnce)
	return cfs.KindOK
}

// changes lists the journal from a position on.
func (t *tx) changes(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	// Rows below what is needed may be there still, and others of an earlier time be missing.
	first, index, off := t.mark(schema.JournalNeed), q.Index, q.Off
	a.Next.Off = first
	switch {
	case q.Off > math.MaxUint32:
		return cfs.Invalid
	case first == 0:
		return cfs.NotFound
	case index == 0:
		index, off = first, 0
	case index < first:
		return cfs.Stale
	}
	limit, size := listLimit(q.Limit), 0
	t.scan(schema.ChangeKey(index, uint32(off)), []byte{schema.PrefixChange + 1}, func(k, v []byte) bool {
		if size += len(v); len(a.Changes) == limit || len(a.Changes) > 0 && size > maxListingInline {
			a.More = true
			return false
		}
		r, ok := schema.DecodeChange(k, v)
		if !ok {
			t.corrupt(k)
			return false
		}
		a.Changes = append(a.Changes, r.Change)
		return true
	})
	if !a.More {
		a.Next.End = t.mark(schema.Applied) + 1
	}
	return cfs.KindOK
}

// consumers are the consumers with how far behind each is.
func (t *tx) consumers() []cfs.Consumer {
	all := t.readers()
	next, end := t.mark(schema.JournalNext), t.mark(schema.JournalEnd)
	for i := range all {
		t.scan(schema.ChangeKey(max(all[i].Index, t.mark(schema.JournalTail)), 0), []byte{schema.PrefixChange + 1}, func(k, v []byte) bool {
			r, ok := schema.DecodeChange(k, v)
			if !ok {
				t.corrupt(k)
				return false
			}
			all[i].Behind, all[i].BehindBytes = next-r.Seq, end-r.Pos
			return false
		})
	}
	return all
}

// Journal is the journal as the leader watches it.
type Journal struct {
	Entries   uint64 // changes, with those that nobody needs any more
	Bytes     uint64 // that they take
	Consumers []cfs.Consumer
}

// ReadJournal reads how much there is, and how far its consumers are.
func ReadJournal(r Reader) (Journal, error) {
	t := &tx{kv: r}
	j := Journal{Consumers: t.consumers()}
	j.Entries, j.Bytes = t.journalHolds()
	return j, t.err
}
