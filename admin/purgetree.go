package admin

import (
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// treePass says what a walk is doing with a tree of PurgeOptions.TreeDepth.
type treePass int

const (
	outsideTrees treePass = iota
	checkingTree          // the leader finds the open files and the uncommitted reads
	purgingTree           // the files are listed or removed
)

// errTreeInUse ends a pass over a tree.
var errTreeInUse = errors.New("the tree is in use")

// purgeTree purges a directory unless anything in it is in use. It reads the tree up to three
// times, because a tree may be too large to remember.
func (p *purger) purgeTree(ctx context.Context, top candidate, names []string) error {
	// A file outside the tree must not decide about it.
	if err := p.sendBatch(ctx); err != nil {
		return err
	}
	treePath, removed := path.Join(top.dirPath, top.Name), p.removed
	p.treeUsed = time.Time{}
	// The times come first, because the leader's check takes the files' leases from their clients.
	err := p.checkTimes(ctx, top.Dirent, len(treePath))
	if err == nil && p.opt.Delete {
		err = p.passOver(ctx, checkingTree, top.Ino, names)
	}
	if err == nil {
		err = p.passOver(ctx, purgingTree, top.Ino, names)
	}
	switch {
	case !errors.Is(err, errTreeInUse):
		return err
	case p.opt.Delete && p.removed > removed:
		p.result.StoppedTrees = append(p.result.StoppedTrees, treePath)
	default:
		p.result.KeptTrees++
	}
	return nil
}

// checkTimes returns errTreeInUse unless an entry and everything below it are old. That includes
// excluded files and other volumes. pathBytes is the length of the entry's path.
func (p *purger) checkTimes(ctx context.Context, e cfs.Dirent, pathBytes int) error {
	if !p.isOld(e.Attr) {
		return errTreeInUse
	}
	if used := p.lastUse(e.Attr); used.After(p.treeUsed) {
		p.treeUsed = used
	}
	switch {
	case !e.Attr.IsDir():
		return nil
	case pathBytes > maxPurgedPath: // The other passes could not check its files.
		return errTreeInUse
	}
	return p.eachEntry(ctx, e.Ino, func(child cfs.Dirent) error {
		p.noteProgress()
		return p.checkTimes(ctx, child, pathBytes+len("/")+len(child.Name))
	})
}

func (p *purger) passOver(ctx context.Context, pass treePass, dir cfs.Ino, names []string) error {
	p.pass = pass
	err := p.walk(ctx, dir, names)
	if err == nil {
		err = p.sendBatch(ctx)
	}
	p.pass = outsideTrees
	p.batch = nil // These files stay with the rest of their tree.
	return err
}

// checkFiles returns errTreeInUse unless the leader would remove all the files.
func (p *purger) checkFiles(ctx context.Context, files []*wirepb.PurgedFile) error {
	start := time.Now()
	reply, _, err := p.request(ctx, wirepb.Use_CHECK, files)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(reply.Results, func(r *wirepb.PurgeResult) bool { return !r.Removed }) {
		return errTreeInUse
	}
	return p.rest(ctx, start)
}
