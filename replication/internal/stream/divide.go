package stream

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// lookAhead bounds the work of one survey: it examines each queued entry about this many times to
// see whether a run that is too large shrinks again.
const lookAhead = 8

// divider cuts runs into the longest parts whose net effect fits one command.
type divider struct {
	unlinked map[cfs.Ino]bool // inodes that lose a name in the queue
	budget   int              // entries left to look ahead
}

// divide sets entry.divided at the end of each part of a run that is too large, and returns those
// parts.
func divide(entries []*entry) (parts [][]*entry) {
	d := divider{budget: lookAhead * len(entries)}
	for rest := entries; len(rest) > 0; {
		if rest[0].record.until == 0 {
			rest = rest[1:]
			continue
		}
		if d.unlinked == nil {
			d.unlinked = unlinkedInodes(rest)
		}
		n, whole := d.longestPart(rest)
		if !whole {
			rest[n-1].divided, parts = true, append(parts, rest[:n])
		}
		rest = rest[n:]
	}
	return parts
}

func unlinkedInodes(entries []*entry) map[cfs.Ino]bool {
	unlinked := map[cfs.Ino]bool{}
	for _, e := range entries {
		for i := range e.Inodes {
			for _, l := range e.Inodes[i].Links {
				if !l.Live() {
					unlinked[e.Inodes[i].Ino] = true
				}
			}
		}
	}
	return unlinked
}

// longestPart returns how many entries of the first run fit one command, and whether that is the
// whole run. It takes at least one record.
func (d *divider) longestPart(entries []*entry) (n int, whole bool) {
	f, until := footprint{inodes: map[cfs.Ino]*inodeFootprint{}}, uint64(0)
	lasting := 0 // inodes that take a step whatever follows
	for k, e := range entries {
		for i := range e.Inodes {
			change := &e.Inodes[i]
			if f.inodes[change.Ino] == nil && (change.Birth == nil || !d.unlinked[change.Ino]) {
				lasting++
			}
			f.add(change)
		}
		if until = max(until, e.record.until); !e.last && !e.split {
			continue
		}
		ends := e.split || e.position+1 >= until
		if n == 0 || f.fits() {
			n, whole = k+1, ends
		} else {
			d.budget -= len(e.record.entries)
		}
		if ends || !f.fits() && (lasting > maxCost || d.budget < 0) {
			break
		}
	}
	return n, whole
}

// footprint estimates the size of the command that has the net effect of some changes.
type footprint struct {
	inodes         map[cfs.Ino]*inodeFootprint
	steps, extents int
}

func (f *footprint) fits() bool { return f.steps <= maxCost && f.extents <= cfs.MaxCommandExtents }

func (f *footprint) add(change *repl.Inode) {
	n := f.inodes[change.Ino]
	if n == nil {
		n = &inodeFootprint{born: change.Birth != nil, links: map[uint64]bool{}}
		f.inodes[change.Ino] = n
	}
	f.steps, f.extents = f.steps-n.steps(), f.extents-n.extents()
	n.add(change)
	f.steps, f.extents = f.steps+n.steps(), f.extents+n.extents()
}

// inodeFootprint is the net change of one inode.
type inodeFootprint struct {
	born    bool
	links   map[uint64]bool // whether each changed link is live
	live    int
	updated bool // a register other than a link has changed

	offsets       map[uint64]bool // of the extents written to an inode that existed before
	written, size uint64
}

func (n *inodeFootprint) add(change *repl.Inode) {
	for _, l := range change.Links {
		if n.links[l.ID] {
			n.live--
		}
		if n.links[l.ID] = l.Live(); l.Live() {
			n.live++
		}
	}
	c := change.Content
	n.updated = n.updated || c != nil || change.Permissions != nil || change.Times != nil || len(change.Xattrs) > 0
	if c == nil || n.born {
		return
	}
	if n.size = c.Size; n.offsets == nil {
		n.offsets = map[uint64]bool{}
	}
	for _, x := range c.Extents {
		if !n.offsets[x.Off] {
			n.offsets[x.Off], n.written = true, n.written+x.Len
		}
	}
}

func (n *inodeFootprint) steps() int {
	switch {
	case n.born:
		return n.live
	case n.updated:
		return len(n.links) + 1
	}
	return len(n.links)
}

// extents returns those that the command must carry, because the file is not worth staging.
func (n *inodeFootprint) extents() int {
	if n.written >= n.size/restageFactor {
		return 0
	}
	return len(n.offsets)
}
