package fsm

import (
	"bytes"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// The journal lists the changes to the namespace while it has a consumer. Records are derived from
// the rows that an operation writes, so that no handler can omit a side effect.

// trimAtOnce is the number of rows that a consumer's progress removes itself before it
// leaves the rest to OpReap.
const trimAtOnce = 64

// journalWriter records changes for the journal's consumers, and trims the journal.
type journalWriter struct {
	*command
	notes  *notes // nil if there is no consumer
	client string // the name of the command's session
}

// notes lists the inode and attribute rows that the current operation has written, in order.
type notes struct {
	n    uint32 // changes of the log entry so far
	rows []notedRow
	at   map[string]int // index into rows
}

type notedRow struct {
	key string
	old []byte // nil if the row did not exist
}

// begin enables recording if the journal has a consumer.
func (jw *journalWriter) begin() {
	if jw.Counter(schema.JournalNeed) != 0 {
		jw.notes = &notes{at: map[string]int{}}
	}
}

// observe saves the old value of a row that is about to be written.
func (jw *journalWriter) observe(key []byte) {
	if jw.notes == nil || key[0] != schema.PrefixInode && key[0] != schema.PrefixXattr {
		return
	}
	if _, known := jw.notes.at[string(key)]; known {
		return
	}
	row := notedRow{key: string(key)}
	if old, ok := jw.Get(key); ok {
		row.old = bytes.Clone(old)
	}
	jw.notes.at[row.key] = len(jw.notes.rows)
	jw.notes.rows = append(jw.notes.rows, row)
}

// before returns an inode as it was before the operation, if it existed and has been written.
func (jw *journalWriter) before(i cfs.Ino) (*schema.Inode, bool) {
	at, ok := jw.notes.at[string(schema.InodeKey(i))]
	if !ok || jw.notes.rows[at].old == nil {
		return nil, false
	}
	n, ok := schema.DecodeInode(jw.notes.rows[at].old)
	if !ok {
		jw.Corrupt(schema.InodeKey(i))
	}
	return n, ok
}

// recordOp records the effects of a successful operation.
func (jw *journalWriter) recordOp(op *cfs.Op, res *cfs.Result) {
	if jw.notes == nil || len(jw.notes.rows) == 0 {
		return
	}
	// The record of an attribute also implies that its inode has changed.
	xattr := op.Kind == cfs.OpSetXattr || op.Kind == cfs.OpRemoveXattr
	if c, ok := jw.change(op, res); ok && !(xattr && jw.xattrChanged(op.Ino)) {
		jw.record(&c)
	}
	for _, row := range jw.notes.rows {
		if row.key[0] == schema.PrefixXattr {
			jw.recordXattr(&row)
		}
	}
	for _, row := range jw.notes.rows {
		if _, there := jw.Get([]byte(row.key)); row.key[0] != schema.PrefixInode || there || row.old == nil {
			continue
		}
		if n, ok := jw.before(cfs.Ino(schema.Uint64([]byte(row.key[1:])))); ok {
			n.Nlink = 0
			jw.record(&cfs.Change{Kind: cfs.OpRelease, Ino: n.Ino, Attr: n.Attr, Was: n.Gen})
		}
	}
	jw.notes.rows = jw.notes.rows[:0]
	clear(jw.notes.at)
}

// change returns the record for the operation itself, if it has one.
func (jw *journalWriter) change(op *cfs.Op, res *cfs.Result) (c cfs.Change, ok bool) {
	c = cfs.Change{Kind: op.Kind, Ino: op.Ino, Dir: op.Dir, Name: op.Name}
	switch op.Kind {
	case cfs.OpCreate:
		c.Ino, c.Value = res.Attr.Ino, op.Value
		if _, was := jw.before(c.Ino); was { // it was opened
			c = cfs.Change{Kind: cfs.OpSetAttr, Ino: c.Ino}
		}
	case cfs.OpLink:
	case cfs.OpUnlink, cfs.OpRmdir:
		c.Ino = res.Attr.Ino
	case cfs.OpRename:
		c.NewDir, c.NewName, c.Flags = op.NewDir, op.NewName, op.Flags
		moved, k := jw.entry(op.NewDir, op.NewName)
		if k != cfs.KindOK {
			jw.Corrupt(schema.DirentKey(op.NewDir, op.NewName))
			return c, false
		}
		if c.Ino, c.Other = moved.Ino, res.Attr.Ino; op.Flags == cfs.RenameExchange {
			back, k := jw.entry(op.Dir, op.Name)
			if k != cfs.KindOK {
				jw.Corrupt(schema.DirentKey(op.Dir, op.Name))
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
		n, there := jw.inode(c.Ino)
		if !there {
			return c, false
		}
		c.Attr = n.Attr
	}
	if n, was := jw.before(c.Ino); was {
		c.Was = n.Gen
	}
	return c, true
}

// xattrChanged reports whether the operation changed an extended attribute of an inode.
func (jw *journalWriter) xattrChanged(i cfs.Ino) bool {
	prefix := string(schema.Key(schema.PrefixXattr, uint64(i)))
	for _, row := range jw.notes.rows {
		if len(row.key) > len(prefix) && row.key[:len(prefix)] == prefix {
			if v, ok := jw.Get([]byte(row.key)); ok != (row.old != nil) || !bytes.Equal(v, row.old) {
				return true
			}
		}
	}
	return false
}

// recordXattr records the change or removal of an attribute, unless its inode was deleted.
func (jw *journalWriter) recordXattr(row *notedRow) {
	key := []byte(row.key)
	i := schema.InoAt(key, 1)
	n, there := jw.inode(i)
	v, is := jw.Get(key)
	if !there || is == (row.old != nil) && bytes.Equal(v, row.old) {
		return
	}
	c := cfs.Change{Kind: cfs.OpRemoveXattr, Ino: i, Name: row.key[9:], Attr: n.Attr}
	if is {
		c.Kind = cfs.OpSetXattr
		if c.Value, is = txn.Load(&jw.View, key, schema.DecodeBytes); !is {
			return
		}
	}
	if old, was := jw.before(i); was {
		c.Was = old.Gen
	}
	jw.record(&c)
}

// record adds a change to the journal.
func (jw *journalWriter) record(c *cfs.Change) {
	c.Index, c.N, c.TimeNS, c.Session, c.UID, c.GID = jw.Index, jw.notes.n, jw.Now, jw.sess, jw.cred.UID, jw.cred.GID
	c.Attr.Owner, c.Attr.HasSnapshots, c.Origin = 0, false, jw.features().site
	if jw.merging {
		c.Origin = 1 - c.Origin
	}
	jw.addPaths(c)
	jw.notes.n++
	r := schema.ChangeRow{Change: *c, Seq: jw.Counter(schema.JournalNext), Pos: jw.Counter(schema.JournalEnd)}
	key, val := schema.ChangeKey(c.Index, c.N), schema.EncodeChange(&r)
	jw.Put(key, val)
	if r.Seq == jw.Counter(schema.JournalTailSeq) {
		jw.SetCounter(schema.JournalTail, r.Index)
	}
	jw.SetCounter(schema.JournalNext, r.Seq+1)
	jw.SetCounter(schema.JournalEnd, r.Pos+uint64(len(key)+len(val)))
}

// addPaths says where a name was removed, and by which client. A consumer could not find that out
// later, because the directory and the session may be gone by then.
func (jw *journalWriter) addPaths(c *cfs.Change) {
	if c.Kind != cfs.OpUnlink && c.Kind != cfs.OpRmdir && c.Kind != cfs.OpRename || !jw.features().contained {
		return
	}
	if c.Kind == cfs.OpRename && (c.Attr.IsDir() || c.Flags == cfs.RenameExchange) {
		jw.paths.forget()
	}
	c.Client, c.DirPath = jw.client, jw.paths.of(&jw.view, c.Dir).path
	if c.Kind == cfs.OpRename {
		c.NewDirPath = jw.paths.of(&jw.view, c.NewDir).path
	}
}

// trim deletes up to limit records that no consumer needs, and returns their number.
func (jw *journalWriter) trim(limit int) int {
	if !jw.journalTrimmable() {
		return 0
	}
	below := jw.Counter(schema.JournalNeed)
	if below == 0 {
		below = math.MaxUint64
	}
	return jw.removeChanges(func(r *schema.ChangeRow, n int) bool { return r.Index < below && n < limit })
}

// removeChanges deletes the oldest records while which returns true, and returns their number.
func (jw *journalWriter) removeChanges(which func(r *schema.ChangeRow, n int) bool) int {
	var drop [][]byte
	tail, seq, pos := jw.Index, jw.Counter(schema.JournalNext), jw.Counter(schema.JournalEnd) // if all are deleted
	jw.Scan(schema.ChangeKey(jw.Counter(schema.JournalTail), 0), []byte{schema.PrefixChange + 1}, func(k, v []byte) bool {
		r, ok := schema.DecodeChange(k, v)
		if !ok {
			jw.Corrupt(k)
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
		jw.Delete(k)
	}
	jw.SetCounter(schema.JournalTail, tail)
	jw.SetCounter(schema.JournalTailSeq, seq)
	jw.SetCounter(schema.JournalTailPos, pos)
	return len(drop)
}

// enforceLimits deletes the records of the oldest log entries until the journal is within its
// limits. Consumers that needed them are marked as lost.
func (jw *journalWriter) enforceLimits() {
	if jw.notes == nil || jw.notes.n == 0 {
		return
	}
	entries, size := jw.journalSize()
	if entries <= cfs.MaxJournalEntries && size <= cfs.MaxJournalBytes {
		return
	}
	next, end := jw.Counter(schema.JournalNext), jw.Counter(schema.JournalEnd)
	last := uint64(0)
	jw.removeChanges(func(r *schema.ChangeRow, _ int) bool {
		if next-r.Seq <= cfs.MaxJournalEntries && end-r.Pos <= cfs.MaxJournalBytes && r.Index != last {
			return false
		}
		last = r.Index
		return true
	})
	if jw.Counter(schema.JournalNeed) <= last {
		jw.loseConsumers(last)
	}
}

// updateNeed recomputes schema.JournalNeed.
func (jw *journalWriter) updateNeed() {
	jw.SetCounter(schema.JournalNeed, schema.OldestNeeded(jw.consumers()))
}

func (jw *journalWriter) setConsumer(name string, index uint64) cfs.Kind {
	if name == "" || len(name) > cfs.MaxName || index > jw.Index {
		return cfs.Invalid
	}
	key := schema.ConsumerKey(name)
	old, known := jw.Get(key)
	switch {
	case known && index == 0:
		return cfs.KindOK
	case known:
		c, ok := schema.DecodeConsumer(key, old)
		if !ok {
			jw.Corrupt(key)
			return cfs.Corrupt
		}
		if c.Lost {
			return cfs.Stale
		}
		if c.Index >= index {
			return cfs.KindOK
		}
		c.Index = index
		jw.Put(key, schema.EncodeConsumer(&c))
	case index != 0:
		return cfs.NotFound
	case len(jw.consumers()) >= cfs.MaxConsumers:
		return cfs.Overloaded
	default:
		jw.Put(key, schema.EncodeConsumer(&cfs.Consumer{Name: name, Index: jw.Index + 1}))
	}
	jw.updateNeed()
	jw.trim(trimAtOnce)
	return cfs.KindOK
}

func (jw *journalWriter) dropConsumer(name string) cfs.Kind {
	if _, known := jw.Get(schema.ConsumerKey(name)); !known {
		return cfs.NotFound
	}
	jw.Delete(schema.ConsumerKey(name))
	jw.updateNeed()
	jw.trim(trimAtOnce)
	return cfs.KindOK
}

// loseConsumers marks the consumers that need the log index or an earlier one as lost.
func (jw *journalWriter) loseConsumers(index uint64) {
	for _, c := range jw.consumers() {
		if c.Index <= index && !c.Lost {
			c.Lost = true
			jw.Put(schema.ConsumerKey(c.Name), schema.EncodeConsumer(&c))
		}
	}
	jw.updateNeed()
}

// recordStep records a step for the journal's consumers, as the operations that have its effect.
func (jw *journalWriter) recordStep(n *schema.Inode, before *cfs.Attr, op *cfs.Op, s *repl.Step) {
	if jw.notes == nil {
		return
	}
	record := func(c cfs.Change) {
		c.Ino, c.Attr, c.Was = n.Ino, n.Attr, before.Gen
		jw.record(&c)
	}
	switch {
	case s.Birth != nil:
		record(cfs.Change{Kind: cfs.OpCreate, Dir: op.NewDir, Name: op.NewName, Value: []byte(s.Birth.Target)})
	case op.Dir == 0 && op.NewDir != 0:
		record(cfs.Change{Kind: cfs.OpLink, Dir: op.NewDir, Name: op.NewName})
	case op.NewDir == 0 && op.Dir != 0 && n.IsDir():
		record(cfs.Change{Kind: cfs.OpRmdir, Dir: op.Dir, Name: op.Name})
	case op.NewDir == 0 && op.Dir != 0:
		record(cfs.Change{Kind: cfs.OpUnlink, Dir: op.Dir, Name: op.Name})
	case op.Dir != op.NewDir || op.Name != op.NewName:
		record(cfs.Change{Kind: cfs.OpRename, Dir: op.Dir, Name: op.Name, NewDir: op.NewDir, NewName: op.NewName})
	case s.Content == nil:
		record(cfs.Change{Kind: cfs.OpSetAttr})
	}
	if c := s.Content; c != nil && n.IsRegular() {
		xs := op.Extents
		if cut := min(c.Cut, before.Size); c.Whole && before.Size > 0 {
			xs = append([]cfs.Extent{{Len: before.Size}}, xs...)
		} else if !c.Whole && cut < before.Size {
			xs = append([]cfs.Extent{{Off: cut, Len: before.Size - cut}}, xs...)
		}
		if c.Omitted {
			xs = nil
		}
		record(cfs.Change{Kind: cfs.OpWrite, Extents: xs})
	}
}
