package state

import (
	"maps"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

const (
	// DeviceBackoff is how long a client gets no layouts for a data server that it failed to use.
	DeviceBackoff = time.Minute
	// maxFailedDevices bounds the failures that are remembered for a client.
	maxFailedDevices = 64
)

// Layout is the pNFS layouts that one client has of one file.
type Layout struct {
	Client *Client
	Handle []byte          // the file's, for a recall
	Gone   <-chan struct{} // closed when the client has no layouts of the file any more

	// Guarded by Table.mu.
	entry
	gone     chan struct{}
	fsid     cfs.Ino
	spans    [2]Span // by I/O mode, a range that covers all segments
	granted  time.Time
	recalled bool
}

// Span is the bytes from Start up to but not including End.
type Span struct{ Start, End uint64 }

// LayoutRequest describes a segment that LAYOUTGET is about to grant.
type LayoutRequest struct {
	Ino, FSID cfs.Ino
	Handle    []byte
	ID        proto.StateID // any of the client's stateids for the file
	IOMode    uint32
	Span      Span
	Device    proto.DeviceID
}

// GrantLayout records a segment. It returns the layout stateid and the access that the client's
// opens of the file have.
func (t *Table) GrantLayout(c *Client, r LayoutRequest) (_ proto.StateID, access proto.Share, _ nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, st := t.find(c, r.Ino, proto.StateID{Other: r.ID.Other})
	if st != nfsstat.OK {
		return r.ID, 0, st
	}
	h, now := s.base().holder, t.cfg.Now()
	for _, o := range h.opens {
		access |= o.access
	}
	switch l := h.layout; {
	case r.IOMode == proto.IOModeRW && access&proto.ShareWrite == 0:
		return r.ID, 0, nfsstat.ErrOpenMode
	case l != nil && l.recalled:
		return r.ID, 0, nfsstat.ErrRecallConflict
	case now.Before(c.failedDevices[r.Device]), l == nil && t.checkRoom(c) != nfsstat.OK:
		return r.ID, 0, nfsstat.ErrLayoutUnavailable
	case h.file.deny != shareCounts{}: // Data servers do not know of share reservations.
		return r.ID, 0, nfsstat.ErrLayoutUnavailable
	case l == nil:
		gone := make(chan struct{})
		h.layout = &Layout{Client: c, Handle: r.Handle, Gone: gone, gone: gone, fsid: r.FSID, granted: now}
		t.addState(h, h.layout)
		t.layouts[h.layout] = struct{}{}
	}
	span := &h.layout.spans[r.IOMode-1]
	if *span != (Span{}) {
		r.Span = Span{min(span.Start, r.Span.Start), max(span.End, r.Span.End)}
	}
	*span = r.Span
	return h.layout.bump(), access, nfsstat.OK
}

// CheckLayout checks that a stateid names a layout of the file that allows writing.
func (t *Table) CheckLayout(c *Client, ino cfs.Ino, id proto.StateID) nfsstat.Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	l, st := t.findAs[*Layout](c, ino, id)
	if st == nfsstat.OK && l.spans[proto.IOModeRW-1] == (Span{}) {
		return nfsstat.ErrBadIOMode
	}
	return st
}

// ReturnLayout removes the segments in a range. If others may remain, it returns the new stateid.
func (t *Table) ReturnLayout(c *Client, ino cfs.Ino, id proto.StateID, ioMode uint32, returned Span) (_ proto.StateID, remains bool, _ nfsstat.Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l, st := t.findAs[*Layout](c, ino, id)
	if st != nfsstat.OK {
		return id, false, st
	}
	if !t.trimLayout(l, ioMode, returned) {
		return id, false, nfsstat.OK
	}
	return l.bump(), true, nfsstat.OK
}

// ReturnLayouts removes a client's layouts in one file system, or in all if fsid is 0.
func (t *Table) ReturnLayouts(c *Client, fsid cfs.Ino, ioMode uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range c.states {
		if l, ok := s.(*Layout); ok && (fsid == 0 || l.fsid == fsid) {
			t.trimLayout(l, ioMode, Span{End: proto.ToEnd})
		}
	}
}

func (t *Table) trimLayout(l *Layout, ioMode uint32, returned Span) (remains bool) {
	for i := range l.spans {
		switch s := &l.spans[i]; {
		case ioMode&uint32(i+1) == 0:
		case returned.Start <= s.Start && returned.End >= s.End:
			*s = Span{}
		case returned.Start <= s.Start:
			s.Start = max(s.Start, returned.End)
		case returned.End >= s.End:
			s.End = min(s.End, returned.Start)
		}
	}
	if remains = l.spans != [2]Span{}; !remains {
		t.removeLayout(l)
	}
	return remains
}

func (t *Table) removeLayout(l *Layout) {
	delete(t.layouts, l)
	t.removeState(&l.entry)
	l.holder.layout = nil
	close(l.gone)
}

// DropLayout removes a recalled layout that the client has forgotten or has failed to return.
func (t *Table) DropLayout(l *Layout) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.layouts[l]; ok {
		t.removeLayout(l)
	}
}

// Recall is a recall that the server must send, and follow up until the layout is gone.
type Recall struct {
	*Layout
	ID proto.StateID
}

func (l *Layout) recall(recalls []Recall) []Recall {
	if l.recalled {
		return recalls
	}
	l.recalled = true
	return append(recalls, Recall{l, l.bump()})
}

// RecallFile returns all layouts of a file, and the recalls for those that have had none yet.
func (t *Table) RecallFile(ino cfs.Ino) (layouts []*Layout, recalls []Recall) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.files[ino]; f != nil {
		for _, h := range f.holders {
			if h.layout != nil {
				layouts, recalls = append(layouts, h.layout), h.layout.recall(recalls)
			}
		}
	}
	return layouts, recalls
}

// RecallOlder returns at most limit recalls for layouts whose first segment is older than age.
func (t *Table) RecallOlder(age time.Duration, limit int) (recalls []Recall) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cfg.Now()
	for l := range t.layouts {
		if len(recalls) < limit && now.Sub(l.granted) > age {
			recalls = l.recall(recalls)
		}
	}
	return recalls
}

// DeviceFailed notes that a client could not use a data server.
func (t *Table) DeviceFailed(c *Client, device proto.DeviceID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cfg.Now()
	maps.DeleteFunc(c.failedDevices, func(_ proto.DeviceID, until time.Time) bool { return !now.Before(until) })
	if c.failedDevices == nil || len(c.failedDevices) >= maxFailedDevices {
		c.failedDevices = map[proto.DeviceID]time.Time{}
	}
	c.failedDevices[device] = now.Add(DeviceBackoff)
}
