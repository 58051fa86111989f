package node

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta"
)

// stagingDir is where Restore builds a data directory. It lies inside that directory, which may be
// a mount point.
const stagingDir = "restore.partial"

// RestoreConfig describes a restore. Only From and DataDir are required.
type RestoreConfig struct {
	From    string // the backup file
	DataDir string // must be absent, or empty except for the server's device file
	// KeyFile holds the key of a backup that is not encrypted with a master key. The default is From
	// with the suffix ".key".
	KeyFile    string
	MasterKeys *MasterKeys
	// ClusterID, if set, must be the name of the backup's cluster.
	ClusterID string
	// NodeID is the server to restore. The default is the owner of Devices, or else the first voter.
	NodeID cfs.NodeID
	// NodeName is recorded in the data directory. It needs NodeID or a device.
	NodeName string
	// Devices are checked against the backup, and recorded in the data directory.
	Devices []string
	// After is the number of the cluster's last recovery or restore, if that followed the backup.
	After uint32
	// UseDefaults opens the plain HTTP port by default, as Config.UseDefaults does in a new directory.
	UseDefaults bool
	Logger      *slog.Logger // nil discards
}

// Restored describes the result of Restore.
type Restored struct {
	ClusterID  string
	NodeID     cfs.NodeID
	TLS        bool
	Encrypted  bool
	BackupID   uint64
	BackupTime time.Time
	Recoveries uint32     // the cluster's recovery count, including this restore
	Others     []cfs.Node // the servers that have to rejoin
}

// Restore creates the data directory of a server from a backup. The server becomes the cluster's
// only voter. Restore verifies the whole backup first, and leaves nothing behind after an error.
func Restore(ctx context.Context, cfg RestoreConfig) (_ *Restored, err error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.From == "" || cfg.DataDir == "" {
		return nil, cfs.Errorf("restore", cfs.Usage, "a backup file and a data directory are required")
	}
	if err := checkEmpty(cfg.DataDir); err != nil {
		return nil, err
	}
	f, err := backup.Open(cfg.From)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r := &restore{cfg: cfg, opts: raftmeta.RestoreOptions{File: f, After: cfg.After}}
	if err := r.checkBackup(ctx); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.devices.closeDevices()) }()
	if err := r.openDevices(); err != nil {
		return nil, err
	}
	if r.cfg.NodeID == 0 && cfg.NodeName != "" {
		return nil, cfs.Errorf("node id", cfs.Usage, "a backup has no node names: pass the number of %s, or its devices with --device", cfg.NodeName)
	}
	r.cfg.NodeID = cmp.Or(r.cfg.NodeID, f.Voter)
	m, err := r.install(ctx)
	if err != nil {
		return nil, err
	}
	return &Restored{
		ClusterID: m.ClusterID, NodeID: r.cfg.NodeID, TLS: !m.TLSOff, Encrypted: m.Encryption.Key != 0,
		BackupID: f.ID, BackupTime: time.Unix(0, f.CreatedNS), Recoveries: m.Settings.Recoveries,
		Others: slices.DeleteFunc(slices.Clone(m.Nodes), func(n cfs.Node) bool { return n.ID == r.cfg.NodeID }),
	}, nil
}

// restore is the state of one call of Restore.
type restore struct {
	cfg     RestoreConfig
	opts    raftmeta.RestoreOptions
	devices deviceSet
	// deviceFile is the absolute path of the device file in the data directory, if there is one.
	deviceFile string
}

// checkEmpty refuses a directory with anything but a device file and the remains of an interrupted
// restore.
func checkEmpty(dir string) error {
	op := "data directory " + dir
	entries, err := hostfs.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	for _, e := range entries {
		if !slices.Contains([]string{stagingDir, deviceFileName, "lost+found"}, e.Name()) {
			return cfs.Errorf(op, cfs.NotEmpty, "not empty (it has %q), and a restore never replaces data: move the contents aside", e.Name())
		}
	}
	return nil
}

