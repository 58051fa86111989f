package provision

import (
	"cmp"
	"context"
	"errors"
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

	unused, err := p.snapshots(ctx, func(id handle.Snapshot) bool {
		name, temporary := strings.CutPrefix(id.Name, clonePrefix)
		return temporary && !p.isBuilding(name)
	})
	errs := []error{err}
	for _, s := range unused {
		_, err := p.admin.DeleteSnapshot(ctx, s.path, s.ID.Name)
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

func (p *Provisioner) isBuilding(name string) bool {
	return p.hasBuild(func(b *build) bool { return b.name == name })
}

func (p *Provisioner) sweepStaging(ctx context.Context, class dir) error {
	staging, err := p.lookup(ctx, class, stagingDir)
	if err != nil {
		return ignoreMissing(err)
	}
	return forEachEntry(ctx, p.fs, staging.ino, func(e cfs.Dirent) error {
		if p.isBuilding(e.Name) {
			return nil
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
	if entries, err := p.fs.ReadDirAfter(ctx, trash.ino, ""); len(entries) == 0 {
		return err
	}
	cfg := p.cfg
	cfg.WriteBehind = true
	fs, err := client.New(ctx, cfg)
	if err != nil {
		return err
	}
	return errors.Join(removeEntries(ctx, fs, trash.ino), closeSession(fs))
}

// removeEntries empties a directory, except for the directories that have snapshots.
func removeEntries(ctx context.Context, fs *client.Client, parent cfs.Ino) error {
	return forEachEntry(ctx, fs, parent, func(e cfs.Dirent) error {
		if e.Mode&cfs.ModeType != cfs.ModeDir {
			return fs.Unlink(ctx, cfs.Cred{}, parent, e.Name)
		}
		if err := removeEntries(ctx, fs, e.Ino); err != nil {
			return err
		}
		if err := fs.Rmdir(ctx, cfs.Cred{}, parent, e.Name); !errors.Is(err, cfs.NotEmpty) {
			return err
		}
		return nil
	})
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
