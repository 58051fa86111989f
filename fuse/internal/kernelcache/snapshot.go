package kernelcache

import (
	"iter"

	"github.com/claudefs/claudefs/cfs"
)

// SnapshotState is the state of an inode in a mounted snapshot. Its attributes do not time out, so
// the record lasts for as long as the kernel has the inode.
type SnapshotState struct {
	lookups int32 // as counted by FORGET
	// lifelong is set if an earlier daemon may have counted lookups too, or the count has overflowed.
	lifelong bool
	// Dir is set for a directory.
	Dir bool
	// Attrs and Pages are set if the kernel may have valid attributes, and pages.
	Attrs, Pages bool
}

// setSnapshot drops the state if the kernel does not have the inode.
func (n *Record) setSnapshot(s SnapshotState) {
	if s.lookups <= 0 && !s.lifelong {
		s = SnapshotState{}
	}
	n.snapshot = s
}

// CountLookups records that the kernel gets an entry for an inode in a mounted snapshot (1), or
// forgets some.
func (n *Record) CountLookups(lookups int64) {
	s := n.snapshot
	sum := max(0, int64(s.lookups)+lookups)
	s.lookups = int32(sum)
	s.lifelong = s.lifelong || int64(s.lookups) != sum
	n.setSnapshot(s)
}

// GrantSnapshot records that a reply is about to give attributes the snapshot's timeout. The caller
// checks the lease afterwards, so that its end finds the grant.
func (n *Record) GrantSnapshot(a *cfs.Attr) {
	s := n.snapshot
	s.Dir, s.Attrs, s.Pages, s.lifelong = a.IsDir(), true, a.IsRegular(), s.lifelong || s.lookups == 0
	n.setSnapshot(s)
}

// AdoptSnapshot records an inode that the kernel has from an earlier daemon.
func (n *Record) AdoptSnapshot(isDir bool) {
	s := n.snapshot
	s.Dir, s.Pages, s.lifelong = isDir, !isDir, true
	n.setSnapshot(s)
}

// BeginSnapshotSweep records that the attributes, and the pages if set, are about to be
// invalidated. A later reply marks them again, and the kernel discards one that is in flight.
func (n *Record) BeginSnapshotSweep(pages bool) {
	n.snapshot.Attrs, n.snapshot.Pages = false, n.snapshot.Pages && !pages
}

// FailSnapshotSweep reverses BeginSnapshotSweep. The inode's first reply may be in flight, so the
// next sweep has to try again.
func (n *Record) FailSnapshotSweep() {
	s := n.snapshot
	s.Attrs, s.Pages = true, !s.Dir
	n.setSnapshot(s)
}

// InSnapshot yields the selected inodes of a mounted snapshot. It holds no lock while it yields.
func (t *Table) InSnapshot(selected func(SnapshotState) bool) iter.Seq[cfs.Ino] {
	return func(yield func(cfs.Ino) bool) {
		for i := range t.shards {
			var inodes []cfs.Ino
			t.shards[i].each(func(n *Record) bool {
				if selected(n.snapshot) {
					inodes = append(inodes, n.ino)
				}
				return true
			})
			for _, ino := range inodes {
				if !yield(ino) {
					return
				}
			}
		}
	}
}
