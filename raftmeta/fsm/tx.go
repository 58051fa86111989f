package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/config"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Reader is the state at one moment: an ordered key-value store with the methods Get and Scan.
type Reader = txn.Reader

// KV is a Reader that also has Set and Delete, and reads its own writes.
type KV = txn.KV

// view decodes the state on behalf of a caller. It cannot write.
type view struct {
	txn.View
	cred   cfs.Cred
	cached features
	// noXattrs is a range [from, to) of inodes that are known to have no extended attributes.
	noXattrs struct{ from, to cfs.Ino }
	// merging is set while an operation applies changes of the other site. They keep their versions,
	// and are not sent back.
	merging bool
}

func (vw *view) config() config.Reader { return config.Reader{View: &vw.View} }

// command is the transaction of one log entry, which tx and its parts share.
type command struct {
	view
	txn.Writer
	stamp  int64 // the leader's time; Now differs from it during a write-back
	sess   cfs.SessionID
	since  uint64 // schema.Replay.Since of that session
	reaped int    // rows that count against maxReaped
	paths  dirPaths
}

// tx executes operations on the namespace. Each part owns some tables, and never calls tx.
type tx struct {
	command
	journal  journalWriter
	locks    lockTable
	stripes  stripeTable
	images   imageWriter
	outbox   outboxWriter
	versions registerWriter
	owners   ownerTable
	absences absenceTable
	scope    *Scope // nil unless the session is confined

	session *schema.Session // of the command, or nil

	replaced int     // extent rows that count against MaxReplaced
	created  cfs.Ino // by the latest OpCreate
	leaderNS int64   // the entry's own stamp, which may be behind the state
}

func newTx(r Reader, index uint64) *tx { return new(tx).begin(r, index) }

// begin starts a transaction in the memory of the previous one.
func (t *tx) begin(r Reader, index uint64) *tx {
	c := &t.command
	*t = tx{
		command:  command{view: view{View: t.View}, Writer: t.Writer},
		journal:  journalWriter{command: c},
		locks:    lockTable{c},
		owners:   ownerTable{c},
		absences: absenceTable{c},
		stripes:  stripeTable{command: c},
		images:   imageWriter{command: c, stripes: &t.stripes},
		outbox:   outboxWriter{command: c, stripes: &t.stripes},
		versions: registerWriter{c, &t.outbox},
	}
	t.Begin(&t.View, r, index)
	return t
}

// set writes a row, after the journal, snapshots and the outbox have seen its old value.
func (t *tx) set(key, val []byte) {
	t.journal.observe(key)
	t.images.preserveRow(key, val == nil)
	if key[0] == schema.PrefixExtent {
		t.outbox.retainIfPinned(key)
	}
	if key[0] == schema.PrefixXattr && val != nil {
		t.noXattrs.to = 0
	}
	t.PutPreserved(key, val)
}

func (t *tx) del(key []byte) { t.set(key, nil) }
