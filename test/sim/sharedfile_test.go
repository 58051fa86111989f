package sim

import (
	"bytes"
	"encoding/binary"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// maxCells bounds the size of a sharedFile.
const maxCells = 512

// sharedFile records the history of a file that at least two steady mounts keep open.
type sharedFile struct {
	entry
	site      *site
	ino       cfs.Ino
	cellBytes int
	clock     atomic.Int64

	mu      sync.Mutex
	history fileHistory
}

// sharedHandle is an open sharedFile. It belongs to one goroutine.
type sharedHandle struct {
	*sharedFile
	m        *mount
	file     openFile
	opened   contact
	appends  bool
	unsynced []*fileChange
	dirtied  contact // before the first unsynced write
}

// open returns nil after a failure.
func (f *sharedFile) open(m *mount, flags int) *sharedHandle {
	opened := m.contact()
	file, err := m.Open(within(callTimeout), root, f.ino, flags)
	if f.site.note(m, err, "open %s with flags %#x", f.name, flags); err != nil {
		return nil
	}
	return &sharedHandle{sharedFile: f, m: m, file: file, opened: opened, appends: flags&os.O_APPEND != 0}
}

// cell returns the i-th cell of the change with the given index. Its first word names both.
func (f *sharedFile) cell(change, i int) []byte {
	id := uint64(change*maxCells + i)
	data := content(id, uint64(f.ino), f.cellBytes)
	binary.LittleEndian.PutUint64(data, id)
	return data
}

// begin records the start of a change, and returns its index.
func (h *sharedHandle) begin(c *fileChange) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	c.client, c.interval = h.m.name, interval{h.clock.Add(1), never}
	h.history.changes = append(h.history.changes, c)
	return len(h.history.changes) - 1
}

// end records the result of a change, and reports whether its effect is known.
func (h *sharedHandle) end(c *fileChange, err error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	// The file is shorter than expected if earlier appends were lost.
	if c.floats = c.floats && (err != nil || h.m.contact() != h.opened); err == nil && !c.floats {
		c.end = h.clock.Add(1)
	}
	h.site.note(h.m, err, "change %s: %+v", h.name, *c)
	return c.end != never
}

// write writes the cells [from, to). For an append, from is the expected size.
func (h *sharedHandle) write(from, to int) bool {
	c := &fileChange{from: from, to: to, appends: h.appends, floats: h.appends, volatile: !h.site.WriteThrough && !slices.Contains(h.site.steady, h.m)}
	index, start := h.begin(c), time.Now()
	var data []byte
	for i := range to - from {
		data = append(data, h.cell(index, i)...)
	}
	if len(h.unsynced) == 0 {
		h.dirtied = h.m.contact()
	}
	_, err := h.file.WriteAt(within(callTimeout), data, uint64(from*h.cellBytes))
	if err == nil && time.Since(start) == 0 { // A commit would advance the simulated clock.
		if h.site.world.Log.Info(bufferedWrite); h.site.WriteThrough {
			h.site.violated("%s did not commit a write to %s", h.m.name, h.name)
		}
	}
	h.unsynced = append(h.unsynced, c)
	return h.end(c, err)
}

func (h *sharedHandle) truncate(size int) bool {
	c := &fileChange{to: size, truncates: true}
	h.begin(c)
	err := h.m.SetAttr(within(callTimeout), root, h.ino, cfs.SetSize, cfs.Attr{Size: uint64(size * h.cellBytes)})
	return h.end(c, err)
}

// sync reports whether the writes since the last one are durable.
func (h *sharedHandle) sync() bool {
	err := h.file.Sync(within(callTimeout))
	h.site.note(h.m, err, "sync %s", h.name)
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.unsynced {
		if c.volatile && h.m.contact().absences != h.dirtied.absences {
			// An append lands at the end that the file has when its mount returns.
			if c.hiddenUntil = h.clock.Add(1); c.appends {
				c.floats, c.end = true, never
			}
		}
		c.volatile = c.volatile && err != nil
	}
	h.unsynced = nil
	return err == nil
}

func (h *sharedHandle) close() {
	if len(h.unsynced) > 0 {
		h.sync()
	}
	h.site.note(h.m, h.file.Close(within(callTimeout)), "close %s", h.name)
}

// read reads the cells [from, to).
func (h *sharedHandle) read(from, to int) error {
	data, start := make([]byte, (to-from)*h.cellBytes), h.clock.Add(1)
	n, err := h.file.ReadAt(within(callTimeout), data, uint64(from*h.cellBytes))
	r := fileRead{interval: interval{start, h.clock.Add(1)}, client: h.m.name, from: from, cells: make([]*fileChange, to-from)}
	if h.site.note(h.m, err, "read cells %d to %d of %s during %v", from, to, h.name, r.interval); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range n / h.cellBytes {
		r.cells[i] = h.decodeLocked(data[i*h.cellBytes:][:h.cellBytes], from+i)
	}
	h.history.reads = append(h.history.reads, r)
	return nil
}

// decodeLocked returns the write that a cell shows, or nil for a hole.
func (h *sharedHandle) decodeLocked(data []byte, cell int) *fileChange {
	if bytes.Count(data, []byte{0}) == len(data) {
		return nil
	}
	id := binary.LittleEndian.Uint64(data)
	if index, i := int(id/maxCells), int(id%maxCells); index < len(h.history.changes) && bytes.Equal(data, h.cell(index, i)) {
		if c := h.history.changes[index]; c.floats || c.appends && c.volatile || c.from+i == cell {
			return c
		}
	}
	h.site.violated("%s read foreign or misplaced bytes in cell %d of %s: %.16x", h.m.name, cell, h.name, data)
	return nil
}

// stat looks the file up on a mount that need not have it open.
func (f *sharedFile) stat(m *mount) {
	start := f.clock.Add(1)
	a, err := m.Lookup(within(callTimeout), root, f.dir, f.name)
	at, size := interval{start, f.clock.Add(1)}, int(a.Size)/f.cellBytes
	if f.site.note(m, err, "stat %s during %v: %d cells", f.name, at, size); err == nil {
		add(&f.mu, &f.history.reads, fileRead{at, m.name, size, make([]*fileChange, max(maxCells-size, 0)), true})
	}
}

// check reads the whole file, and judges its history. All other handles must be closed. It reports
// whether the file could be read.
func (f *sharedFile) check(m *mount) (read bool) {
	f.stat(m)
	if h := f.open(m, os.O_RDONLY); h != nil {
		read = h.read(0, maxCells) == nil
		h.close()
	}
	if err := f.history.check(); err != nil {
		f.site.violated("%s: %v", f.name, err)
	}
	if slices.ContainsFunc(f.history.changes, func(c *fileChange) bool { return c.volatile && c.end != never && !f.history.wasSeen(c, c.from) }) {
		f.site.world.Log.Info(lostWrite)
	}
	return read
}
