package sim

import (
	"fmt"
	"math"
	"slices"
	"testing"
)

// interval is the time of a call, by a counter that all clients share.
type interval struct{ start, end int64 }

// never is the end of a change that failed. It may take effect at any time.
const never = math.MaxInt64

// fileChange writes the cells [from, to) of a file, or truncates it to the size to.
type fileChange struct {
	interval
	client    string
	from, to  int
	truncates bool
	// volatile is set if the client may have lost the write, and no sync has reported success.
	volatile bool
	// hiddenUntil is set if the client was absent before it had synced the write. Others may miss
	// the write until then.
	hiddenUntil int64
	// floats is set for an append whose offset is unknown.
	appends, floats bool
}

func (c *fileChange) covers(cell int) bool {
	if c.truncates {
		return cell >= c.to
	}
	return c.floats || c.from <= cell && cell < c.to
}

// fileRead is the result of a read or a stat.
type fileRead struct {
	interval
	client string
	from   int
	cells  []*fileChange // the write that each cell shows; nil for a hole, and beyond the end
	isStat bool          // from is the size
}

// fileHistory is the calls on one write-shared file, in units of cells. The first change creates
// the file.
//
// A read may show a change unless another one began after it and returned before the read. Only a
// volatile write is exempt, and only in the cells where no other client ever sees it. So a write
// cannot be lost once it was seen, or appear once it was missed, or replace a later one. The
// write of an absent client may be missed until its return, but never replaces a later one either.
type fileHistory struct {
	changes []*fileChange
	reads   []fileRead
}

// check returns an error for the first read that no change explains.
func (h *fileHistory) check() error {
	for _, r := range h.reads {
		if r.isStat && !slices.ContainsFunc(h.changes, func(c *fileChange) bool { return h.explainsSize(c, r) }) {
			return fmt.Errorf("%s saw a stale size of %d cells during %v", r.client, r.from, r.interval)
		}
		for i, shown := range r.cells {
			explains := func(c *fileChange) bool {
				return (c == shown || shown == nil && c.truncates) && h.explainsCell(c, r, r.from+i)
			}
			if !slices.ContainsFunc(h.changes, explains) {
				return fmt.Errorf("%s saw stale data in cell %d during %v: %+v", r.client, r.from+i, r.interval, shown)
			}
		}
	}
	return nil
}

func (h *fileHistory) explainsSize(c *fileChange, r fileRead) bool {
	// The kernel may send a write in parts, and a client may lose the last ones.
	partial := !c.truncates && c.from < r.from && r.from < c.to && (max(c.end, c.hiddenUntil) > r.start || c.volatile)
	return (c.to == r.from || c.floats || partial) && h.isCurrent(c, r, func(later *fileChange) bool { return later.truncates })
}

func (h *fileHistory) explainsCell(c *fileChange, r fileRead, cell int) bool {
	return c.covers(cell) && h.isCurrent(c, r, func(later *fileChange) bool {
		return later.covers(cell) && !h.mayMiss(r, later, cell) && (!later.volatile || h.wasSeen(later, cell))
	})
}

// isCurrent reports whether c began before r ended, and no change between them replaces it.
func (h *fileHistory) isCurrent(c *fileChange, r fileRead, replaces func(*fileChange) bool) bool {
	return c.start < r.end && !slices.ContainsFunc(h.changes, func(later *fileChange) bool {
		return c.end < later.start && later.end < r.start && replaces(later)
	})
}

// mayMiss reports whether a cell of c may still have been buffered by an absent client during r.
func (h *fileHistory) mayMiss(r fileRead, c *fileChange, cell int) bool {
	return r.client != c.client && r.start < c.hiddenUntil && !h.wasSeenBefore(c, cell, r.start)
}

// wasSeen reports whether another client has read a cell of c, which proves its commit.
func (h *fileHistory) wasSeen(c *fileChange, cell int) bool { return h.wasSeenBefore(c, cell, never) }

func (h *fileHistory) wasSeenBefore(c *fileChange, cell int, limit int64) bool {
	return slices.ContainsFunc(h.reads, func(r fileRead) bool {
		i := cell - r.from
		return r.client != c.client && r.end < limit && 0 <= i && i < len(r.cells) && r.cells[i] == c
	})
}

func TestFileHistory(t *testing.T) {
	// Each letter is a call on a file of one cell: a write, a volatile write, a write that is
	// hidden during the next two calls, a failed write, a truncation, or a stat that finds the cell.
	// A digit is a read that shows that change, or a hole.
	for calls, legal := range map[string]bool{
		"w1w2": true, "w0": false, "ww1": false,
		"wv11": true, "wv22": true, "wv21": false, "wv12": false, "vw1": false, "wv0": false,
		"fw21": true, "wt0": true, "wt1": false, "vt1": false, "ws": true, "wts": false,
		"wh12": true, "wh112": true, "wh21": false, "wh111": false, "hw1": false, "ht1": false,
	} {
		h := fileHistory{changes: []*fileChange{{truncates: true}}}
		for i, call := range calls {
			at := interval{int64(2*i + 1), int64(2*i + 2)}
			switch call {
			case 'w', 'v':
				h.changes = append(h.changes, &fileChange{interval: at, client: "writer", to: 1, volatile: call == 'v'})
			case 'h':
				h.changes = append(h.changes, &fileChange{interval: at, client: "writer", to: 1, hiddenUntil: at.end + 4})
			case 'f':
				h.changes = append(h.changes, &fileChange{interval: interval{at.start, never}, to: 1})
			case 't':
				h.changes = append(h.changes, &fileChange{interval: at, truncates: true})
			case 's':
				h.reads = append(h.reads, fileRead{interval: at, from: 1, isStat: true})
			case '0':
				h.reads = append(h.reads, fileRead{interval: at, cells: []*fileChange{nil}})
			default:
				h.reads = append(h.reads, fileRead{interval: at, cells: []*fileChange{h.changes[call-'0']}})
			}
		}
		if err := h.check(); (err == nil) != legal {
			t.Errorf("%s: got %v, want legal = %t", calls, err, legal)
		}
	}
}
