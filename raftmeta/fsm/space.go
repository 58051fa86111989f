package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Space is a measurement of the space for file data. Taking one reads a row for each placement
// group, so the leader does it in the background.
type Space struct {
	// Groups is the usage of the groups that are not empty.
	Groups []cfs.GroupUsage

	total, free uint64
	freeLimit   uint64
	mapVersion  uint64
	feedNext    uint64 // the counter schema.FeedNext
	raw         uint64 // the counter schema.RawBytes
	layout      layout.Layout
}

// MeasureSpace measures a state whose cluster map is m.
func MeasureSpace(r Reader, m *cfs.Map) (*Space, error) {
	t := inspect(r)
	return t.space(m), t.Err()
}

// Current reports whether a later state with the map m would give the same measurement.
func (s *Space) Current(r Reader, m *cfs.Map) (bool, error) {
	t := inspect(r)
	return s.mapVersion == m.Version && s.raw == t.Counter(schema.RawBytes) && s.feedNext == t.Counter(schema.FeedNext), t.Err()
}

func (qr *querier) space(m *cfs.Map) *Space {
	s := &Space{Groups: qr.usage(), freeLimit: cfs.NoLimit, mapVersion: m.Version, layout: layout.Target(m)}
	s.raw, s.feedNext = qr.Counter(schema.RawBytes), qr.Counter(schema.FeedNext)
	s.total, s.free = layout.Space(m, s.Groups)
	return s
}

// Reserve returns the bytes of file data that a background move leaves to users if it begins now.
func (s *Space) Reserve() uint64 { return layout.Reserve(s.free, s.total) }

// WithFreeLimit returns a copy of s whose Statfs reports at most so many free bytes.
func (s *Space) WithFreeLimit(bytes uint64) *Space {
	limited := *s
	limited.freeLimit = bytes
	return &limited
}

// Statfs answers a cfs.QueryStatfs from s and the counters of a state that is no older.
func (s *Space) Statfs(r Reader, q *cfs.Query) (*cfs.Answer, error) {
	t, a := newQuerier(r, q.Cred), &cfs.Answer{}
	t.statfs(q, s, a)
	return a, t.Err()
}

// statfs counts the stripes that were written or freed since s as if they were spread evenly.
func (qr *querier) statfs(q *cfs.Query, s *Space, a *cfs.Answer) {
	a.Statfs = cfs.Statfs{TotalBytes: s.total, Inodes: qr.Counter(schema.Inodes)}
	if raw := qr.Counter(schema.RawBytes); raw > s.raw {
		a.Statfs.FreeBytes = s.free - min(s.free, s.layout.DataBytes(raw-s.raw))
	} else {
		a.Statfs.FreeBytes = min(s.total, s.free+s.layout.DataBytes(s.raw-raw))
	}
	a.Statfs.FreeBytes = min(a.Statfs.FreeBytes, s.freeLimit)
	if q.Ino != 0 {
		qr.volumeStatfs(q, a)
	}
}
