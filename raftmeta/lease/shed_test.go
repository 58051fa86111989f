package lease

import (
	"strconv"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func (r *reader) lease(keys ...Key) bool {
	var g Grant
	return r.Register(&g, 1, r.epoch, 0, keys...) && r.Tell(&g)
}

func TestSheddingKeepsWhatIsInUse(t *testing.T) {
	const dir, model = 1, 2
	for limit, maxAll := range map[string]int{"session": 2000, "table": 500} {
		t.Run(limit, func(t *testing.T) {
			r := newReader(model)
			r.cfg.MaxAll = maxAll
			list := Key{Kind: List, Ino: dir}
			r.lease(Key{Kind: Attr, Ino: model}, list)
			small, _ := r.Beat(2, r.sessions[2].epoch, nil, 0, 0, 0)
			r.Register(new(Grant), 2, small, 0, Key{Kind: Attr, Ino: model})
			for i := cfs.Ino(10); i < 3000; i++ {
				var create Change
				r.Begin(&create, 1, false, []Key{{Kind: Name, Ino: dir, Name: strconv.Itoa(int(i))}, list}, 0)
				if !r.Earn(&create, []cfs.Ino{i}, 0) {
					t.Fatalf("file %d gets no lease", i)
				}
				r.End(&create)
				for _, recall := range r.watch() {
					if k := recall.Key; k == list || k.Kind == Names || k.Ino == model && !k.Idle {
						t.Fatalf("%s is recalled", k.text())
					}
				}
			}
			r.heartbeat()
			if due, _ := r.Due(2, nil, 1, 0); r.epochs != 1 || len(due) > 0 || r.Records() < 250 {
				t.Errorf("%d epochs, %d records, and the small session has the recalls %v", r.epochs, r.Records(), due)
			}
		})
	}
}

func TestOpenFilesAreNotProbedWithoutEnd(t *testing.T) {
	r := newReader()
	r.cfg.MaxAll = 50
	for i := range cfs.Ino(80) {
		r.open(10 + i)
		r.kept = append(r.kept, 10+i)
	}
	probes := 0
	for range 100 {
		if r.lease(Key{Kind: List, Ino: 1}) {
			t.Fatal("the open files do not count towards the limit")
		}
		probes += len(r.watch())
	}
	if _, opens := r.Counts(1); opens != 80 || probes > 2*opens {
		t.Errorf("%d open files after %d probes", opens, probes)
	}

	r.kept = nil
	r.Beat(1, r.epoch, nil, 0, recheckInUse, recheckInUse)
	r.Register(new(Grant), 1, r.epoch, recheckInUse, Key{Kind: List, Ino: 1})
	r.watch()
	if r.Records() >= 80 {
		t.Error("the files are not shed after they have been closed")
	}
}

// shedKeys sheds the records of particular keys, as if they were the oldest.
func (t *Table) shedKeys(id cfs.SessionID, keys []Key, now time.Duration) {
	s := t.sessions[id]
	if s == nil || !s.adopted {
		return
	}
	s.shedOldest(0, 0, now)
	for _, k := range keys {
		h := s.leases[t.keys[k]]
		if h == nil && k.Kind == Attr {
			h = t.openOf(id, k.Ino)
		}
		if h != nil {
			t.queueShed(h)
		}
	}
}

func TestIdleLeasesAreShedInBatches(t *testing.T) {
	const leases = 8 * shedWindow
	l := newLoadedTable(t, 1, leases, 0)
	l.ShedIdle(1, leases*9/10, 0)
	l.want("recalls for a few idle leases", l.sessions[1].shed.pending(), 0)
	l.ShedIdle(1, 100, 0)
	for due, _ := l.Due(1, nil, leases, 0); len(due) > 0; due, _ = l.Due(1, nil, leases, 0) {
		if len(due) > shedWindow {
			t.Fatalf("%d recalls are in flight", len(due))
		}
		for _, r := range due {
			l.Ack(1, r.ID, Dropped, nil)
		}
	}
	l.want("leases", l.Leases(), 100+minKept)
}
