package kv

import (
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// sharedSnapshot serves all views between two writes. Closing a snapshot makes Pebble examine every
// table for a compaction, under its lock, which is too much work for each query of a large store.
type sharedSnapshot struct {
	*pebble.Snapshot
	refs    atomic.Int64
	closing *sync.WaitGroup
}

// release closes the snapshot in the background, because that waits for a write of Pebble's
// manifest. On a full disk, the write never ends.
func (s *sharedSnapshot) release() {
	if s.refs.Add(-1) == 0 {
		s.closing.Go(func() { _ = s.Close() }) // It cannot fail.
	}
}

func (s *pebbleStore) View() View {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.settle()
	if s.latest == nil {
		s.latest = &sharedSnapshot{Snapshot: s.db.NewSnapshot(), closing: &s.closing}
		s.latest.refs.Store(1) // the store's own
	}
	s.latest.refs.Add(1)
	return &pebbleView{s: s.latest, store: s, settles: s.recent.settles, gaps: s.gaps, err: err, getter: getter{dir: s.dir}}
}

// dropLatest makes later views take a new snapshot. The caller holds mu.
func (s *pebbleStore) dropLatest() {
	if s.latest != nil {
		s.latest.release()
		s.latest = nil
	}
}

type pebbleView struct {
	s   *sharedSnapshot
	err error // set if committed writes did not reach Pebble; every read then fails
	// spares are selected by the first byte of a range, so that each stays near its last position.
	spares [7]spareIterator
	getter

	store *pebbleStore
	// The store had these when the view was made.
	settles uint64
	gaps    gaps
}

func (v *pebbleView) Get(key []byte) ([]byte, bool, error) {
	if v.err != nil {
		return nil, false, v.err
	}
	return v.get(v.s.Snapshot, key)
}

func (v *pebbleView) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	if v.err != nil {
		return v.err
	}
	spare := &v.spares[0]
	if len(lo) > 0 {
		spare = &v.spares[int(lo[0])%len(v.spares)]
	}
	lo = v.gaps.skip(lo, hi)
	it, err := spare.take(v.s.Snapshot, 0, lo, hi)
	if err != nil {
		return wrap("scan state", v.dir, err)
	}
	defer spare.replace(it, 0)
	v.store.seekFirst(it, lo, hi, v.settles)
	return v.scan(it, fn)
}

func (v *pebbleView) Close() error {
	for i := range v.spares {
		v.spares[i].replace(nil, 0)
	}
	v.cursors.close()
	s := v.s
	v.s = nil // A second Close must not release another view's reference.
	s.release()
	return nil
}
