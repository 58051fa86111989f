package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sort"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	// retainedSuffix is appended to the name of a segment that Retire has taken out of the log.
	retainedSuffix = ".retained"
	// spanBytes is the size from which a span takes no further entries. The index then has about
	// 200 KiB for each GiB of log.
	spanBytes = 256 << 10
	// maxReleases bounds the files that one call of Release deletes, because each takes
	// milliseconds.
	maxReleases = 2
)

// span locates consecutive entries of one term in one segment. Log.spans indexes the entries that
// were appended since the last Open or Truncate, without gaps.
type span struct {
	seg        *segment
	off, end   int    // of the records, which may include others than these entries
	first, top uint64 // indexes of the first and the last entry
	term       uint64
}

// index adds an entry whose record lies between off and end of the last segment. The entry replaces
// those with the same or a higher index.
func (l *Log) index(e *pb.Entry, off, end int) {
	i, n := e.GetIndex(), len(l.spans)
	if n > 0 {
		s := &l.spans[n-1]
		if i == s.top+1 && s.term == e.GetTerm() && s.seg == l.last() && end-s.off <= spanBytes {
			s.top, s.end = i, end
			return
		}
	}
	for n > 0 && (l.spans[n-1].first >= i || l.spans[n-1].top+1 < i) {
		n--
	}
	if n > 0 {
		l.spans[n-1].top = i - 1
	}
	l.spans = append(l.spans[:n], span{seg: l.last(), off: off, end: end, first: i, top: i, term: e.GetTerm()})
}

// Retire is like Truncate, but retains the segments so that Entries can still read them. They are
// no longer part of the log: Release, Truncate, Close and Open delete them.
func (l *Log) Retire(mark *Mark) error {
	if err := l.Append(l.hs, mark, nil, true); err != nil {
		return err
	}
	for len(l.segs) > 1 && l.segs[0].maxIndex <= mark.Index {
		s := l.segs[0]
		if err := hostfs.Rename(s.path, s.path+retainedSuffix); err != nil {
			return l.failTruncate(s, err)
		}
		s.path += retainedSuffix
		l.segs, l.retained = l.segs[1:], append(l.retained, s)
		l.retainedBytes += s.bytes
	}
	return nil
}

// Release deletes the oldest retained segments if they end before index, or if the retained ones
// exceed maxBytes. It deletes only a few at a time, so the caller must call it regularly.
func (l *Log) Release(index uint64, maxBytes int64) error {
	for range maxReleases {
		if l.err != nil || len(l.retained) == 0 || l.retained[0].maxIndex >= index && l.retainedBytes <= maxBytes {
			break
		}
		l.releaseOldest()
	}
	return l.err
}

// releaseOldest deletes the oldest retained segment, or reuses it as the spare. A failure is in
// l.err.
func (l *Log) releaseOldest() {
	s := l.retained[0]
	l.retained, l.retainedBytes = slices.Delete(l.retained, 0, 1), l.retainedBytes-s.bytes
	l.spans = l.spans[sort.Search(len(l.spans), func(i int) bool { return l.spans[i].seg.seq > s.seq }):]
	var err error
	if l.spare == nil && !l.haveIt && s.bytes == l.opt.SegmentBytes {
		err = hostfs.Rename(s.path, filepath.Join(l.dir, spareName))
		if l.haveIt = err == nil; l.haveIt { // With a new header, its old name would mean damage.
			err = durable.SyncDir(l.dir)
		}
	} else {
		err = hostfs.Remove(s.path)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) { // An administrator may delete retained files.
		_ = l.failTruncate(s, err)
	}
}

func (l *Log) failTruncate(s *segment, err error) error {
	l.err = cfs.E("truncate raft log "+s.path, cfs.KindOf(err), err)
	return l.err
}

// RetainedBytes returns the size of the retained segments.
func (l *Log) RetainedBytes() int64 { return l.retainedBytes }

// Readable returns the index of the first entry that Entries can read. All later ones are readable
// too. It returns false if there is none.
func (l *Log) Readable() (first uint64, ok bool) {
	if len(l.spans) == 0 {
		return 0, false
	}
	return l.spans[0].first, true
}

// spansFrom returns the spans from the one that has the entry, or nil if it is not readable.
func (l *Log) spansFrom(index uint64) []span {
	i := sort.Search(len(l.spans), func(i int) bool { return l.spans[i].top >= index })
	if i == len(l.spans) || l.spans[i].first > index {
		return nil
	}
	return l.spans[i:]
}

// Term returns the term of a readable entry, without I/O.
func (l *Log) Term(index uint64) (term uint64, ok bool) {
	if spans := l.spansFrom(index); spans != nil {
		return spans[0].term, true
	}
	return 0, false
}

// Entries reads the entries from lo up to but excluding hi. It stops before their records exceed
// maxBytes, but returns at least one. After an error, the entries up to the damaged ones are no
// longer readable. The log itself stays usable.
func (l *Log) Entries(lo, hi, maxBytes uint64) ([]*pb.Entry, error) {
	spans := l.spansFrom(lo)
	if spans == nil {
		return nil, cfs.Errorf("read raft log "+l.dir, cfs.NotFound, "entry %d is not retained", lo)
	}
	var out []*pb.Entry
	var size uint64
	for i := 0; i < len(spans) && spans[i].first < hi; i++ {
		entries, err := l.readSpan(spans[i])
		if err != nil {
			l.spans = spans[i+1:]
			return nil, cfs.E(fmt.Sprintf("read raft log %s at offset %d", spans[i].seg.path, spans[i].off), cfs.KindOf(err), err)
		}
		for _, e := range entries[max(lo, spans[i].first)-spans[i].first:] {
			size += uint64(recHeaderBytes + entryHeaderBytes + len(e.GetData()))
			if e.GetIndex() >= hi || size > maxBytes && len(out) > 0 {
				return out, nil
			}
			out = append(out, e)
		}
	}
	return out, nil
}

// readSpan returns the entries of a span. It caches the last one, because consecutive calls of
// Entries mostly read the same.
func (l *Log) readSpan(s span) ([]*pb.Entry, error) {
	if l.cachedSpan != s {
		entries, err := s.read()
		if err != nil {
			return nil, err
		}
		l.cachedSpan, l.cachedEntries = s, entries
	}
	return l.cachedEntries, nil
}

func (s *span) read() ([]*pb.Entry, error) {
	f, err := hostfs.Open(s.seg.path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b := make([]byte, s.end-s.off)
	if _, err := f.ReadAt(b, int64(s.off)); err != nil {
		return nil, err
	}
	entries := make([]*pb.Entry, 0, s.top-s.first+1)
	for off, next := s.off, s.first; next <= s.top; {
		rec, ok := s.seg.decodeAt(b, s.off, off)
		if !ok {
			return nil, cfs.Errorf("", cfs.Corrupt, "invalid record at offset %d", off)
		}
		if off = rec.next; rec.kind != recEntry {
			continue
		}
		var e *pb.Entry
		if err = s.seg.unseal(&rec); err == nil {
			e, err = decodeEntry(rec.body)
		}
		if err != nil {
			return nil, cfs.E("", cfs.Corrupt, err)
		}
		if e.GetIndex() != next || e.GetTerm() != s.term {
			return nil, cfs.Errorf("", cfs.Corrupt, "found entry %d of term %d, want %d of term %d", e.GetIndex(), e.GetTerm(), next, s.term)
		}
		entries, next = append(entries, e), next+1
	}
	return entries, nil
}
