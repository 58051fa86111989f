package provision

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
)

// collectInterval is the longest pause between two runs of the collector.
const collectInterval = 5 * time.Minute

func (p *Provisioner) wakeCollector() {
	select {
	case p.garbage <- struct{}{}:
	default:
	}
}

func (p *Provisioner) runCollector() {
	for p.ctx.Err() == nil {
		pause := collectInterval
		if err := p.collect(p.ctx); err != nil && p.ctx.Err() == nil {
			p.cfg.Logger.Warn("cannot purge deleted volumes", "err", err)
			pause = admin.DefaultTimeout
		}
		if p.undecided.Swap(false) {
			pause = admin.DefaultTimeout
		}
		select {
		case <-p.garbage:
		case <-time.After(pause):
		case <-p.ctx.Done():
		}
	}
}

// collect removes abandoned builds, their temporary snapshots, and deleted volumes.
func (p *Provisioner) collect(ctx context.Context) error {
	p.mu.Lock()
	for id, b := range p.builds {
		if time.Since(b.requested) > abandonAfter {
			b.cancel()
			delete(p.builds, id)
		}
	}
	p.mu.Unlock()

	// Snapshots do not replicate, so this site has taken them all.
	temporary, err := p.snapshots(ctx, func(id handle.Snapshot) bool { return strings.HasPrefix(id.Name, clonePrefix) })
	errs := []error{err}
	for _, s := range temporary {
		unused, err := p.isAbandoned(ctx, strings.TrimPrefix(s.ID.Name, clonePrefix))
		if unused {
			_, err = p.admin.DeleteSnapshot(ctx, s.path, s.ID.Name)
		}
		errs = append(errs, err)
	}
	for name := range p.classes {
		class, err := p.class(ctx, name)
		if err == nil {
			err = errors.Join(p.sweepStaging(ctx, class), p.emptyTrash(ctx, class))
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// isAbandoned reports whether no controller of this site can complete a build any more.
func (p *Provisioner) isAbandoned(ctx context.Context, name string) (bool, error) {
	if p.hasBuild(func(b *build) bool { return b.name == name }) {
		return false, nil
	}
	running, err := p.owners.otherIsRunning(ctx, name)
	if running {
		p.undecided.Store(true)
	}
	return !running && err == nil, err
}

func (p *Provisioner) logForeign(parent dir, name string) {
	p.cfg.Logger.Info("leaving an entry that the other site may have begun", "path", path.Join(parent.path, name))
}

func (p *Provisioner) sweepStaging(ctx context.Context, class dir) error {
	staging, err := p.lookup(ctx, class, stagingDir)
	if err != nil {
		return ignoreMissing(err)
	}
	return forEachEntry(ctx, p.fs, staging.ino, func(e cfs.Dirent) error {
		if local, err := p.owners.isLocal(ctx, e.Name); err != nil {
			return err
		} else if !local {
			p.logForeign(staging, e.Name)
			return nil
		}
		if abandoned, err := p.isAbandoned(ctx, e.Name); !abandoned {
			return err
		}
		return p.moveToTrash(ctx, class, staging, e.Name)
	})
}

// emptyTrash uses a session of its own, which batches the removals.
func (p *Provisioner) emptyTrash(ctx context.Context, class dir) error {
	trash, err := p.lookup(ctx, class, trashDir)
	if err != nil {
		return ignoreMissing(err)
	}
	cfg := p.cfg
	cfg.WriteBehind = true
	var fs *client.Client
	err = forEachEntry(ctx, p.fs, trash.ino, func(e cfs.Dirent) error {
		purge, err := p.owners.mayPurge(ctx, e.Name)
		if purge && fs == nil {
			fs, err = client.New(ctx, cfg)
		}
		switch {
		case err != nil:
			return err
		case !purge:
			p.logForeign(trash, e.Name)
			return nil
		}
		return removeTree(ctx, fs, trash.ino, e)
	})
	if fs != nil {
		err = errors.Join(err, closeSession(fs))
	}
	return err
}

// removeTree removes an entry and all below it, except for the directories that have snapshots.
func removeTree(ctx context.Context, fs *client.Client, parent cfs.Ino, e cfs.Dirent) error {
	if e.Mode&cfs.ModeType != cfs.ModeDir {
		return removeFile(ctx, fs, parent, e.Name)
	}
	err := forEachEntry(ctx, fs, e.Ino, func(child cfs.Dirent) error { return removeTree(ctx, fs, e.Ino, child) })
	if err != nil {
		return err
	}
	if err := fs.Rmdir(ctx, cfs.Cred{}, parent, e.Name); !errors.Is(err, cfs.NotEmpty) {
		return err
	}
	return nil
}

// removeFile removes an entry that is not a directory.
func removeFile(ctx context.Context, fs *client.Client, parent cfs.Ino, name string) error {
	// A removal is batched only if the file's attributes are cached, and a listing may leave them
	// out. The lookup then fetches them, together with those of the next entries.
	if _, err := fs.Lookup(ctx, parent, name); err != nil {
		return err
	}
	return fs.Unlink(ctx, cfs.Cred{}, parent, name)
}

// forEachEntry visits all entries of a directory, and returns the first error that is not due to a
// vanished entry.
func forEachEntry(ctx context.Context, fs *client.Client, parent cfs.Ino, visit func(cfs.Dirent) error) (first error) {
	for after := ""; ctx.Err() == nil; {
		entries, err := fs.ReadDirAfter(ctx, parent, after)
		if err != nil || len(entries) == 0 {
			return cmp.Or(first, err)
		}
		for _, e := range entries {
			first, after = cmp.Or(first, ignoreMissing(visit(e))), e.Name
		}
	}
	return ctx.Err()
}
