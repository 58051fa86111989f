package kernelcache

import "github.com/claudefs/claudefs/cfs"

// Version identifies a file's content.
type Version struct {
	// Gen is cfs.Attr.ContentVersion.
	Gen uint64
	// Mark is that of the lease, or 0. It does not change with this mount's own writes.
	Mark uint64
}

// Content is a Version that also tells apart this mount's buffered appends.
type Content struct {
	Version
	Size uint64
}

func (c Content) matches(o Content) bool {
	return c.Gen == o.Gen && c.Size == o.Size || c.Mark != 0 && c.Mark == o.Mark
}

// pages says which version the kernel's pages hold, so that an open can keep them.
//
// No process can see the pages of a closed file, so a recall leaves them to the next open. They
// thus survive changes of the access time, and the recall need not wait until they are freed.
type pages struct {
	Version
	epoch    uint32 // of the shard
	known    bool
	stale    bool // they may still be those of another version
	recalled bool // they have outlived a lease
	written  bool // they may hold writes whose commit fails
}

// Validate reports whether the pages are those of a version. If not, the caller drops them and
// calls Confirm. leased is set if the next change is certain to be recalled.
func (n *Record) Validate(now Version, leased bool) bool {
	p := n.pages
	valid := p.known && !p.stale && (p.Gen == now.Gen || now.Mark != 0 && p.Mark == now.Mark)
	if p.recalled {
		valid = valid && leased && p.Gen == now.Gen && !p.written
	}
	if !n.stored.pages.known && n.shard.files >= n.shard.maxFiles {
		n.shard.forgetClosedFile()
	}
	n.pages = pages{
		Version: now, epoch: n.shard.epoch, known: true, stale: !valid,
		written: p.written && (valid || n.handles() > 1),
	}
	return valid && !n.Bypassed()
}

// forgetClosedFile makes room for the version of another file.
func (s *shard) forgetClosedFile() {
	for ino, old := range s.inodes {
		if old.pages.known && old.open == nil {
			n := old
			n.pages = pages{}
			s.put(ino, old, n)
			return
		}
	}
}

// Confirm records that the kernel has no pages left from before a version.
func (n *Record) Confirm(v Version) {
	if n.pages.Version == v {
		n.pages.stale = false
	}
}

// Advance records that this mount's committed writes, which the pages already hold, lead from one
// generation to another.
func (n *Record) Advance(from, to uint64) {
	if p := &n.pages; p.known && from <= p.Gen && p.Gen <= to {
		p.Gen, p.written = to, p.written && n.handles() > 0
	}
}

// RecallKeepsPages reports whether the pages may stay until the next open validates them. If so, it
// records that they have outlived their lease.
func (n *Record) RecallKeepsPages() bool {
	if !n.pages.known || n.handles() > 0 {
		return false
	}
	n.pages.recalled = true
	return true
}

// DistrustPages makes the next open drop the pages.
func (n *Record) DistrustPages() { n.pages = pages{} }

// DistrustPages makes the next open of each file drop its pages.
func (t *Table) DistrustPages() {
	for i := range t.shards {
		s := &t.shards[i]
		s.mu.Lock()
		s.epoch++
		s.mu.Unlock()
	}
}

// Inherit records the pages that a previous daemon has left. Its handles must have been opened.
func (n *Record) Inherit(c Content) {
	n.Validate(c.Version, false)
	n.Confirm(c.Version)
	n.RecallKeepsPages() // The lease of a closed file may have ended.
	n.Retain(c)
}

// Retain records that the pages of an open file are not older than c.
func (n *Record) Retain(c Content) {
	if n.open != nil {
		n.open.content = c
	}
}

// OpenContent returns a lower bound of the version of an open file's pages, if one is known.
func (n *Record) OpenContent() (Content, bool) {
	f := n.open
	if f == nil || f.content.Gen == 0 || f.backed {
		return Content{}, false
	}
	// The first generation follows other mounts' changes, and the second this one's.
	gen := f.content.Gen
	if !n.pages.stale {
		gen = max(gen, n.pages.Gen)
	}
	return Content{Version{Gen: gen}, f.content.Size}, true
}

// ClosedFiles returns the generations of up to limit closed files whose pages hold exactly one
// committed version.
func (t *Table) ClosedFiles(limit int) map[cfs.Ino]uint64 {
	files := map[cfs.Ino]uint64{}
	for i := range t.shards {
		t.shards[i].each(func(n *Record) bool {
			if p := n.pages; len(files) < limit && p.known && !p.stale && !p.written && n.handles() == 0 {
				files[n.ino] = p.Gen
			}
			return len(files) < limit
		})
	}
	return files
}
