package node

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/masterkey"
)

const (
	stateVersion = 1
	stateFile    = "node.json"
	lockFile     = "lock"
	socketFile   = "node.sock"
	raftDir      = "raft"
	scrubDir     = "scrub"
	// maxSlot is the last slot number that a node can give out.
	maxSlot = 1<<16 - 1
)

// state is node.json: who the node is, for good, and what is in its slots.
type state struct {
	Version   int           `json:"version"`
	ClusterID string        `json:"cluster_id"`
	NodeID    cfs.NodeID    `json:"node_id"`
	Site      uint8         `json:"site_id"`
	TLS       string        `json:"tls,omitempty"` // "on" or "off", as the cluster was made, or "undecided"
	NextSlot  uint32        `json:"next_slot"`     // slots below it have been given out
	Devices   []deviceEntry `json:"devices"`
	// Displaced lists the missing devices whose last path now belongs to an entry of Devices. They
	// are separate because release 641886e requires the paths in Devices to be unique.
	Displaced []deviceEntry `json:"displaced,omitempty"`
	// Joined says that the node is no founder of its cluster, or no longer a voter of it. Servers are
	// voters that it knew last; the others are what a start without flags takes.
	Joined  bool     `json:"joined,omitempty"`
	Servers []string `json:"servers,omitempty"`
	// Replica says that the node has a replica that has taken part: without its directory it does not begin another.
	Replica bool `json:"replica,omitempty"`
	// Seeds are those of the last start that named any.
	Seeds []string `json:"seeds,omitempty"`
	// Members are the voters when the node became a learner, whose replica does not know them yet.
	Members   map[cfs.NodeID]string `json:"members,omitempty"`
	Listen    string                `json:"listen,omitempty"`
	Advertise string                `json:"advertise,omitempty"`
	// Level is the cluster's feature level. It is absent at cfs.LevelBase.
	Level cfs.Level `json:"feature_level,omitempty"`
	// Recoveries is the highest recovery count of the cluster that the node has seen.
	Recoveries uint32 `json:"recoveries,omitempty"`
	// MasterKey is the fingerprint of the server's master key, once the cluster is encrypted.
	MasterKey masterkey.Fingerprint `json:"master_key,omitzero"`

	// The remaining fields record Config's. Release 641886e ignores them, and drops them on a save.
	NodeName          string `json:"node_name,omitempty"`
	SiteName          string `json:"site_name,omitempty"`
	FailureDomain     string `json:"failure_domain,omitempty"`
	MetricsHTTP       string `json:"metrics_http,omitempty"`
	JoinedAsSeed      bool   `json:"joined_as_seed,omitempty"`
	ReplicationTarget string `json:"replication_target,omitempty"`
	AdvertiseDetected bool   `json:"advertise_detected,omitempty"`
	// DeviceFile is the absolute path of the device file in the data directory, if one is in use.
	DeviceFile string `json:"device_file,omitempty"`
}

// deviceEntry is what was last seen in a slot.
type deviceEntry struct {
	Slot uint16 `json:"slot"`
	UUID string `json:"uuid"`
	Path string `json:"path"`
	// Added says that it was added while the node ran: the next start opens it though it is not told to.
	Added bool `json:"added,omitempty"`
	// Moved marks an Added device that the command line still names by an earlier path.
	Moved bool `json:"moved,omitempty"`
	// Left says that the cluster has removed it: a start opens it only if it is told to.
	Left bool `json:"left,omitempty"`
}

// entries returns a copy of all device entries.
func (s *state) entries() []deviceEntry { return slices.Concat(s.Devices, s.Displaced) }

// isNew reports whether the data directory has never recorded a device.
func (s *state) isNew() bool { return len(s.Devices) == 0 }

// lists reports whether a device with the given UUID is recorded.
func (s *state) lists(uuid cfs.UUID) bool {
	return slices.ContainsFunc(s.entries(), func(e deviceEntry) bool { return e.UUID == uuid.String() })
}

// added returns the remembered paths that the configuration does not name.
func (s *state) added(cfg *Config) []string {
	var paths []string
	for _, e := range s.Devices {
		if e.Added && !cfg.names(e.Path) {
			paths = append(paths, e.Path)
		}
	}
	return paths
}

// leave makes the next start open a slot's device only if it is told to.
func (s *state) leave(slot uint16) {
	for i := range s.Devices {
		if e := &s.Devices[i]; e.Slot == slot {
			e.Added, e.Moved, e.Left = false, false, true
		}
	}
	s.Displaced = slices.DeleteFunc(s.Displaced, func(e deviceEntry) bool { return e.Slot == slot })
}

