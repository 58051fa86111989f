package admin

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// The encoding of an ACL in an extended attribute; see linux/posix_acl_xattr.h.
const (
	aclHeaderSize = 4
	aclEntrySize  = 8

	aclUser     = 0x02
	aclGroupObj = 0x04
	aclGroup    = 0x08
)

// pathStep is an inode on a path, with the users who get past it.
type pathStep struct {
	cfs.Attr
	searchRights
	path string
}

// searchRights holds the effective search permission of each entry of a directory's ACL. A user's
// own entry decides. Without one, any of the user's groups that have an entry may grant the
// permission. If none has an entry, others applies.
type searchRights struct {
	users, groups map[uint32]bool
	others        bool
}

// newSearchRights returns the rights that result from a directory's attributes and its encoded
// access ACL, which may be empty.
func newSearchRights(a *cfs.Attr, acl []byte) searchRights {
	mask := a.Mode&0o010 != 0
	r := searchRights{users: map[uint32]bool{}, groups: map[uint32]bool{}, others: a.Mode&0o001 != 0}
	if len(acl) <= aclHeaderSize || a.Mode&0o070 == 0 { // Linux ignores an ACL whose mask is empty.
		r.groups[a.GID] = mask
	} else {
		for e := acl[aclHeaderSize:]; len(e) >= aclEntrySize; e = e[aclEntrySize:] {
			granted, id := mask && e[2]&1 != 0, binary.LittleEndian.Uint32(e[4:])
			switch binary.LittleEndian.Uint16(e) {
			case aclUser:
				r.users[id] = granted
			case aclGroupObj:
				r.groups[a.GID] = granted
			case aclGroup:
				r.groups[id] = r.groups[id] || granted
			}
		}
	}
	// The owner can change the mode, and user 0 needs no permission.
	r.users[a.UID], r.users[0] = true, true
	return r
}

// someGroupGets reports whether a user without an entry can get that result, given suitable groups.
func (r *searchRights) someGroupGets(result bool) bool {
	return r.others == result || slices.Contains(slices.Collect(maps.Values(r.groups)), result)
}

func (r *searchRights) admitsAll() bool {
	return r.admitsAllOf(&searchRights{others: true})
}

// admitsAllOf reports whether r admits every user whom other admits, whatever the user's groups.
func (r *searchRights) admitsAllOf(other *searchRights) bool {
	mayRefuse, otherMayAdmit := r.someGroupGets(false), other.someGroupGets(true)
	for uid, granted := range r.users {
		otherGranted, listed := other.users[uid]
		if !listed {
			otherGranted = otherMayAdmit
		}
		if otherGranted && !granted {
			return false
		}
	}
	if !mayRefuse {
		return true
	}
	for uid, granted := range other.users {
		if granted && !r.users[uid] {
			return false
		}
	}
	for gid, granted := range other.groups {
		if granted && !r.groups[gid] {
			return false
		}
	}
	if !other.others {
		return true
	}
	// A group that r refuses must not count among the others there.
	for gid, granted := range r.groups {
		if _, listed := other.groups[gid]; !granted && !listed {
			return false
		}
	}
	return r.others
}

// CheckRestore returns an error of kind cfs.Denied if more users could reach the file or directory
// sub of a snapshot at the absolute path target than can in the snapshot. Each directory that
// guards it there needs one above target that is at least as strict. overwrite says that the
// restore resets the attributes of a directory at target.
func (c *Client) CheckRestore(ctx context.Context, s *Snapshot, sub, target string, overwrite bool) error {
	source := path.Join(s.Path, cfs.SnapshotsDirName, s.Name, sub)
	guards, err := c.pathSteps(ctx, source)
	if err != nil || guards[len(guards)-1].path != source { // The restore reports a missing source.
		return err
	}
	// In the snapshot, the directory's own past takes the place of the live one and of .snapshots.
	guards = slices.DeleteFunc(guards, func(g pathStep) bool { return g.path == s.Path || g.Ino.IsSnapshotsDir() })
	src := guards[len(guards)-1]
	covers, err := c.pathSteps(ctx, target)
	if err != nil {
		return err
	}
	existing := covers[len(covers)-1]
	merges := src.IsDir() && existing.path == target && existing.IsDir() && !overwrite
	if !merges {
		if src.Mode&0o077 == 0 { // Only its owner can use it, wherever it is.
			return nil
		}
		guards = guards[:len(guards)-1]
		covers = slices.DeleteFunc(covers, func(step pathStep) bool { return step.path == target })
	}
	created, err := c.createdParents(ctx, s, existing.path, target, guards)
	if err != nil {
		return err
	}
	covers = append(covers, created...)
	for _, g := range guards {
		if !g.admitsAll() && !slices.ContainsFunc(covers, func(step pathStep) bool { return g.admitsAllOf(&step.searchRights) }) {
			return cfs.Errorf("", cfs.Denied, "more users might reach %q than could get past %q (owner %d, group %d, mode %04o)",
				target, g.path, g.UID, g.GID, g.Mode&0o7777)
		}
	}
	return nil
}

// createdParents returns the directories that a restore creates between existing and target. Each
// has its own permissions from the snapshot, or else those of the last guard, the source's parent.
func (c *Client) createdParents(ctx context.Context, s *Snapshot, existing, target string, guards []pathStep) (created []pathStep, _ error) {
	for dir := path.Dir(target); len(dir) > len(existing) && len(guards) > 0; dir = path.Dir(dir) {
		step := guards[len(guards)-1]
		if isBelow(dir, s.Path) {
			past := path.Join(s.Path, cfs.SnapshotsDirName, s.Name, strings.TrimPrefix(dir, s.Path))
			steps, err := c.pathSteps(ctx, past)
			if err != nil {
				return nil, err
			}
			if last := steps[len(steps)-1]; last.path == past && last.IsDir() {
				step = last
			}
		}
		created = append(created, step)
	}
	return created, nil
}

// pathSteps returns the inodes on a clean absolute path, from the root to the last that exists.
func (c *Client) pathSteps(ctx context.Context, name string) (steps []pathStep, _ error) {
	q, walked := &cfs.Query{Kind: cfs.QueryGetAttr, Ino: cfs.RootIno}, "/"
	for rest := strings.FieldsFunc(name, func(r rune) bool { return r == '/' }); ; rest = rest[1:] {
		a, err := c.conn().Query(ctx, q)
		if len(steps) > 0 && errors.Is(err, cfs.NotFound) {
			return steps, nil
		} else if err != nil {
			return nil, err
		}
		step := pathStep{Attr: a.Attr, path: walked}
		var acl []byte
		if step.IsDir() && !step.Ino.IsSnapshotsDir() {
			acl, err = c.Xattr(ctx, step.Ino, cfs.XattrACLAccess)
			if err != nil && !errors.Is(err, cfs.NoAttr) {
				return nil, err
			}
		}
		step.searchRights = newSearchRights(&step.Attr, acl)
		if steps = append(steps, step); len(rest) == 0 || !step.IsDir() || !cfs.ValidName(rest[0]) {
			return steps, nil
		}
		q, walked = &cfs.Query{Kind: cfs.QueryLookup, Dir: step.Ino, Name: rest[0]}, path.Join(walked, rest[0])
	}
}
