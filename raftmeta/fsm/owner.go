package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Owner returns the session whose exclusive lease on an inode binds the others, or 0. The leases of
// an absent session do not. Nor do those of one that has ended: its ID is never reused, so its
// inodes need no update.
func Owner(r Reader, a *cfs.Attr) (cfs.SessionID, error) {
	t := inspect(r)
	return t.owner(a), t.Err()
}

// Inode reads the attributes of an inode; Ino is 0 where there is none.
func Inode(r Reader, i cfs.Ino) (cfs.Attr, error) {
	t := inspect(r)
	n, ok := t.inode(i)
	if !ok {
		return cfs.Attr{}, t.Err()
	}
	return n.Attr, t.Err()
}

// HeldBy lists inodes without names that are kept for a session, in their order: so many at most, above one.
func HeldBy(r Reader, s cfs.SessionID, above cfs.Ino, limit int) ([]cfs.Ino, error) {
	var held []cfs.Ino
	t := inspect(r)
	t.Scan(schema.HeldByKey(s, above+1), schema.After(schema.Key(schema.PrefixHeldBy, uint64(s))), func(k, _ []byte) bool {
		held = append(held, schema.InoAt(k, 9))
		return len(held) < limit
	})
	return held, t.Err()
}

// Behind reads the attributes of what is behind a name; Ino is 0 where there is nothing.
func Behind(r Reader, dir cfs.Ino, name string) (cfs.Attr, error) {
	t := inspect(r)
	n, k := t.entry(dir, name)
	if k != cfs.KindOK {
		return cfs.Attr{}, t.Err()
	}
	return n.Attr, t.Err()
}

func (vw *view) owner(a *cfs.Attr) cfs.SessionID {
	if a.Owner == 0 {
		return 0
	}
	if _, open := vw.Get(schema.SessionKey(a.Owner)); !open || vw.absence(a.Owner).Absence != 0 {
		return 0
	}
	return a.Owner
}

// Fenced returns the one inode whose exclusive lease an operation claims to have. It returns false
// if the operation claims none.
func Fenced(op *cfs.Op) (cfs.Ino, bool) {
	return ops.LeasedInode(op)
}

// fenced refuses an operation that is to be made under an exclusive lease which the session
// does not have: of the inode, or of the directory whose names it changes.
func (t *tx) fenced(op *cfs.Op) cfs.Kind {
	i, ok := Fenced(op)
	if !ok {
		return cfs.KindOK
	}
	if !t.has(i) || op.Kind == cfs.OpRename && !t.has(op.NewDir) || op.Kind == cfs.OpLink && t.features().delegates && !t.has(op.Ino) {
		return cfs.NoLease
	}
	return cfs.KindOK
}

// has reports whether the session has the exclusive lease of an inode, or had it when its absence
// began.
func (t *tx) has(i cfs.Ino) bool {
	n, ok := t.inode(i)
	return ok && t.sess != 0 && (n.Owner == t.sess || t.since != 0 && n.Absentee() == t.sess)
}

// acquire gives the session the exclusive lease of a directory, where it can. It never fails: what is changed in the
// same command does not depend on it.
func (t *tx) acquire(op *cfs.Op, res *cfs.Result) cfs.Kind {
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.KindOK
	}
	approved := ops.AsAcquire(op).Approved
	if approved && n.IsDir() && n.Nlink > 0 && t.owner(&n.Attr) == 0 && t.absences.vacate(n) {
		n.Owner = t.sess
		t.putInode(n)
	}
	res.Attr, res.Session = n.Attr, t.absences.rival(n)
	if !approved && t.features().replay {
		res.Attr.Owner = 0 // Others may have ignored the session's lease during an absence.
	}
	return cfs.KindOK
}

// maxLeasedLinks bounds the links of a file whose lease can be acquired.
const maxLeasedLinks = 32

// acquireFile executes an OpAcquireFile. The holder of a directory may have queued a rename or an
// unlink of the file, and its queue must never wait for another session's lease.
func (t *tx) acquireFile(op *cfs.Op, res *cfs.Result) cfs.Kind {
	n, ok := t.inode(op.Ino)
	if !ok || !ops.AsAcquire(op).Approved || !n.IsRegular() || n.Nlink == 0 || n.Nlink > maxLeasedLinks || t.since != 0 || t.features().readOnly {
		return cfs.KindOK
	}
	if _, open := t.Get(schema.SessionKey(n.Owner)); open && n.Owner != t.sess {
		return cfs.KindOK
	}
	var links uint32
	for l := range t.linksOf(n) {
		links++
		if dir, ok := t.inode(l.Dir); !ok || dir.Owner != t.sess && t.owner(&dir.Attr) != 0 {
			return cfs.KindOK
		}
	}
	if links == n.Nlink { // An upgrade may not have recorded them yet.
		res.DirWas, n.Owner = n.Gen, t.sess
		t.putInode(n)
		res.Attr = n.Attr
	}
	return cfs.KindOK
}

// surrender gives up the session's exclusive lease; without one it does nothing.
func (t *tx) surrender(op *cfs.Op, res *cfs.Result) cfs.Kind {
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.KindOK
	}
	if n.Owner == t.sess {
		n.Owner = 0
		t.putInode(n)
	}
	res.Attr = n.Attr
	return cfs.KindOK
}

// hold keeps an inode that has lost its last name for a session; one that is gone needs it no more.
func (t *tx) hold(i cfs.Ino, s cfs.SessionID) bool {
	if s != t.sess {
		if _, open := t.Get(schema.SessionKey(s)); !open {
			return false
		}
	}
	t.set(schema.HoldKey(i, s), []byte{schema.RecordVersion})
	t.set(schema.HeldByKey(s, i), []byte{schema.RecordVersion})
	return true
}