// set records the device in a slot and marks the slot as used. If another device was last seen at
// the same path, its entry moves to Displaced.
func (s *state) set(e deviceEntry) {
	sameSlot := func(d deviceEntry) bool { return d.Slot == e.Slot }
	s.Devices, s.Displaced = slices.DeleteFunc(s.Devices, sameSlot), slices.DeleteFunc(s.Displaced, sameSlot)
	if old := s.byPath(e.Path); old != nil && !old.Left {
		s.Displaced = append(s.Displaced, *old)
	}
	s.Devices = append(slices.DeleteFunc(s.Devices, func(d deviceEntry) bool { return d.Path == e.Path }), e)
	s.NextSlot = max(s.NextSlot, uint32(e.Slot)+1)
}

// byPath finds the slot that was last seen at a path.
func (s *state) byPath(path string) *deviceEntry {
	for i := range s.Devices {
		if s.Devices[i].Path == path {
			return &s.Devices[i]
		}
	}
	return nil
}

// forget removes the entry of the device with the given UUID.
func (s *state) forget(uuid cfs.UUID) {
	s.Devices = slices.DeleteFunc(s.Devices, func(e deviceEntry) bool { return e.UUID == uuid.String() })
}

// skipTakenSlots marks the slots that the map lists for this node as used. It reports whether that
// changed the state.
func (s *state) skipTakenSlots(m *cfs.Map) bool {
	before := s.NextSlot
	for _, d := range m.Devices {
		if d.ID.Node() == s.NodeID {
			s.NextSlot = max(s.NextSlot, uint32(d.ID.Slot())+1)
		}
	}
	return s.NextSlot != before
}

// takeSlot gives out a slot that was never used.
func (s *state) takeSlot() (uint16, error) {
	if s.NextSlot > maxSlot {
		return 0, cfs.Errorf("format", cfs.NoSpace, "this node has used all %d device slots", maxSlot+1)
	}
	slot := uint16(s.NextSlot)
	s.NextSlot++
	return slot, nil
}

// dataDir is the node's directory, locked while the node runs.
type dataDir struct {
	path string
	lock hostfs.File
	made bool // by this start
	// madeLock is set if this start created the lock file.
	madeLock bool

	// mu guards state and its file from the start on, for moments. Devices and NextSlot are changed under adminMu
	// too, which suffices to read them.
	mu    sync.Mutex
	state state
}

// change makes a change of the state durable, unless fn says that there is none.
func (d *dataDir) change(fn func(*state) bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !fn(&d.state) {
		return nil
	}
	return d.save()
}

// changeOrUndo is like change, but restores the state if it cannot be saved, so that a retry does
// not mistake the change for a durable one. fn may set only the fields that it restores: other
// fields are read without the lock.
func (d *dataDir) changeOrUndo(fn func(*state) bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	before := d.state
	if !fn(&d.state) {
		return nil
	}
	err := d.save()
	if err != nil {
		d.state.Joined, d.state.Replica, d.state.Servers = before.Joined, before.Replica, before.Servers
		d.state.Version, d.state.Level, d.state.Recoveries = before.Version, before.Level, before.Recoveries
	}
	return err
}

// servers are the other voters that the node knew last.
func (d *dataDir) servers() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.state.Servers)
}

// entry returns what was last seen in a slot.
func (d *dataDir) entry(slot uint16) (deviceEntry, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range d.state.entries() {
		if e.Slot == slot {
			return e, true
		}
	}
	return deviceEntry{}, false
}

