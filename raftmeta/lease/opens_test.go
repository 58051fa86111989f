package lease

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// reader is session 1, which lists its open files at the start of each epoch as a client does.
type reader struct {
	*Table
	epoch  uint64
	epochs int
	kept   []cfs.Ino
	old    bool // it answers every recall with Dropped, as 0.3.0 does
}

func newReader(kept ...cfs.Ino) *reader {
	r := &reader{Table: NewTable(Config{Term: 1, LeaseTime: time.Second, MaxKeys: 1000, MaxAll: 2000, MaxOpens: 100}), kept: kept}
	r.AddSession(1, true)
	r.AddSession(2, true)
	r.heartbeat()
	return r
}

func (r *reader) heartbeat() {
	for next, _ := r.Beat(1, r.epoch, nil, 0, 0, 0); next != r.epoch && r.epochs < 1000; next, _ = r.Beat(1, r.epoch, r.kept, 0, 0, 0) {
		r.epoch = next
		r.epochs++
	}
}

// watch answers all recalls, and returns them.
func (r *reader) watch() (served []Recall) {
	for {
		due, _ := r.Due(1, nil, 1024, 0)
		if len(due) == 0 {
			return served
		}
		for _, recall := range due {
			answer := Dropped
			switch {
			case r.old:
			case recall.Key.Kind == Attr && slices.Contains(r.kept, recall.Key.Ino):
				answer = StaysOpen
			case recall.Key.Idle:
				answer = Closed
			}
			r.Ack(1, recall.ID, answer, nil)
		}
		served = append(served, due...)
	}
}

func (r *reader) open(i cfs.Ino) { r.Opening(new(Wait), 1, i, true, 0) }

// isAsked reports whether another session's open of an inode waits for the reader.
func (r *reader) isAsked(i cfs.Ino) bool {
	var w Wait
	defer r.Closed(2, i)
	defer r.Cancel(&w)
	r.Opening(&w, 2, i, true, 0)
	return w.Waiting()
}

func TestClosedFilesCauseNoRecallsOfOthers(t *testing.T) {
	for _, tc := range []struct{ leased, old bool }{{true, false}, {false, false}, {true, true}, {false, true}} {
		r, leased := newReader(1), tc.leased
		r.old = tc.old
		for i := cfs.Ino(10); i < 5000; i++ {
			if r.open(i); leased {
				r.Register(new(Grant), 1, r.epoch, 0, Key{Kind: Attr, Ino: i})
			}
			if i%20 == 0 {
				r.watch()
				r.heartbeat()
			}
			if r.isAsked(2) || !r.isAsked(1) {
				t.Fatalf("leased %v, at inode %d: asked for an unrelated file %v, for an open one %v", leased, i, r.isAsked(2), r.isAsked(1))
			}
		}
		if r.isAsked(10) || !tc.old && r.epochs > 1 {
			t.Errorf("%+v: %d epochs; the first file is still recorded: %v", tc, r.epochs, r.isAsked(10))
		}
	}
}

func TestOpenThatOvertakesTheListIsKept(t *testing.T) {
	r := newReader()
	for i := range cfs.Ino(200) {
		r.open(10 + i)
	}
	if !r.isAsked(209) {
		t.Fatal("an open beyond the limit is ignored")
	}
	epoch, _ := r.Beat(1, r.epoch, nil, 0, 0, 0)
	r.open(10)
	r.open(300)
	r.Beat(1, epoch, []cfs.Ino{209}, 1, 0, 0)
	for i, want := range map[cfs.Ino]bool{2: false, 10: true, 11: false, 208: false, 209: true, 300: true} {
		if r.isAsked(i) != want {
			t.Errorf("inode %d counts as open: %v", i, !want)
		}
	}
}

func TestManyOpenFilesDoNotRenewEpochsForEver(t *testing.T) {
	r := newReader()
	for i := range cfs.Ino(200) {
		r.open(10 + i)
		r.kept = append(r.kept, 10+i)
	}
	r.heartbeat()
	if r.heartbeat(); r.epochs != 2 || !r.isAsked(209) {
		t.Errorf("%d epochs; the last file counts as open: %v", r.epochs, r.isAsked(209))
	}
}
