package provision

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
	"github.com/claudefs/claudefs/perm"
)

const (
	// buildWait is how long Create waits for a build.
	buildWait = 5 * time.Second
	// abandonAfter is how long a build is kept without a request for it.
	abandonAfter = 30 * time.Minute
	// maxClones bounds the running clones, each of which has a session.
	maxClones = 8
	// clonePrefix starts the name of the temporary snapshot from which a volume is cloned.
	clonePrefix = ".csi-clone-"
)

// Request describes a new volume.
type Request struct {
	Volume handle.Volume
	// Bytes and LimitBytes bound the capacity. Zero means no bound.
	Bytes, LimitBytes int64
	// Source is the snapshot to clone. Without a name it selects the volume's current content, and
	// if it is zero the new volume is empty.
	Source handle.Snapshot
	Claim  Claim
	// Open lets all users of a mount enter the volume. Otherwise only its pods and root can.
	Open bool
}

func (r Request) isClone() bool { return r.Source != handle.Snapshot{} }

func (r Request) sourceID() string {
	switch {
	case !r.isClone():
		return ""
	case r.Source.Name == "":
		return r.Source.Volume.String()
	}
	return r.Source.String()
}

func (r Request) matches(rec record) bool {
	size := cmp.Or(rec.Bytes, math.MaxInt64)
	return rec.Source == r.sourceID() && size >= r.Bytes && size <= cmp.Or(r.LimitBytes, math.MaxInt64)
}

// build is the preparation of a volume in the staging directory. It outlives the request.
type build struct {
	Request
	name      string    // in the staging directory
	requested time.Time // guarded by Provisioner.mu
	need      usage     // of a clone; likewise
	cancel    context.CancelFunc

	done    chan struct{} // closed when the fields below are final
	staging dir
	size    int64
	err     error
}

func (b *build) running() bool {
	select {
	case <-b.done:
		return false
	default:
		return true
	}
}

// Create creates a volume and returns its capacity, or 0 if it has no limit. If that takes long,
// the error is of kind cfs.Busy, and the caller must repeat the request. Only a call of Create
// completes a volume, so one that is no longer wanted does not leak.
func (p *Provisioner) Create(ctx context.Context, req Request) (int64, error) {
	if _, ok := p.classes[req.Volume.Class]; !ok {
		return 0, cfs.Errorf("", cfs.Invalid, "unknown class %q: want one of %q", req.Volume.Class, slices.Sorted(maps.Keys(p.classes)))
	}
	v, err := p.find(ctx, req.Volume)
	if err == nil && !req.matches(v.record) {
		return 0, cfs.Errorf("", cfs.Exists, "volume %q exists with another size or source", req.Volume)
	}
	if !errors.Is(err, cfs.NotFound) {
		return v.Bytes, err
	}
	b, err := p.startBuild(req, v.class)
	if err != nil {
		return 0, err
	}
	select {
	case <-b.done:
	case <-time.After(buildWait):
		return 0, cfs.Errorf("", cfs.Busy, "volume %q is still being created", req.Volume)
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if err = b.err; err == nil {
		err = p.fs.Rename(ctx, cfs.Cred{}, b.staging.ino, b.name, v.class.ino, req.Volume.Name, unix.RENAME_NOREPLACE)
	}
	p.mu.Lock()
	delete(p.builds, req.Volume)
	p.mu.Unlock()
	if err != nil || req.isClone() {
		p.wakeCollector()
	}
	if errors.Is(err, cfs.Exists) { // Another controller may have served the same request.
		if v, findErr := p.find(ctx, req.Volume); findErr == nil && req.matches(v.record) {
			return v.Bytes, nil
		}
	}
	return b.size, err
}

// startBuild returns the build for a request, and starts it if there is none.
func (p *Provisioner) startBuild(req Request, class dir) (*build, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.builds[req.Volume]; b != nil {
		if b.Request != req {
			return nil, cfs.Errorf("", cfs.Exists, "volume %q is being created with another size or source", req.Volume)
		}
		b.requested = time.Now()
		return b, nil
	}
	clones := 0
	for _, b := range p.builds {
		if b.isClone() && b.running() {
			clones++
		}
	}
	if req.isClone() && clones >= maxClones {
		return nil, cfs.Errorf("", cfs.Busy, "waiting for one of %d running clones to finish", clones)
	}
	ctx, cancel := context.WithCancel(p.ctx)
	b := &build{Request: req, name: p.owners.self.uniqueName(req.Volume.Name), requested: time.Now(), cancel: cancel, done: make(chan struct{})}
	p.builds[req.Volume] = b
	p.workers.Go(func() {
		defer close(b.done)
		defer cancel()
		b.err = p.runBuild(ctx, b, class)
	})
	return b, nil
}

// hasBuild reports whether any build satisfies match.
func (p *Provisioner) hasBuild(match func(*build) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Values(p.builds)), match)
}

