package admin

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// sharedBits are the bits of a directory's mode that let users besides its owner list or enter it.
const sharedBits = 0o055

// pathStep is an inode on a path, with what decides who gets past it.
type pathStep struct {
	cfs.Attr
	path string
	acl  string
}

func (s *pathStep) admitsAll() bool { return s.Mode&sharedBits == sharedBits && s.acl == "" }

// admitsNoMoreThan reports whether everyone who gets past s would get past other. It errs towards
// false.
func (s *pathStep) admitsNoMoreThan(other *pathStep) bool {
	if s.UID != other.UID && s.UID != 0 {
		return false
	}
	shared := s.Mode & sharedBits
	sameUsers := s.GID == other.GID && s.acl == other.acl
	return shared == 0 || sameUsers && shared&^other.Mode == 0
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
		if !g.admitsAll() && !slices.ContainsFunc(covers, func(step pathStep) bool { return step.admitsNoMoreThan(&g) }) {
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
		if step.IsDir() && !step.Ino.IsSnapshotsDir() {
			acl, err := c.Xattr(ctx, step.Ino, cfs.XattrACLAccess)
			if err != nil && !errors.Is(err, cfs.NoAttr) {
				return nil, err
			}
			step.acl = string(acl)
		}
		if steps = append(steps, step); len(rest) == 0 || !step.IsDir() || !cfs.ValidName(rest[0]) {
			return steps, nil
		}
		q, walked = &cfs.Query{Kind: cfs.QueryLookup, Dir: step.Ino, Name: rest[0]}, path.Join(walked, rest[0])
	}
}
