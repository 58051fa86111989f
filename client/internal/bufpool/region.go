package bufpool

import (
	"reflect"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// pageBytes is the size of a huge page on most machines, and a multiple of every ordinary page
	// size. Memory is returned in such pages.
	pageBytes = 2 << 20
	// regionBytes is the size of a mapping, which holds several of the largest buffers.
	regionBytes = 32 << 20
)

// region is one mapping. Pool.mu guards its pages.
type region struct {
	memory []byte // aligned to pageBytes
	pages  [regionBytes / pageBytes]page
}

// page is the state of pageBytes of a region.
type page struct {
	buffers   int       // how many of those in use overlap it
	resident  bool      // it has been used since it was last returned
	idleSince time.Time // when trim first found it unused, or zero
}

// mapRegion returns a new region, and the mapping that contains it.
func mapRegion(isFirst bool) (r *region, mapping []byte, err error) {
	// Linux before 6.7 does not align mappings to huge pages.
	mapping, err = unix.Mmap(-1, 0, regionBytes+pageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, nil, err
	}
	skip := int(-reflect.ValueOf(mapping).Pointer() % pageBytes)
	r = &region{memory: mapping[skip : skip+regionBytes]}

	// Both are hints, which a kernel without huge pages rejects.
	_ = unix.Madvise(r.memory, unix.MADV_HUGEPAGE)
	if isFirst {
		// A client that moves little data must neither hold a huge page, nor wait for one.
		_ = unix.Madvise(r.memory[:pageBytes], unix.MADV_NOHUGEPAGE)
	}
	return r, mapping, nil
}

// unmap frees a result of mapRegion, which cannot fail.
func unmap(mapping []byte) { _ = unix.Munmap(mapping) }

// account adds buffers to the pages of a range.
func (r *region) account(off, size, buffers int) {
	for i := off / pageBytes; i <= (off+size-1)/pageBytes; i++ {
		r.pages[i] = page{buffers: r.pages[i].buffers + buffers, resident: true}
	}
}

// trim returns the pages that have been unused for the given time.
func (r *region) trim(now time.Time, idle time.Duration) {
	for i := range r.pages {
		p := &r.pages[i]
		if !p.resident || p.buffers > 0 {
			continue
		}
		if p.idleSince.IsZero() {
			p.idleSince = now
		}
		if idle == 0 || now.Sub(p.idleSince) >= idle {
			// This fails only for locked memory, which then stays with the pool.
			_ = unix.Madvise(r.memory[i*pageBytes:][:pageBytes], unix.MADV_DONTNEED)
			*p = page{}
		}
	}
}
