package provision

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
)

// Snapshot describes a snapshot of a dynamic volume.
type Snapshot struct {
	ID      handle.Snapshot
	Created time.Time
	Bytes   int64 // the volume's capacity at that time

	path string // of the volume, which may be in the trash
	root cfs.Ino
}

// volumeAt returns the ID that a complete or deleted volume at a path would have.
func (p *Provisioner) volumeAt(at string) (handle.Volume, bool) {
	parent, name := path.Dir(at), path.Base(at)
	if path.Base(parent) == trashDir {
		parent = path.Dir(parent)
		name, _, _ = strings.Cut(name, "@")
	}
	for class, classPath := range p.classes {
		if classPath == parent {
			return handle.Volume{Class: class, Name: name}, true
		}
	}
	return handle.Volume{}, false
}

// Snapshots returns the snapshots that satisfy match, ordered by ID.
func (p *Provisioner) Snapshots(ctx context.Context, match func(handle.Snapshot) bool) ([]Snapshot, error) {
	return p.snapshots(ctx, func(id handle.Snapshot) bool {
		_, err := handle.ParseSnapshot(id.String())
		return err == nil && match(id)
	})
}

// snapshots is like Snapshots, but includes the temporary ones.
func (p *Provisioner) snapshots(ctx context.Context, match func(handle.Snapshot) bool) (found []Snapshot, _ error) {
	all, err := p.admin.Snapshots(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, s := range all {
		volume, ok := p.volumeAt(s.Path)
		id := handle.Snapshot{Volume: volume, Name: s.Name}
		if !ok || !match(id) {
			continue
		}
		if r, err := p.readRecord(ctx, s.Root); err == nil {
			found = append(found, Snapshot{id, s.Created, r.Bytes, s.Path, s.Root})
		} else if !isMissing(err) {
			return nil, err
		}
	}
	slices.SortFunc(found, func(a, b Snapshot) int { return cmp.Compare(a.ID.String(), b.ID.String()) })
	return found, nil
}

func (p *Provisioner) findSnapshot(ctx context.Context, id handle.Snapshot) (Snapshot, error) {
	if _, err := p.class(ctx, id.Volume.Class); err != nil {
		return Snapshot{}, err
	}
	found, err := p.snapshots(ctx, func(other handle.Snapshot) bool { return other == id })
	if len(found) == 0 {
		return Snapshot{}, cmp.Or(err, error(cfs.Errorf("", cfs.NotFound, "snapshot %q does not exist", id)))
	}
	return found[0], nil
}

// CreateSnapshot takes a snapshot. If another volume has one of that name, the error is of kind
// cfs.Exists.
func (p *Provisioner) CreateSnapshot(ctx context.Context, id handle.Snapshot) (Snapshot, error) {
	switch found, err := p.snapshots(ctx, func(other handle.Snapshot) bool { return other.Name == id.Name }); {
	case err != nil:
		return Snapshot{}, err
	case len(found) == 0:
		return p.takeSnapshot(ctx, id)
	case found[0].ID != id:
		return Snapshot{}, cfs.Errorf("", cfs.Exists, "the name belongs to the snapshot %q", found[0].ID)
	default:
		return found[0], nil
	}
}

func (p *Provisioner) takeSnapshot(ctx context.Context, id handle.Snapshot) (Snapshot, error) {
	v, err := p.find(ctx, id.Volume)
	if err != nil {
		return Snapshot{}, err
	}
	if !strings.HasPrefix(id.Name, clonePrefix) {
		if err := p.recordUsage(ctx, v, id.Name); err != nil { // The site may be read-only.
			p.cfg.Logger.Info("cannot record the size of a snapshot", "snapshot", id, "err", err)
		}
	}
	s, err := p.admin.CreateSnapshot(ctx, v.path, id.Name)
	if err != nil {
		return Snapshot{}, err
	}
	// The volume may have been deleted and partly purged before the snapshot was taken.
	if s.Path != v.path {
		_, err := p.admin.DeleteSnapshot(ctx, s.Path, id.Name)
		return Snapshot{}, cmp.Or(err, error(cfs.Errorf("", cfs.NotFound, "volume %q has been deleted", id.Volume)))
	}
	return Snapshot{id, s.Created, v.Bytes, s.Path, s.Root}, nil
}

// DeleteSnapshot deletes a snapshot. While it is being cloned, the error is of kind cfs.Conflict.
func (p *Provisioner) DeleteSnapshot(ctx context.Context, id handle.Snapshot) error {
	if p.hasBuild(func(b *build) bool { return b.Source == id && b.running() }) {
		return cfs.Errorf("", cfs.Conflict, "snapshot %q is being cloned", id)
	}
	s, err := p.findSnapshot(ctx, id)
	if err != nil {
		return ignoreMissing(err)
	}
	defer p.wakeCollector()
	if _, err = p.admin.DeleteSnapshot(ctx, s.path, id.Name); isMissing(err) {
		return cfs.Errorf("", cfs.Busy, "volume %q is being deleted", id.Volume)
	}
	return err
}
