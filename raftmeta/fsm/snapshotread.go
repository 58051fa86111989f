package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// The number of images that a scan reads ahead. It grows, because many scans stop at the first row.
const (
	firstImagePage = 4
	maxImagePage   = 256
)

// snapshotReader is the state as it was at a snapshot, for the inodes that the snapshot covers.
type snapshotReader struct {
	live Reader
	id   uint64
	// leftOut is a directory whose entries the reader hides, or 0.
	leftOut cfs.Ino
}

// savedRow is the image of a row that a snapshot reads.
type savedRow struct {
	key []byte
	*schema.Image
}

// Get implements Reader.
func (r *snapshotReader) Get(key []byte) (val []byte, ok bool, err error) {
	if !schema.Preserved(key[0]) {
		return r.live.Get(key)
	}
	saved, _, err := r.images(schema.ImageKey(key, r.id), schema.ImageKey(key, schema.Forever), key, 1)
	switch {
	case err != nil:
	case len(saved) == 0:
		val, ok, err = r.live.Get(key)
	case len(saved[0].Values) > 0:
		val, ok = saved[0].Values[len(saved[0].Values)-1], true
	}
	if !ok || r.addedLater(key, val) || r.hides(key) {
		return nil, false, err
	}
	return val, true, nil
}

func isEntryKey(key []byte) bool {
	return key[0] == schema.PrefixDirent || key[0] == schema.PrefixCookie
}

// hides reports whether a key is that of an entry in the directory that is left out.
func (r *snapshotReader) hides(key []byte) bool {
	return r.leftOut != 0 && isEntryKey(key) && len(key) >= 9 && schema.InoAt(key, 1) == r.leftOut
}

// addedLater reports whether a row is a directory entry that is newer than the snapshot.
func (r *snapshotReader) addedLater(key, val []byte) bool {
	if !isEntryKey(key) {
		return false
	}
	d, _ := schema.DecodeDirent(val) // The caller finds a corrupt one.
	return d.Added > r.id
}

// images returns the images of up to limit rows from the key first on, and the key of the next row
// that has one. lo and hi bound the keys of the images.
func (r *snapshotReader) images(lo, hi, first []byte, limit int) (saved []savedRow, next []byte, err error) {
	single := limit == 1
	err = r.live.Scan(lo, hi, func(k, v []byte) (bool, error) {
		key, id, ok := schema.SplitImageKey(k)
		switch {
		case !ok:
		case id < r.id || bytes.Compare(key, first) < 0 || len(saved) > 0 && bytes.Equal(saved[len(saved)-1].key, key):
			return true, nil
		case len(saved) == limit:
			next = bytes.Clone(key)
			return false, nil
		default:
			if m, ok := schema.DecodeImage(v); ok {
				saved = append(saved, savedRow{bytes.Clone(key), m})
				return !single, nil
			}
		}
		return false, schema.CorruptRecord(k)
	})
	return saved, next, err
}

// Scan implements Reader for a range within one prefix.
func (r *snapshotReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	if !schema.Preserved(lo[0]) {
		return r.live.Scan(lo, hi, fn)
	}
	if r.hides(lo) {
		return nil
	}
	emit := func(k, v []byte) (bool, error) {
		if r.addedLater(k, v) || bytes.Compare(k, lo) < 0 { // The latter is a piece of an extent.
			return true, nil
		}
		return fn(k, v)
	}
	for from, limit := lo, firstImagePage; ; limit = min(4*limit, maxImagePage) {
		saved, next, err := r.images(append([]byte{schema.PrefixImage}, from...), append([]byte{schema.PrefixImage}, hi...), from, limit)
		if err != nil {
			return err
		}
		to := hi
		if next != nil {
			to = next
		}
		if more, err := r.merge(from, to, saved, emit); !more || err != nil || next == nil {
			return err
		}
		from = next
	}
}

// merge passes the live rows in [lo, hi) to fn, and the saved rows in their place.
func (r *snapshotReader) merge(lo, hi []byte, saved []savedRow, fn func(k, v []byte) (bool, error)) (more bool, err error) {
	more = true
	scanErr := r.live.Scan(lo, hi, func(k, v []byte) (bool, error) {
		replaced := false
		for ; more && err == nil && len(saved) > 0 && bytes.Compare(saved[0].key, k) <= 0; saved = saved[1:] {
			replaced = bytes.Equal(saved[0].key, k)
			more, err = saved[0].each(fn)
		}
		if more && err == nil && !replaced {
			more, err = fn(k, v)
		}
		return more, err
	})
	if scanErr != nil {
		return false, scanErr
	}
	for ; more && err == nil && len(saved) > 0; saved = saved[1:] {
		more, err = saved[0].each(fn)
	}
	return more, err
}

// each passes the rows of an image to fn.
func (s *savedRow) each(fn func(k, v []byte) (bool, error)) (bool, error) {
	xs, ok := s.Extents(s.key)
	if !ok {
		return false, schema.CorruptRecord(s.key)
	}
	for i, v := range s.Values {
		key := s.key
		if xs != nil {
			key = schema.ExtentKey(schema.InoAt(key, 1), schema.Uint32(key[9:]), xs[i].End())
		}
		if more, err := fn(key, v); !more || err != nil {
			return false, err
		}
	}
	return true, nil
}

// at returns a querier for a snapshot. The caller passes its error on to qr.
func (qr *querier) at(s *schema.Snapshot) *querier {
	return newQuerier(&snapshotReader{live: qr.Base(), id: s.ID}, qr.cred)
}

// subject returns the inode that a query of the namespace reads.
func subject(q *cfs.Query) cfs.Ino {
	if q.Kind == cfs.QueryLookup || q.Kind == cfs.QueryReadDir {
		return q.Dir
	}
	return q.Ino
}

// readSnapshot answers a query about an inode whose IsSnapshot is true.
func (qr *querier) readSnapshot(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	i := subject(q)
	if i.SnapshotSlot() == 0 {
		return qr.readSnapshotsDir(i.Live(), q, a)
	}
	s, ok := qr.snapshotAt(schema.SlotKey(i.SnapshotSlot()))
	if !ok {
		return cfs.Stale
	}
	reader := &snapshotReader{live: qr.Base(), id: s.ID}
	then := newQuerier(reader, qr.cred)
	defer func() { qr.Fail(then.Err()) }()
	if n, ok := then.inode(i.Live()); !ok || n.Gen > s.ID {
		return cfs.Stale
	} else if s.LeavesOut(&n.Attr) {
		reader.leftOut = n.Ino
	}
	live := *q
	live.Ino, live.Dir, live.Open = q.Ino.Live(), q.Dir.Live(), false
	k := then.readNamespace(&live, a)
	view := i & cfs.InheritedBit
	s.Renumber(&a.Attr, view)
	s.Renumber(&a.Dir, view)
	for j := range a.Entries {
		e := &a.Entries[j]
		if e.Ino = e.Ino.InSnapshot(s.Slot) | view; e.Attr != nil {
			s.Renumber(e.Attr, view)
		}
	}
	if q.Kind == cfs.QueryReadDir && i.Live() == s.Dir {
		a.Dir.Ino = s.Dir.SnapshotsDir()
	}
	return k
}
