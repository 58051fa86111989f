package provision

import (
	"context"
	"encoding/json"
	"errors"
	"path"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
)

const (
	stagingDir = ".csi-new"
	trashDir   = ".csi-trash"
)

// record marks a directory as a dynamic volume. A snapshot keeps the record that it was taken with.
type record struct {
	Bytes  int64  `json:"bytes"`            // 0 if there is no limit
	Source string `json:"source,omitempty"` // the ID of the cloned volume or snapshot
	Claim
}

// Claim names the Kubernetes object for which a volume was created, if that is known.
type Claim struct {
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"claim,omitempty"`
}

// Provisioner manages the dynamic volumes of some classes. Its methods are idempotent. The caller
// must serialize the calls for one volume, and those for one snapshot name.
type Provisioner struct {
	cfg     client.Config
	classes map[string]string
	admin   *admin.Client
	fs      *client.Client
	owners  ownership

	ctx     context.Context // of the builds and the collector
	cancel  context.CancelFunc
	workers sync.WaitGroup
	garbage chan struct{} // wakes the collector
	// undecided is set if the collector has left a build to another controller, which may have died.
	undecided atomic.Bool

	mu     sync.Mutex
	builds map[handle.Volume]*build
}

// Open connects as an administrator and starts the collector. classes maps the name of each class
// to its clean absolute path. cfg.Logger must be set.
func Open(ctx context.Context, cfg client.Config, classes map[string]string) (_ *Provisioner, err error) {
	cfg.Name, cfg.NoAtime, cfg.Housekeeping = "cfs-csi controller", true, true
	p := &Provisioner{cfg: cfg, classes: classes, garbage: make(chan struct{}, 1), builds: map[handle.Volume]*build{}}
	if p.admin, err = admin.New(admin.Config{Servers: cfg.Servers, TLS: cfg.TLS, Name: cfg.Name, Network: cfg.Network}); err != nil {
		return nil, err
	}
	if p.fs, err = client.New(ctx, cfg); err != nil {
		return nil, errors.Join(err, p.admin.Close())
	}
	p.owners = ownership{newOwner(p.fs.ClusterIdentity()), p.fs, p.admin}
	p.ctx, p.cancel = context.WithCancel(context.WithoutCancel(ctx))
	p.workers.Go(p.runCollector)
	return p, nil
}

// Close abandons the builds in progress and disconnects.
func (p *Provisioner) Close() error {
	p.cancel()
	p.workers.Wait()
	return errors.Join(closeSession(p.fs), p.admin.Close())
}

func closeSession(c *client.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), admin.DefaultTimeout)
	defer cancel()
	return c.Close(ctx)
}

// dir is a directory of the cluster.
type dir struct {
	path string
	ino  cfs.Ino
}

// class returns the directory of a class. If that is unknown or missing, the error is of kind
// cfs.Conflict, so that a wrong configuration does not pass for a deleted volume.
func (p *Provisioner) class(ctx context.Context, name string) (dir, error) {
	at, ok := p.classes[name]
	if !ok {
		return dir{}, cfs.Errorf("", cfs.Conflict, "the controller has no class %q", name)
	}
	attr, err := p.admin.Lookup(ctx, at)
	if errors.Is(err, cfs.NotFound) {
		err = cfs.Errorf("", cfs.Conflict, `class %q has no directory: run "cfs admin volume create %s"`, name, at)
	}
	return dir{at, attr.Ino}, err
}

func (p *Provisioner) lookup(ctx context.Context, parent dir, name string) (dir, error) {
	attr, err := p.fs.Lookup(ctx, parent.ino, name)
	return dir{path.Join(parent.path, name), attr.Ino}, err
}

// ensureDir returns a private subdirectory, and creates it if it is missing.
func (p *Provisioner) ensureDir(ctx context.Context, parent dir, name string) (dir, error) {
	if d, err := p.lookup(ctx, parent, name); !errors.Is(err, cfs.NotFound) {
		return d, err
	}
	if _, err := p.fs.Create(ctx, cfs.Cred{}, parent.ino, name, cfs.ModeDir|0o700, 0, "", true); err != nil && !errors.Is(err, cfs.Exists) {
		return dir{}, err
	}
	return p.lookup(ctx, parent, name)
}

// volume is a complete dynamic volume.
type volume struct {
	dir
	record
	class dir
}

// find returns a dynamic volume. A directory without a record counts as missing.
func (p *Provisioner) find(ctx context.Context, id handle.Volume) (v volume, err error) {
	if id.Static() {
		return v, cfs.Errorf("", cfs.Invalid, `%q is a static volume: manage it with "cfs admin"`, id)
	}
	if v.class, err = p.class(ctx, id.Class); err != nil {
		return v, err
	}
	if v.dir, err = p.lookup(ctx, v.class, id.Name); err == nil {
		v.record, err = p.readRecord(ctx, v.ino)
	}
	if isMissing(err) {
		err = cfs.Errorf("", cfs.NotFound, "volume %q does not exist", id)
	}
	return v, err
}

func isMissing(err error) bool {
	return errors.Is(err, cfs.NotFound) || errors.Is(err, cfs.NoAttr) || errors.Is(err, cfs.Stale)
}

func ignoreMissing(err error) error {
	if isMissing(err) {
		return nil
	}
	return err
}

func (p *Provisioner) readRecord(ctx context.Context, ino cfs.Ino) (r record, err error) {
	text, err := p.admin.Xattr(ctx, ino, cfs.XattrClaim)
	if err == nil && json.Unmarshal(text, &r) != nil {
		err = cfs.Errorf("", cfs.Corrupt, "inode %d has an invalid attribute %s", ino, cfs.XattrClaim)
	}
	return r, err
}

func (p *Provisioner) writeRecord(ctx context.Context, ino cfs.Ino, r record) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return p.fs.SetXattr(ctx, cfs.Cred{}, ino, cfs.XattrClaim, text, 0)
}

// Check returns an error of kind cfs.NotFound unless a dynamic or static volume exists.
func (p *Provisioner) Check(ctx context.Context, id handle.Volume) error {
	class, err := p.class(ctx, id.Class)
	if err == nil {
		_, err = p.admin.Lookup(ctx, path.Join(class.path, id.Dir()))
	}
	return err
}

// Expand raises a volume's quota to at least size, and returns its capacity.
func (p *Provisioner) Expand(ctx context.Context, id handle.Volume, size int64) (int64, error) {
	v, err := p.find(ctx, id)
	if err != nil || v.Bytes == 0 || v.Bytes >= size {
		return max(v.Bytes, size), err
	}
	current, err := p.admin.Volume(ctx, v.path)
	if err != nil {
		return 0, err
	}
	quota := cfs.Quota{Bytes: max(uint64(size), current.QuotaBytes), Inodes: current.QuotaInodes}
	if _, err := p.admin.SetQuota(ctx, v.path, quota); err != nil {
		return 0, err
	}
	v.Bytes = size
	return size, p.writeRecord(ctx, v.ino, v.record)
}

// Delete deletes a dynamic volume, and purges its files in the background. Its snapshots stay. It
// does nothing to any other directory.
func (p *Provisioner) Delete(ctx context.Context, id handle.Volume) error {
	if id.Static() {
		return nil
	}
	v, err := p.find(ctx, id)
	if err != nil {
		return ignoreMissing(err)
	}
	defer p.wakeCollector()
	return p.moveToTrash(ctx, v.class, v.class, id.Name)
}

func (p *Provisioner) moveToTrash(ctx context.Context, class, parent dir, name string) error {
	trash, err := p.ensureDir(client.WithInodeExemption(ctx), class, trashDir)
	if err != nil {
		return err
	}
	volume, _, _ := strings.Cut(name, "@")
	return p.fs.Rename(ctx, cfs.Cred{}, parent.ino, name, trash.ino, p.owners.self.uniqueName(volume), unix.RENAME_NOREPLACE)
}
