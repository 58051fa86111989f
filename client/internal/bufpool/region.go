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
	memory  []byte // aligned to pageBytes
	isFirst bool   // of its pool
	pages   [regionBytes / pageBytes]page
}

// page is the state of pageBytes of a region.
type page struct {
	buffers   int       // how many of those in use overlap it
	resident  bool      // it has been used since it was last returned
	idleSince time.Time // when trim first found it unused, or zero
}

// pageSet has a bit for each page of a region.
type pageSet uint16

func (s pageSet) has(i int) bool { return s&(1<<i) != 0 }

// mapRegion returns a new region, and the mapping that contains it.
func mapRegion(isFirst bool) (r *region, mapping []byte, err error) {
	// Linux before 6.7 does not align mappings to huge pages.
	mapping, err = unix.Mmap(-1, 0, regionBytes+pageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, nil, err
	}
	skip := int(-reflect.ValueOf(mapping).Pointer() % pageBytes)
	return &region{memory: mapping[skip : skip+regionBytes], isFirst: isFirst}, mapping, nil
}

func (r *region) page(i int) []byte { return r.memory[i*pageBytes:][:pageBytes] }

// mayBeHuge is false for a pool's first page, which becomes resident only as far as it is used. A
// client that moves little data must neither hold a huge page, nor wait for one.
func (r *region) mayBeHuge(i int) bool { return i > 0 || !r.isFirst }

// advise tells the kernel which pages to use. One without huge pages rejects that, which is fine.
func (r *region) advise(smallPages bool) {
	_ = unix.Madvise(r.memory, unix.MADV_NOHUGEPAGE)
	switch {
	case smallPages:
	case r.mayBeHuge(0):
		_ = unix.Madvise(r.memory, unix.MADV_HUGEPAGE)
	default:
		_ = unix.Madvise(r.memory[pageBytes:], unix.MADV_HUGEPAGE)
	}
}

// unmap frees a result of mapRegion, which cannot fail.
func unmap(mapping []byte) { _ = unix.Munmap(mapping) }

// account adds buffers to the pages of a range, and returns those that were not resident.
func (r *region) account(off, size, buffers int) (fresh pageSet) {
	for i := off / pageBytes; i <= (off+size-1)/pageBytes; i++ {
		if !r.pages[i].resident {
			fresh |= 1 << i
		}
		r.pages[i] = page{buffers: r.pages[i].buffers + buffers, resident: true}
	}
	return fresh
}

// trim returns the pages that have been unused for the given time. It reports whether any that may
// be huge are left.
func (r *region) trim(now time.Time, idle time.Duration) (left bool) {
	for i := range r.pages {
		p := &r.pages[i]
		isUnused := p.resident && p.buffers == 0
		if isUnused && p.idleSince.IsZero() {
			p.idleSince = now
		}
		isDue := idle == 0 || now.Sub(p.idleSince) >= idle
		if isUnused && isDue {
			// This fails only for locked memory, which then stays with the pool.
			_ = unix.Madvise(r.page(i), unix.MADV_DONTNEED)
			*p = page{}
		}
		if p.resident && r.mayBeHuge(i) {
			left = true
		}
	}
	return left
}
