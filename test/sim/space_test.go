package sim

import (
	"fmt"
	"time"
)

// storedBytes returns the size of a site's stripes without their parity, which depends on the
// layout.
func (s *site) storedBytes() (total uint64) {
	status, err := s.Admin.Status(within(callTimeout))
	s.must(err)
	for _, g := range status.Groups {
		var k, m uint64
		_, err := fmt.Sscanf(g.Geometry, "%d+%d", &k, &m)
		s.must(err)
		total += g.RawBytes * k / (k + m)
	}
	return total
}

// checkSpace deletes all snapshots and backups. The second site must then store at most 1.2 times
// as much as the first, apart from run.unsharedBytes.
func (r *run) checkSpace() {
	for _, s := range r.sites {
		s.releaseSpace()
	}
	r.drain()
	for start := time.Now(); ; {
		time.Sleep(3 * time.Second)
		a, b := r.sites[0].storedBytes(), r.sites[1].storedBytes()
		r.world.Log.Info("stored bytes", "a", a, "b", b)
		if b <= a+a/5+r.unsharedBytes {
			return
		}
		if time.Since(start) > 2*sessionLimit {
			r.violated("site b stores %d bytes, and site a only %d", b, a)
			return
		}
	}
}
