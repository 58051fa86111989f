package events

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxPerKind bounds each kind separately, so that a flood of one does not evict the others.
	maxPerKind = 500
	// maxText and maxCaller, in bytes, make a whole history fit into half a frame.
	maxText   = 512
	maxCaller = 256
)

// History holds the newest events that a server knows. Events are immutable once they are added.
type History struct {
	node cfs.NodeID
	id   uint64 // distinguishes the sequence numbers of different runs

	mu     sync.Mutex
	byKind map[string][]entry // oldest first
	seq    uint64             // of the last insertion
	lastNS int64              // the time of this server's last event
}

type entry struct {
	*wirepb.Event
	seq uint64
}

// NewHistory returns the empty history of a server.
func NewHistory(node cfs.NodeID) *History {
	return &History{node: node, id: uint64(time.Now().UnixNano()), byKind: map[string][]entry{}}
}

// Add records an event of this server.
func (h *History) Add(kind, format string, args ...any) {
	h.Record(&wirepb.Event{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

// Record is like Add. It takes ownership of e, and sets its node and time.
func (h *History) Record(e *wirepb.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lastNS = max(h.lastNS+1, time.Now().UnixNano())
	e.Node, e.TimeNs = uint32(h.node), h.lastNS
	h.insert(e)
}

// Merge adds events from another server or an earlier run, unless they are known or too old.
func (h *History) Merge(events []*wirepb.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range events {
		h.insert(e)
	}
}

func (h *History) insert(e *wirepb.Event) {
	list := h.byKind[e.Kind]
	i, known := slices.BinarySearchFunc(list, e, func(a entry, b *wirepb.Event) int {
		return cmp.Or(cmp.Compare(a.TimeNs, b.TimeNs), cmp.Compare(a.Node, b.Node))
	})
	if known || i == 0 && len(list) == maxPerKind || !slices.Contains(wire.EventKinds(), e.Kind) {
		return
	}
	h.seq++
	e = &wirepb.Event{Node: e.Node, TimeNs: e.TimeNs, Kind: e.Kind, Text: clip(e.Text, maxText), Caller: clip(e.Caller, maxCaller), Dir: e.Dir,
		Summary: clip(e.Summary, maxText)}
	list = slices.Insert(list, i, entry{e, h.seq})
	h.byKind[e.Kind] = slices.Delete(list, 0, max(len(list)-maxPerKind, 0))
}

// clip returns a copy of at most limit bytes of s, as valid UTF-8.
func clip(s string, limit int) string {
	return strings.Clone(strings.ToValidUTF8(s[:min(len(s), limit)], "?"))
}

// Since returns the events that were added after the reply with the given History and Next. If
// that reply came from another run, it returns all events.
func (h *History) Since(history, next uint64) *wirepb.MonitorReply {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := &wirepb.MonitorReply{History: h.id, Next: h.seq}
	for _, kind := range wire.EventKinds() {
		for _, e := range h.byKind[kind] {
			if history != h.id || e.seq > next {
				r.Events = append(r.Events, e.Event)
			}
		}
	}
	return r
}