// openDataDir makes and locks the directory and reads who lives there. A
// directory of another node or cluster is refused.
func openDataDir(cfg *Config) (*dataDir, error) {
	op := "data directory " + cfg.DataDir
	_, err := hostfs.Stat(cfg.DataDir)
	d := &dataDir{path: cfg.DataDir, made: errors.Is(err, fs.ErrNotExist)}
	if err := hostfs.MkdirAll(d.path, 0o700); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	_, err = hostfs.Stat(d.file(lockFile))
	d.madeLock = errors.Is(err, fs.ErrNotExist)
	d.lock, err = hostfs.OpenFile(d.file(lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	if err := hostfs.Flock(d.lock, syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = d.lock.Close()
		return nil, cfs.Errorf(op, cfs.Busy, "in use by another server")
	}
	if err := d.load(cfg, op); err != nil {
		d.abandon()
		return nil, err
	}
	return d, nil
}

func (d *dataDir) file(name string) string { return filepath.Join(d.path, name) }

// load reads node.json, or starts a new one for cfg.
func (d *dataDir) load(cfg *Config, op string) error {
	raw, err := hostfs.ReadFile(d.file(stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		if err := checkNoRestore(d.path); err != nil {
			return err
		}
		d.state = state{Version: stateVersion, ClusterID: cfg.ClusterID, NodeID: cfg.NodeID, Site: cfg.Site}
		if cfg.joined {
			d.state.Joined, d.state.Servers = true, cfg.Join
		}
		d.state.record(cfg)
		return d.checkMode(cfg, op)
	}
	if err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	d.state, err = parseState(raw)
	if err != nil {
		return cfs.E(d.file(stateFile), cfs.Corrupt, err)
	}
	s := &d.state
	if err := s.level().CheckSupported(); err != nil {
		return cfs.E(op, cfs.Unsupported, err)
	}
	switch {
	case s.ClusterID != cfg.ClusterID:
		return cfs.Errorf(op, cfs.WrongCluster, "it belongs to cluster %q, not %q", s.ClusterID, cfg.ClusterID)
	case s.NodeID != cfg.NodeID:
		return cfs.Errorf(op, cfs.Usage, "it belongs to node %d, not node %d", s.NodeID, cfg.NodeID)
	case s.Site != cfg.Site:
		return cfs.Errorf(op, cfs.Usage, "it belongs to site %d, not site %d", s.Site, cfg.Site)
	case s.NodeName != "" && cfg.NodeName != "" && !sameHostName(s.NodeName, cfg.NodeName):
		return cfs.Errorf(op, cfs.Usage, "it belongs to node %s, not node %s", s.NodeName, cfg.NodeName)
	case s.SiteName != "" && cfg.SiteName != "" && s.SiteName != cfg.SiteName:
		return cfs.Errorf(op, cfs.Usage, "it belongs to site %s, not site %s", s.SiteName, cfg.SiteName)
	}
	s.record(cfg)
	return d.checkMode(cfg, op)
}

// parseState reads node.json; it refuses other versions and slots that clash.
func parseState(raw []byte) (state, error) {
	var s state
	if err := json.Unmarshal(raw, &s); err != nil {
		return state{}, err
	}
	if s.Version != stateVersion && s.Version != leveledStateVersion {
		return state{}, cfs.Errorf("", cfs.Unsupported, "unsupported version %d: this program supports %d and %d", s.Version, stateVersion, leveledStateVersion)
	}
	if err := CheckClusterID(s.ClusterID); err != nil {
		return state{}, err
	}
	seen := map[uint16]bool{}
	for _, e := range s.entries() {
		if seen[e.Slot] || uint32(e.Slot) >= s.NextSlot {
			return state{}, cfs.Errorf("", cfs.Corrupt, "slot %d is listed twice or was never allocated", e.Slot)
		}
		seen[e.Slot] = true
	}
	return s, nil
}

// record stores the settings that a later start takes from the data directory.
func (s *state) record(cfg *Config) {
	s.Listen, s.Advertise = cfg.Listen, cfg.Advertise
	s.AdvertiseDetected = cfg.advertiseDetected
	s.NodeName, s.SiteName = cmp.Or(cfg.NodeName, s.NodeName), cmp.Or(cfg.SiteName, s.SiteName)
	s.FailureDomain = cmp.Or(cfg.FailureDomain, s.FailureDomain)
	s.MetricsHTTP = cmp.Or(cfg.MetricsHTTP, s.MetricsHTTP)
	s.ReplicationTarget = cmp.Or(cfg.ReplicationTarget, s.ReplicationTarget)
	s.JoinedAsSeed = s.JoinedAsSeed || cfg.joinedAsSeed
	if path, err := filepath.Abs(cfg.deviceFile()); err == nil && cfg.names(path) {
		s.DeviceFile = path
	}
	if len(cfg.Seeds) > 0 && !cfg.alone {
		s.Seeds = cfg.Seeds
	}
}

// save replaces node.json durably. The caller holds mu, or is the start.
func (d *dataDir) save() error {
	raw, err := json.MarshalIndent(&d.state, "", "  ")
	if err != nil {
		return cfs.E(d.file(stateFile), cfs.IO, err)
	}
	if err := durable.Replace(d.file(stateFile), append(raw, '\n')); err != nil {
		return cfs.E(d.file(stateFile), cfs.KindOf(err), err)
	}
	return nil
}

// close unlocks the directory.
func (d *dataDir) close() error { return d.lock.Close() }

// abandon unlocks the directory after a refused start. It removes the lock file and the directory
// if that start created them, so an unmounted mount point stays empty.
func (d *dataDir) abandon() {
	if d.madeLock {
		_ = hostfs.Remove(d.file(lockFile))
	}
	if d.made {
		_ = hostfs.Remove(d.path) // fails unless the directory is empty
	}
	_ = d.lock.Close()
}