func (p *Provisioner) runBuild(ctx context.Context, b *build, class dir) (err error) {
	if err := p.owners.announce(ctx); err != nil {
		return err
	}
	if b.staging, err = p.ensureDir(ctx, class, stagingDir); err != nil {
		return err
	}
	b.size = cmp.Or(b.Bytes, b.LimitBytes)
	create := p.createEmpty
	if b.isClone() {
		create = p.createClone
	}
	v, err := create(ctx, b, path.Join(b.staging.path, b.name))
	if err != nil {
		return err
	}
	if !b.Open {
		// Pods get the data directory by a bind mount, so they need no access to its parent. Until
		// the volume is complete, the staging directory keeps other users out. A chmod would only
		// mask inherited ACL entries, and admitting one user with setfacl would revive them all.
		if err := p.fs.SetXattr(ctx, cfs.Cred{}, v.Ino, cfs.XattrACLAccess, perm.ModeACL(0o700).Encode(), 0); err != nil {
			return err
		}
	}
	return p.writeRecord(ctx, v.Ino, record{Bytes: b.size, Source: b.sourceID(), Claim: b.Claim})
}

func (p *Provisioner) createEmpty(ctx context.Context, b *build, at string) (*admin.Volume, error) {
	v, err := p.admin.CreateVolume(ctx, at, cfs.Quota{Bytes: uint64(b.size)}, admin.Options{Wait: true})
	if err == nil { // A pod may run as any user.
		_, err = p.fs.Create(ctx, cfs.Cred{}, v.Ino, handle.DataDir, cfs.ModeDir|0o777, 0, "", true)
	}
	return v, err
}

// createClone sets the quota last, because a full source can be slightly over its own.
func (p *Provisioner) createClone(ctx context.Context, b *build, at string) (*admin.Volume, error) {
	source, err := p.cloneSource(ctx, b)
	if err != nil {
		return nil, err
	}
	if b.size = cmp.Or(b.size, source.Bytes); b.size < source.Bytes {
		return nil, cfs.Errorf("", cfs.Range, "%d bytes are less than the source's %d", b.size, source.Bytes)
	}
	if _, err := p.admin.CreateVolume(ctx, at, cfs.Quota{}, admin.Options{Wait: true}); err != nil {
		return nil, err
	}
	job := treecopy.Job{Root: source.root, Dir: source.path, Sub: handle.DataDir, To: path.Join(at, handle.DataDir)}
	if _, err := treecopy.Run(ctx, p.cfg, job); err != nil {
		return nil, err
	}
	return p.admin.SetQuota(ctx, at, cfs.Quota{Bytes: uint64(b.size)})
}

// cloneSource admits a clone, and returns the snapshot to copy. The collector deletes a temporary
// one.
func (p *Provisioner) cloneSource(ctx context.Context, b *build) (s Snapshot, err error) {
	var need usage
	if b.Source.Name != "" {
		if s, err = p.findSnapshot(ctx, b.Source); err == nil {
			need, err = p.recordedUsage(ctx, s)
		}
	} else {
		var v volume
		if v, err = p.find(ctx, b.Source.Volume); err == nil {
			need, err = p.usageOf(ctx, v)
		}
	}
	if err == nil {
		err = p.admitClone(ctx, b, need)
	}
	if err != nil || b.Source.Name != "" {
		return s, err
	}
	return p.takeSnapshot(ctx, handle.Snapshot{Volume: b.Source.Volume, Name: clonePrefix + b.name})
}