// checkNoRestore keeps a server from treating the directory of an unfinished restore as a new one.
func checkNoRestore(dir string) error {
	staging := filepath.Join(dir, stagingDir)
	if _, err := hostfs.Lstat(staging); err != nil {
		return nil
	}
	return cfs.Errorf("data directory "+dir, cfs.Usage,
		`a restore is running or was interrupted: let it finish, repeat "cfs server restore", or remove %s`, staging)
}

// checkBackup finds the backup's key, and verifies the whole file.
func (r *restore) checkBackup(ctx context.Context) (err error) {
	f, op := r.opts.File, "backup "+r.cfg.From
	if r.cfg.ClusterID != "" && r.cfg.ClusterID != f.ClusterID() {
		return cfs.Errorf(op, cfs.WrongCluster, "it belongs to cluster %q, not %q", f.ClusterID(), r.cfg.ClusterID)
	}
	if f.Level > uint32(cfs.MaxLevel) {
		return cfs.Errorf(op, cfs.Unsupported, "it has feature level %d, but this version supports only %s: install a newer version", f.Level, cfs.SupportedLevels())
	}
	if r.opts.Key, err = f.FindKey(ctx, r.cfg.MasterKeys, r.cfg.KeyFile); err != nil {
		return err
	}
	if err := f.Verify(ctx, r.opts.Key); err != nil {
		return err
	}
	return CheckClusterID(f.ClusterID())
}

// openDevices refuses devices that do not belong to the backup's cluster and to one node.
func (r *restore) openDevices() error {
	f, server := r.opts.File, &Config{DataDir: r.cfg.DataDir, Devices: slices.Clone(r.cfg.Devices), Logger: r.cfg.Logger}
	if path, err := filepath.Abs(server.deviceFile()); err == nil && server.hasDeviceFile() {
		if r.deviceFile = path; !server.names(path) {
			server.Devices = append(server.Devices, path)
		}
	}
	for _, path := range server.Devices {
		abs, err := filepath.Abs(path)
		if err != nil || path == "" {
			return cfs.Errorf("devices", cfs.Usage, "invalid path %q", path)
		}
		c, err := r.devices.open(server, abs)
		if c != nil {
			r.devices.opened = append(r.devices.opened, c)
		}
		if err != nil {
			return err
		}
		r.cfg.NodeID = cmp.Or(r.cfg.NodeID, c.sb.Device.Node())
		switch op, bound := "device "+path, c.identity(); {
		case c.blank:
			return cfs.Errorf(op, cfs.Invalid, "it is not a ClaudeFS device: name only the server's old devices")
		case c.sb.ClusterID != f.ClusterID():
			return cfs.Errorf(op, cfs.WrongCluster, "it belongs to cluster %q, but the backup is of cluster %q", c.sb.ClusterID, f.ClusterID())
		case bound != cfs.UUID{} && bound != f.Identity:
			return cfs.Errorf(op, cfs.WrongCluster, "the backup is of another cluster named %q (identity %s, but the device has %s)", f.ClusterID(), f.Identity, bound)
		case c.sb.Device.Node() != r.cfg.NodeID:
			return cfs.Errorf(op, cfs.Usage, "it is device %s, not one of node %d", c.sb.Device, r.cfg.NodeID)
		}
	}
	return refuseTwins(r.devices.opened)
}

// readMarks finds the highest counter values on a device.
func (r *restore) readMarks(c *candidate) (err error) {
	arena, err := iopath.NewArena(iopath.MinArenaBytes + nvme.LogArenaBytes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, arena.Close()) }()
	log, err := nvme.OpenLog(c.dev, arena, nvme.LogOptions{Logger: r.cfg.Logger, IdleAfter: -1})
	if err != nil {
		return err
	}
	seen := &r.opts.Seen
	seen.FeedPos = max(seen.FeedPos, log.FeedPosition())
	for recs := log.List(nil, cfs.MaxFates); len(recs) > 0; recs = log.List(&recs[len(recs)-1].Key, cfs.MaxFates) {
		for _, rec := range recs {
			seen.Session, seen.Epoch = max(seen.Session, rec.Key.Stripe.Session), max(seen.Epoch, rec.Epoch)
		}
	}
	return log.Close()
}

