package filebackup

import (
	"context"
	"errors"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

// damagedFiles are the files that restic has failed to restore. They may exist with wrong content,
// so they must not replace anything.
type damagedFiles struct {
	paths map[escaped]bool // relative to the directory that was backed up
	// settings is set if the file settingsName is damaged.
	settings bool
	// unknown is set if restic has failed on something that cannot be found by its name.
	unknown bool
}

// add takes a path in restic's snapshot.
func (d *damagedFiles) add(item string) {
	if item == "/"+settingsName || item == "/"+omittedName { // readOmitted reports the latter.
		d.settings = d.settings || item == "/"+settingsName
		return
	}
	rel, ok := strings.CutPrefix(item, "/"+filesName+"/")
	if !ok || strings.Contains(rel, "\uFFFD") {
		d.unknown = true
		return
	}
	d.addPath(escaped(rel))
}

func (d *damagedFiles) addPath(rel escaped) {
	if d.paths == nil {
		d.paths = map[escaped]bool{}
	}
	d.paths[rel] = true
}

// contains reports whether an absolute path in a backup of dir is damaged, or lies below one.
func (d *damagedFiles) contains(dir, name string) bool {
	rel, ok := dirsettings.Relative(dir, name)
	return ok && (&selection{paths: d.paths}).contains(rel)
}

// inodes returns the damaged inodes in a restored tree, which stand for their hard links too.
func (d *damagedFiles) inodes(ctx context.Context, c *client.Client, root cfs.Ino) (map[cfs.Ino]bool, error) {
	if d.unknown {
		return nil, restic.ErrFilesFailed
	}
	inodes := map[cfs.Ino]bool{}
	for rel := range d.paths {
		ino, err := lookupPath(ctx, c, root, rel)
		if err != nil {
			return nil, err
		}
		inodes[ino] = true
	}
	return inodes, nil
}

// lookupPath returns the inode at a path below root, or 0 if there is none.
func lookupPath(ctx context.Context, c *client.Client, root cfs.Ino, rel escaped) (cfs.Ino, error) {
	for _, name := range exclude.SplitPath(string(rel)) {
		a, err := c.Lookup(ctx, root, name)
		if errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.NotDir) {
			return 0, nil
		} else if err != nil {
			return 0, err
		}
		root = a.Ino
	}
	return root, nil
}
