package fsm

import (
	"bytes"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Replica reads a state as replication sees it. After a failure its methods find nothing, so the
// caller must check Err before it uses any result.
type Replica struct{ t *querier }

// NewReplica returns a Replica that reads from r.
func NewReplica(r Reader) Replica { return Replica{inspect(r)} }

// Err returns the first failure of the store, or the first broken record.
func (r Replica) Err() error { return r.t.Err() }

// Inode returns all registers and tombstones of an inode, without its extents. Birth is nil if the
// inode does not exist. One that is only held open has no live link.
func (r Replica) Inode(i cfs.Ino) (out repl.Inode, hasSnapshots bool) {
	t := r.t
	if n, ok := t.inode(i); ok {
		out, hasSnapshots = t.registers(n), n.HasSnapshots
		out.Links, out.Xattrs = t.liveLinks(n), t.xattrRegisters(n)
	}
	out.Ino = i
	t.tombstones(schema.TombstonesKey(i), schema.After(schema.TombstonesKey(i)), func(k []byte, s schema.Tombstone) bool {
		if k[9] == schema.TombstoneOfLink {
			out.Links = append(out.Links, repl.Link{ID: schema.Uint64(k[10:]), Version: s.Version, Saw: s.Saw})
		} else {
			out.Xattrs = append(out.Xattrs, repl.Xattr{Name: string(k[10:]), Version: s.Version, Removed: true})
		}
		return true
	})
	sortXattrs(out.Xattrs)
	return out, hasSnapshots
}

// Entry returns the inode that a name resolves to, or 0.
func (r Replica) Entry(at repl.Place) cfs.Ino {
	d, _ := txn.Load(&r.t.View, schema.DirentKey(at.Dir, at.Name), schema.DecodeDirent)
	return d.Ino
}

// Entries returns up to limit entries of a directory whose names have a prefix and are not below
// from, by name.
func (r Replica) Entries(dir cfs.Ino, prefix, from string, limit int) (out []cfs.Dirent) {
	entries, _ := r.t.entriesFrom(schema.DirentKey(dir, max(prefix, from)), schema.After(schema.DirentKey(dir, prefix)), limit)
	for _, e := range entries {
		out = append(out, cfs.Dirent{Name: e.name, Ino: e.ino})
	}
	return out
}

// Extents returns up to limit extents of a file from an offset on, and whether there are more. ok
// is false if its content does not have the version.
func (r Replica) Extents(i cfs.Ino, version cfs.Version, off uint64, limit int) (xs []cfs.Extent, more, ok bool) {
	n, ok := r.t.inode(i)
	if !ok || n.Versions.Content != version {
		return nil, false, false
	}
	xs, more = r.t.extentPage(n, off, limit)
	return xs, more, true
}

// Staged returns the offset at which the staging of a file's content continues: 0 unless it has
// begun with this version, and repl.NoCut if it is complete.
func (r Replica) Staged(i cfs.Ino, version cfs.Version) uint64 {
	if s, ok := txn.Load(&r.t.View, schema.StageKey(i), schema.DecodeStage); ok && s.Version == version {
		return s.Next
	}
	return 0
}

// StagedExtents returns the next extents of a file's staged content from an offset on.
func (r Replica) StagedExtents(i cfs.Ino, off uint64) (xs []cfs.Extent) {
	if s, ok := txn.Load(&r.t.View, schema.StageKey(i), schema.DecodeStage); ok {
		xs, _ = r.t.rows(i, s.Map, off, schema.Forever, cfs.MaxCommandExtents)
	}
	return xs
}

// Stages returns the files that have staged content.
func (r Replica) Stages() (inos []cfs.Ino) {
	for _, k := range r.t.AllKeys(schema.PairingKey(schema.PairingStage)) {
		if i := cfs.Ino(schema.Uint64(k[len(k)-8:])); i != repl.SpoolIno {
			inos = append(inos, i)
		}
	}
	return inos
}

// Stored returns the bytes in the extents of a file.
func (r Replica) Stored(i cfs.Ino) uint64 {
	if n, ok := r.t.inode(i); ok {
		return n.Stored
	}
	return 0
}

// Reclaimable returns the bytes that emptying a file would free at least, apart from some stripes,
// once the snapshot with an ID is deleted.
func (r Replica) Reclaimable(i cfs.Ino, except map[cfs.StripeRef]bool, snapshot uint64) (sum uint64) {
	t := r.t
	n, ok := t.inode(i)
	if !ok {
		return 0
	}
	c := n.Cover()
	if snapshot != 0 && t.newestIn(c) == snapshot {
		c.Died = snapshot
	}
	newest := t.newestIn(c)
	for off, more := uint64(0), true; more; {
		var xs []cfs.Extent
		xs, more = t.fileRows(n, off, schema.Forever, MaxListing)
		for k := range xs {
			x := &xs[k]
			if s, ok := t.stripe(schema.RefOf(x)); ok && !except[schema.RefOf(x)] && !t.outlives(s, n, x, newest) {
				sum += x.Len
			}
			off = x.End()
		}
	}
	return sum
}

// Changed returns about limit inodes, from a number on, that changed or lost a name after a log
// index. It also returns how many live inodes it passed, and the number to continue at, or 0.
func (r Replica) Changed(from cfs.Ino, index uint64, limit int) (found []cfs.Ino, passed int, next cfs.Ino) {
	t, end := r.t, []byte{schema.PrefixTombstone + 1}
	var seen []cfs.Ino
	t.Scan(schema.InodeKey(from), []byte{schema.PrefixInode + 1}, func(k, v []byte) bool {
		switch n, ok := schema.DecodeInode(v); {
		case !ok:
			t.Corrupt(k)
		case len(seen) == maxScanLooks || len(found) == limit:
			next, end = n.Ino, schema.TombstonesKey(n.Ino)
		default:
			if seen = append(seen, n.Ino); n.Nlink > 0 && (n.Gen > index || index == 0) {
				found = append(found, n.Ino)
			}
		}
		return next == 0 && t.Err() == nil
	})
	last, looks, buried := from, 0, 0
	t.tombstones(schema.TombstonesKey(from), end, func(k []byte, s schema.Tombstone) bool {
		i := schema.InoAt(k, 1)
		if looks++; i != last && (looks > maxScanLooks || buried >= limit) {
			next = i
			return false
		}
		if last = i; s.Index > index {
			found, buried = append(found, i), buried+1
		}
		return true
	})
	beyond := func(i cfs.Ino) bool { return next != 0 && i >= next }
	slices.Sort(found)
	return slices.DeleteFunc(slices.Compact(found), beyond), len(slices.DeleteFunc(seen, beyond)), next
}

// Records returns the encoded records of the outbox that end after a position, until they exceed
// maxBytes, and the position after them.
func (r Replica) Records(from uint64, maxBytes int) (records [][]byte, next uint64) {
	next = from
	r.t.outboxRows(from, func(row *schema.OutboxRow) bool {
		records, next = append(records, bytes.Clone(row.Record)), row.End
		maxBytes -= len(row.Record)
		return maxBytes > 0
	})
	return records, next
}

// Positions returns the range of the outbox's entries that are not acknowledged. ok is false if the
// outbox is stopped, or is not that stream.
func (r Replica) Positions(stream uint64) (first, next uint64, ok bool) {
	o := r.t.outboxState()
	return o.First, o.Next, o.Recording && o.Stream == stream
}

// Content returns the version of an inode's content, or zero if it does not exist.
func (r Replica) Content(i cfs.Ino) cfs.Version {
	if n, ok := r.t.inode(i); ok {
		return n.Versions.Content
	}
	return cfs.Version{}
}

// Place returns one of the names of an inode, if its record has one.
func (r Replica) Place(i cfs.Ino) (repl.Place, bool) {
	if n, ok := r.t.inode(i); ok && n.Link.Dir != 0 {
		return register(n.Link).Place, true
	}
	return repl.Place{}, false
}

// DirSettings says what a site has attached to a directory. None of it is replicated.
type DirSettings struct {
	Snapshots, Schedules bool
	// Quota is set for a volume with quotas or grants, unless the sites share policies.
	Quota bool
	// VolumeSnapshots is set for the root of a volume in which any directory has snapshots.
	VolumeSnapshots bool
}

// Settings returns the settings of a directory.
func (r Replica) Settings(dir cfs.Ino) DirSettings { return r.t.dirSettings(dir) }

func (vw *view) dirSettings(dir cfs.Ino) DirSettings {
	n, ok := vw.inode(dir)
	if !ok || !n.IsDir() {
		return DirSettings{}
	}
	return DirSettings{
		Snapshots:       n.HasSnapshots,
		VolumeSnapshots: n.IsVolumeRoot && vw.volume(n.Volume).Snapshots > 0,
		Schedules:       vw.AnyKey(schema.ScheduleKey(dir, "")),
		Quota:           !vw.features().policyEpoch.Shared() && vw.hasPolicy(n),
	}
}
