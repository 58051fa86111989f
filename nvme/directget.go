package nvme

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

// DirectGet is a Get whose caller reads the device itself. The record stays in place until End.
type DirectGet struct {
	File iopath.File
	Off  int64
	CRCs []byte // of the requested blocks
	// If the record's checksums are not cached, the caller also fills Header from HeaderOff, and End
	// sets CRCs. They stay nil if the header is damaged.
	Header    []byte
	HeaderOff int64

	log        *Log
	entry      entry
	seg        segmentHeader
	off, bytes uint32
}

// StartGet starts a Get of the bytes of dst without blocking. It returns false if the Get would
// fail, or if the device is not a file or block device that is read with io_uring.
func (l *Log) StartGet(key Key, off uint32, dst *iopath.Buf) (g DirectGet, ok bool) {
	if g.File, ok = ringFile(l.watched.Device); !ok {
		return g, false
	}
	n := uint32(len(dst.Bytes()))
	l.mu.Lock()
	defer l.mu.Unlock()
	e, err := l.beginGetLocked(key, off, n, dst)
	if err != nil {
		return g, false
	}
	g.log, g.entry, g.off, g.bytes = l, e, off, n
	g.Off = l.segOffset(int(e.seg), uint32(e.payload)) + int64(off)
	if crcs := l.crcs.get(cacheKey(e.seg, uint32(e.payload))); crcs != nil {
		g.setCRCs(crcs)
	} else {
		g.Header, g.HeaderOff = dst.WithHeadroom()[:cfs.BlockSize], l.segOffset(int(e.seg), uint32(e.header))
		g.seg = l.space.segs[e.seg].header(&l.sb, e.seg)
	}
	l.watched.begin()
	return g, true
}

// BeginGet is like StartGet, but also returns false if the Get needs a Header.
//
// Deprecated: Use StartGet.
func (l *Log) BeginGet(key Key, off uint32, dst *iopath.Buf) (g DirectGet, ok bool) {
	if g, ok = l.StartGet(key, off, dst); ok && g.Header != nil {
		g.End(false)
		return DirectGet{}, false
	}
	return g, ok
}

// setCRCs selects the requested blocks from the checksums of the whole record.
func (g *DirectGet) setCRCs(all []byte) {
	const each = cfs.BlockSize / crcBytes
	g.CRCs = all[g.off/each : (g.off+g.bytes)/each]
}

// End releases the record. After a failed read or a damaged header the caller uses Get, which
// records the error.
func (g *DirectGet) End(ok bool) {
	l := g.log
	l.watched.end(0)
	if ok && g.Header != nil {
		crcs, err := l.checksumsIn(g.Header, &g.entry, &g.seg)
		if ok = err == nil; ok {
			g.setCRCs(crcs)
			l.endGet(&g.entry, g.bytes, crcs, nil)
			return
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if ok {
		l.stats.Gets++
		l.stats.ReadBytes += uint64(g.bytes)
		clear(l.lost)
	}
	l.endReadLocked(int(g.entry.seg))
	l.leaveLocked()
}

// ringFile returns the file of a device that is read with io_uring, and has no layer above it.
func ringFile(d Device) (iopath.File, bool) {
	switch d := d.(type) {
	case *Disk:
		return ringFile(d.Device)
	case *hostDevice:
		_, blocking := d.eng.(*iopath.Blocking)
		return d.file, !blocking
	}
	return iopath.File{}, false
}