// install builds the data directory's contents in stagingDir, and moves them into place.
func (r *restore) install(ctx context.Context) (_ *cfs.Map, err error) {
	dir, op := r.cfg.DataDir, "data directory "+r.cfg.DataDir
	_, absent := hostfs.Stat(dir)
	if err := hostfs.MkdirAll(dir, 0o700); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	lock, err := hostfs.Open(dir)
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	defer lock.Close()
	if hostfs.Flock(lock, syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		return nil, cfs.Errorf(op, cfs.Busy, "another restore is using it")
	}
	staging := filepath.Join(dir, stagingDir)
	defer func() {
		if err = errors.Join(err, hostfs.RemoveAll(staging)); err != nil && absent != nil {
			_ = hostfs.Remove(dir) // It fails unless the directory is empty.
		}
	}()
	if err := hostfs.RemoveAll(staging); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	m, err := r.build(ctx, staging)
	if err == nil {
		err = checkEmpty(dir) // A server may have started meanwhile.
	}
	if err != nil {
		return nil, err
	}
	// With node.json but no replica, a server refuses to start. So a crash between the renames
	// cannot leave a directory that seems usable.
	for _, name := range []string{stateFile, IdentityDir, raftDir} {
		if name == IdentityDir && m.TLSOff {
			continue
		}
		if err = hostfs.Rename(filepath.Join(staging, name), filepath.Join(dir, name)); err == nil {
			err = durable.SyncDir(dir)
		}
		if err != nil {
			return nil, cfs.E(op, cfs.KindOf(err), err)
		}
	}
	return m, nil
}

// build creates a data directory at path. The first start signs a certificate for its new key.
func (r *restore) build(ctx context.Context, path string) (*cfs.Map, error) {
	for _, c := range r.devices.opened {
		if err := r.readMarks(c); err != nil {
			return nil, err
		}
	}
	keys, err := pki.OpenStore(filepath.Join(path, IdentityDir))
	if err != nil {
		return nil, err
	}
	public, err := keys.PublicKey()
	if err != nil {
		return nil, err
	}
	if r.opts.NodeKey, err = pki.KeyID(public); err != nil {
		return nil, err
	}
	m, err := raftmeta.Restore(ctx, raftmeta.Config{
		ClusterID: r.opts.File.ClusterID(), NodeID: r.cfg.NodeID, Dir: filepath.Join(path, raftDir),
		MasterKeys: r.cfg.MasterKeys, Logger: r.cfg.Logger,
	}, r.opts)
	if err != nil {
		return nil, err
	}
	// Only node 1 can be a cluster without seeds, so any other node counts as one that joined.
	dir := &dataDir{path: path, state: state{
		Version: leveledStateVersion, Level: m.Level, ClusterID: m.ClusterID, NodeID: r.cfg.NodeID, Site: r.opts.File.Site,
		TLS: tlsOn, Joined: r.cfg.NodeID != 1, Replica: true, Recoveries: m.Settings.Recoveries, DeviceFile: r.deviceFile,
		NodeName: r.cfg.NodeName,
	}}
	s := &dir.state
	if m.TLSOff {
		s.TLS = tlsOff
	}
	if r.cfg.UseDefaults {
		s.MetricsHTTP = metricsHTTPDefault
	}
	for _, n := range m.Nodes {
		if n.ID == s.NodeID {
			s.Listen, s.Advertise = n.Addr, n.Addr
		}
	}
	s.skipTakenSlots(m)
	for _, c := range r.devices.opened {
		if d := mapDevice(m, c.sb.Device); d != nil && d.UUID != c.sb.UUID {
			return nil, cfs.Errorf("device "+c.path, cfs.WrongCluster, "it has UUID %s, but device %s of the backup has %s", c.sb.UUID, d.ID, d.UUID)
		}
		s.set(c.entry())
	}
	return m, dir.save()
}
