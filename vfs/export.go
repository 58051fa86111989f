package vfs

import (
	"cmp"
	"math"

	"github.com/claudefs/claudefs/cfs"
)

// Nobody is the default ID of anonymous callers, and the ID shown for an unmapped owner.
const Nobody = 65534

// Squash selects the callers who are treated as anonymous.
type Squash uint8

// The values of Export.Squash.
const (
	SquashRoot Squash = iota // user 0 and group 0
	SquashNone
	SquashAll
)

// Export configures an FS. The zero value exports the whole file system with root squash.
type Export struct {
	// Path is the exported directory. Empty means "/".
	Path string
	// ReadOnly rejects every change with cfs.ReadOnly. Reads still update access times, unless the
	// client has NoAtime set.
	ReadOnly bool
	// Sync commits every namespace and attribute change before its call returns, even if the client
	// has WriteBehind set. It does not affect file data.
	Sync bool

	Squash Squash
	// AnonUID and AnonGID are the stored IDs that squashed and unmapped callers act as. Zero means
	// Nobody.
	AnonUID, AnonGID uint32
	// UIDs and GIDs translate between the callers' IDs and the stored ones. Empty means that they
	// are the same.
	UIDs, GIDs IDMap

	// MaxOpenFiles bounds the files that ReadAt and WriteAt keep open. Zero means
	// DefaultMaxOpenFiles.
	MaxOpenFiles int
}

// IDRange maps Count consecutive IDs.
type IDRange struct {
	Caller, Stored, Count uint32
}

// IDMap is a set of ranges that do not overlap on either side.
type IDMap []IDRange

func (m IDMap) toStored(id uint32) (uint32, bool) {
	for _, r := range m {
		if id >= r.Caller && id-r.Caller < r.Count {
			return id - r.Caller + r.Stored, true
		}
	}
	return id, len(m) == 0
}

// toCaller always succeeds: an unmapped ID becomes Nobody.
func (m IDMap) toCaller(id uint32) (uint32, bool) {
	for _, r := range m {
		if id >= r.Stored && id-r.Stored < r.Count {
			return id - r.Stored + r.Caller, true
		}
	}
	if len(m) > 0 {
		id = Nobody
	}
	return id, true
}

func (m IDMap) check(what string) error {
	for i, r := range m {
		if r.Count == 0 || max(r.Caller, r.Stored) > math.MaxUint32-r.Count {
			return cfs.Errorf(what, cfs.Usage, "range %+v is empty or exceeds the largest ID", r)
		}
		for _, o := range m[:i] {
			if r.Caller < o.Caller+o.Count && o.Caller < r.Caller+r.Count ||
				r.Stored < o.Stored+o.Count && o.Stored < r.Stored+r.Count {
				return cfs.Errorf(what, cfs.Usage, "ranges %+v and %+v overlap", o, r)
			}
		}
	}
	return nil
}

func (e *Export) check() error {
	switch {
	case e.Squash > SquashAll:
		return cfs.Errorf("export", cfs.Usage, "invalid squash mode %d", e.Squash)
	case e.MaxOpenFiles < 0:
		return cfs.Errorf("export", cfs.Usage, "MaxOpenFiles is negative")
	}
	return cmp.Or(e.UIDs.check("user ID map"), e.GIDs.check("group ID map"))
}

// actAs returns the stored ID that a caller's ID acts as. It returns false if that is anonymous.
func (e *Export) actAs(m IDMap, id uint32) (uint32, bool) {
	stored, ok := m.toStored(id)
	isRoot := id == 0 || stored == 0
	return stored, ok && e.Squash != SquashAll && (e.Squash == SquashNone || !isRoot)
}

// storedCred returns the credentials with which a caller's operation is checked and sent. Enforce
// makes the client commit the operation at once.
func (e *Export) storedCred(c cfs.Cred) cfs.Cred {
	out := cfs.Cred{Groups: c.Groups, Umask: c.Umask, Enforce: e.Sync}
	var ok bool
	if out.UID, ok = e.actAs(e.UIDs, c.UID); !ok {
		out.UID = cmp.Or(e.AnonUID, Nobody)
	}
	if out.GID, ok = e.actAs(e.GIDs, c.GID); !ok {
		out.GID = cmp.Or(e.AnonGID, Nobody)
	}
	for _, gid := range c.Groups {
		if stored, ok := e.actAs(e.GIDs, gid); !ok || stored != gid {
			out.Groups = e.storedGroups(c.Groups)
			break
		}
	}
	return out
}

// storedGroups maps supplementary groups, and drops those that are unmapped or squashed.
func (e *Export) storedGroups(groups []uint32) (stored []uint32) {
	for _, gid := range groups {
		if gid, ok := e.actAs(e.GIDs, gid); ok {
			stored = append(stored, gid)
		}
	}
	return stored
}

// callerAttr returns attributes with the owner and group as callers see them.
func (e *Export) callerAttr(a cfs.Attr) cfs.Attr {
	a.UID, _ = e.UIDs.toCaller(a.UID)
	a.GID, _ = e.GIDs.toCaller(a.GID)
	return a
}
