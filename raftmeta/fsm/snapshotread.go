package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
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
}

// savedRow is the image of a row that a snapshot reads.
type savedRow struct {
	key []byte
	*image
}

func hasImages(prefix byte) bool {
	switch prefix {
	case prefixInode, prefixDirent, prefixCookie, prefixExtent, prefixXattr, prefixLink, prefixName:
		return true
	}
	return false
}

// Get implements Reader.
func (r *snapshotReader) Get(key []byte) (val []byte, ok bool, err error) {
	if !hasImages(key[0]) {
		return r.live.Get(key)
	}
	saved, _, err := r.images(imageKey(key, r.id), imageKey(key, forever), key, 1)
	switch {
	case err != nil:
	case len(saved) == 0:
		val, ok, err = r.live.Get(key)
	case len(saved[0].values) > 0:
		val, ok = saved[0].values[len(saved[0].values)-1], true
	}
	if !ok || r.addedLater(key, val) {
		return nil, false, err
	}
	return val, true, nil
}

// addedLater reports whether a row is a directory entry that is newer than the snapshot.
func (r *snapshotReader) addedLater(key, val []byte) bool {
	if key[0] != prefixDirent && key[0] != prefixCookie {
		return false
	}
	d, _ := decodeDirent(val) // The caller finds a corrupt one.
	return d.added > r.id
}

// images returns the images of up to limit rows from the key first on, and the key of the next row
// that has one. lo and hi bound the keys of the images.
func (r *snapshotReader) images(lo, hi, first []byte, limit int) (saved []savedRow, next []byte, err error) {
	single := limit == 1
	err = r.live.Scan(lo, hi, func(k, v []byte) (bool, error) {
		key, id, ok := splitImageKey(k)
		switch {
		case !ok:
		case id < r.id || bytes.Compare(key, first) < 0 || len(saved) > 0 && bytes.Equal(saved[len(saved)-1].key, key):
			return true, nil
		case len(saved) == limit:
			next = bytes.Clone(key)
			return false, nil
		default:
			if m, ok := decodeImage(v); ok {
				saved = append(saved, savedRow{bytes.Clone(key), m})
				return !single, nil
			}
		}
		return false, corruptRecord(k)
	})
	return saved, next, err
}

// Scan implements Reader for a range within one prefix.
func (r *snapshotReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	if !hasImages(lo[0]) {
		return r.live.Scan(lo, hi, fn)
	}
	emit := func(k, v []byte) (bool, error) {
		if r.addedLater(k, v) || bytes.Compare(k, lo) < 0 { // The latter is a piece of an extent.
			return true, nil
		}
		return fn(k, v)
	}
	for from, limit := lo, firstImagePage; ; limit = min(4*limit, maxImagePage) {
		saved, next, err := r.images(append([]byte{prefixImage}, from...), append([]byte{prefixImage}, hi...), from, limit)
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
	xs, ok := s.extents(s.key)
	if !ok {
		return false, corruptRecord(s.key)
	}
	for i, v := range s.values {
		key := s.key
		if xs != nil {
			key = extentKey(cfs.Ino(u64of(key[1:])), u32of(key[9:]), xs[i].End())
		}
		if more, err := fn(key, v); !more || err != nil {
			return false, err
		}
	}
	return true, nil
}

// at returns a transaction that reads a snapshot. The caller passes its error on to t.
func (t *tx) at(s *snapshot) *tx { return &tx{kv: &snapshotReader{t.kv, s.id}, cred: t.cred} }

// subject returns the inode that a query of the namespace reads.
func subject(q *cfs.Query) cfs.Ino {
	if q.Kind == cfs.QueryLookup || q.Kind == cfs.QueryReadDir {
		return q.Dir
	}
	return q.Ino
}

// readSnapshot answers a query about an inode whose IsSnapshot is true.
func (t *tx) readSnapshot(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	i := subject(q)
	if i.SnapshotSlot() == 0 {
		return t.readSnapshotsDir(i.Live(), q, a)
	}
	s, ok := t.snapshotAt(slotKey(i.SnapshotSlot()))
	if !ok {
		return cfs.Stale
	}
	then := t.at(s)
	defer func() { t.fail(then.err) }()
	if n, ok := then.inode(i.Live()); !ok || n.Gen > s.id {
		return cfs.Stale
	}
	live := *q
	live.Ino, live.Dir, live.Open = q.Ino.Live(), q.Dir.Live(), false
	k := then.readNamespace(&live, a)
	view := i & cfs.InheritedBit
	s.renumber(&a.Attr, view)
	s.renumber(&a.Dir, view)
	for j := range a.Entries {
		e := &a.Entries[j]
		if e.Ino = e.Ino.InSnapshot(s.slot) | view; e.Attr != nil {
			s.renumber(e.Attr, view)
		}
	}
	if q.Kind == cfs.QueryReadDir && i.Live() == s.dir {
		a.Dir.Ino = s.dir.SnapshotsDir()
	}
	return k
}

// renumber turns the attributes of a live inode into those of its copy. The generation is above
// that of any earlier snapshot in the slot.
func (s *snapshot) renumber(a *cfs.Attr, view cfs.Ino) {
	if a.Ino != 0 {
		a.Ino, a.Gen, a.Owner, a.HasSnapshots = a.Ino.InSnapshot(s.slot)|view, s.id, 0, false
	}
}
