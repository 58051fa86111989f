package node

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
)

// spareDevices bounds the devices that can be added while the node runs: there is memory for their logs.
const spareDevices = 8

// minParallelDevices is the least limit of eachDevice, because some of the work waits for I/O.
const minParallelDevices = 4

// deviceSet is the node's devices, opened, and the memory and rings they use.
type deviceSet struct {
	arena   *iopath.Arena
	room    int     // devices that the arena has memory for
	windows Windows // derived from the devices at the start

	mu     sync.Mutex
	opened []*candidate // those without a log are being looked at
	failed []failedDevice
}

// failedDevice is a device that the node runs without.
type failedDevice struct {
	id   cfs.DeviceID // 0 if the path has never held one of the node's devices
	path string
	err  error
	// missing is set if the device was not found, as opposed to found and rejected. The drive watcher
	// searches for it.
	missing bool
}

// candidate is a device that has been opened and looked at.
type candidate struct {
	path     string
	added    bool // not named by the command line
	moved    bool // the command line names a path that it had before
	dev      *nvme.Disk
	sb       nvme.Superblock
	bound    atomic.Pointer[cfs.UUID] // see identity
	blank    bool                     // to be formatted
	force    bool                     // whatever it holds
	made     bool                     // has been formatted now
	log      *nvme.Log                // nil before it is opened; written under deviceSet.mu
	admitted bool                     // no longer pending; guarded by deviceSet.mu
}

// entry returns the device's record for node.json.
func (c *candidate) entry() deviceEntry {
	return deviceEntry{Slot: c.sb.Device.Slot(), UUID: c.sb.UUID.String(), Path: c.path, Added: c.added, Moved: c.moved}
}

// openDevices finds the node's devices, formats the blank ones and opens their logs. It inspects
// all of them before it changes any. After the first start an unusable device is not an error, even
// if it is the only one: the server must still vote, and accept a replacement.
func openDevices(cfg *Config, dir *dataDir) (*deviceSet, error) {
	added := dir.state.added(cfg)
	devices := len(cfg.Devices) + len(added)
	room, windows := devices+spareDevices, cfg.windows(devices)
	arena, err := iopath.NewArena(windows.arenaBytes(room))
	if err != nil {
		return nil, err
	}
	s := &deviceSet{arena: arena, room: room, windows: windows}
	err = s.openAll(cfg, dir, added)
	if err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

func (s *deviceSet) openAll(cfg *Config, dir *dataDir, added []string) error {
	inv, err := s.takeInventory(cfg, dir, added)
	if err != nil {
		return err
	}
	if err := refuseTwins(inv.found); err != nil {
		return err
	}
	for _, f := range inv.failures(cfg, &dir.state) {
		s.addFailure(cfg, f)
	}
	// A new data directory in an existing cluster does not know which device IDs are taken.
	idsKnown, err := bootstraps(cfg, dir)
	if err != nil {
		return err
	}
	idsKnown = idsKnown || !cfg.joined && !dir.state.isNew()
	first := dir.state.isNew()
	// After the first start, blank devices are formatted separately, so that each can fail alone.
	batch := slices.DeleteFunc(slices.Clone(inv.found), func(c *candidate) bool { return c.blank && !first })
	if len(batch) > 0 {
		if err := format(cfg, dir, batch); err != nil {
			return err
		}
	}
	var formatted []*candidate
	for _, c := range inv.found {
		if c.blank {
			if err := formatOne(cfg, dir, c); err != nil {
				s.addFailure(cfg, failedDevice{path: c.path, err: errors.Join(err, s.drop(c))})
				continue
			}
		}
		formatted = append(formatted, c)
	}
	for i, err := range eachDevice(formatted, func(c *candidate) error { return s.start(cfg, c) }) {
		if c := formatted[i]; err != nil {
			s.fail(cfg, c, err)
		} else if c.made && idsKnown {
			s.markAdmitted(c)
		}
	}
	if len(s.opened) == 0 && first {
		return s.failed[len(s.failed)-1].err
	}
	return nil
}

// eachDevice calls f for several devices at a time, and returns the errors in their order. Reading
// a large device's index takes a core and temporary memory, so the number of cores is the limit.
func eachDevice(devices []*candidate, f func(*candidate) error) []error {
	errs := make([]error, len(devices))
	var group errgroup.Group
	group.SetLimit(max(minParallelDevices, runtime.GOMAXPROCS(0)))
	for i, c := range devices {
		group.Go(func() error {
			errs[i] = f(c)
			return nil
		})
	}
	_ = group.Wait() // The errors are in errs.
	return errs
}

// checkDevices returns the error with which a first start would refuse the configured devices. It
// changes nothing.
func checkDevices(cfg *Config) error {
	if cfg.createDevice {
		_, err := cfg.deviceFileSize()
		return err
	}
	quiet := *cfg
	quiet.Logger = slog.New(slog.DiscardHandler)
	s := &deviceSet{}
	inv, err := s.takeInventory(&quiet, &dataDir{}, nil)
	if err == nil {
		err = refuseTwins(inv.found)
	}
	return errors.Join(err, s.closeDevices())
}

// look opens a device and says whether it is, or can be made, one of the node's. The
// candidate is returned with an error too when there is something to close.
func (s *deviceSet) look(cfg *Config, dir *dataDir, abs string) (*candidate, error) {
	c, err := s.open(cfg, abs)
	if c != nil {
		s.mu.Lock()
		s.opened = append(s.opened, c)
		s.mu.Unlock()
	}
	if err != nil {
		return c, err
	}
	return c, c.belongs(cfg, dir)
}

// start opens the log of a device that is formatted.
func (s *deviceSet) start(cfg *Config, c *candidate) error {
	log, err := nvme.OpenLog(c.dev, s.arena, nvme.LogOptions{CRCCacheBytes: int(s.windows.ChecksumCacheBytes), Logger: cfg.Logger})
	if err != nil {
		return err
	}
	s.mu.Lock()
	c.log = log
	s.mu.Unlock()
	cfg.Logger.Info("device opened", "device", c.sb.Device.String(), "path", c.path, "records", log.Stats().Records)
	return nil
}

// stop closes the log of a pending device.
func (s *deviceSet) stop(c *candidate) error {
	s.mu.Lock()
	log := c.log
	c.log = nil
	s.mu.Unlock()
	return log.Close()
}

// add opens one more device and formats it if it is blank. It refuses a formatted device that the
// map does not list, or that the cluster has removed. With cfg.Force it formats such a device as a
// new one, unless a group still needs it. The device is returned pending.
func (s *deviceSet) add(cfg *Config, dir *dataDir, path string, m *cfs.Map) (*candidate, error) {
	op := "add device " + path
	abs, err := filepath.Abs(path)
	if err != nil || path == "" {
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid path %q", path)
	}
	s.mu.Lock()
	open := slices.Clone(s.opened)
	s.mu.Unlock()
	if err := s.checkRoom(op); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(open, func(o *candidate) bool { return o.path == abs }) {
		return nil, cfs.Errorf(op, cfs.Busy, "already in use by this server")
	}
	c, err := s.look(cfg, dir, abs)
	if c != nil && !c.blank && c.sb.ClusterID == cfg.ClusterID {
		id, unlisted := c.sb.Device, c.checkRegistered(m)
		switch {
		case cfg.Force && (needless(m, id) || unlisted != nil && !removed(m, id)):
			c.blank, c.force = true, true
			err = c.formattable(cfg)
		case err != nil:
		case !removed(m, id):
			err = unlisted
		case cfg.Force:
			err = cfs.Errorf(op, cfs.Invalid, "it is the removed device %s, and groups still need it until its shards are rebuilt", id)
		default:
			err = cfs.Errorf(op, cfs.Exists, "it is device %s, which was removed from the cluster: add --force to format it as a new device", id)
		}
	}
	if err == nil {
		err = refuseTwins(append(open, c))
	}
	if err == nil {
		c.added = true
		err = formatOne(cfg, dir, c)
	}
	if err == nil {
		err = s.start(cfg, c)
	}
	if err != nil {
		return nil, errors.Join(err, s.drop(c))
	}
	return c, err
}

// checkRoom returns an error if the arena has no memory for the log of another device.
func (s *deviceSet) checkRoom(op string) error {
	if open := len(s.paths()); open >= min(s.room, maxDevices) {
		return cfs.Errorf(op, cfs.NoSpace, "the server has %d devices and no buffers for another: restart it first", open)
	}
	return nil
}

// paths returns the paths of the open devices.
func (s *deviceSet) paths() (paths []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.opened {
		paths = append(paths, c.path)
	}
	return paths
}

// drop closes a device and removes it from the set. It does nothing if c is nil.
func (s *deviceSet) drop(c *candidate) error {
	if c == nil {
		return nil
	}
	s.mu.Lock()
	s.opened = slices.DeleteFunc(s.opened, func(o *candidate) bool { return o == c })
	s.mu.Unlock()
	return c.close()
}

// started returns the devices that have a log and are admitted, or those that are pending.
func (s *deviceSet) started(admitted bool) []*candidate {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.opened), func(c *candidate) bool { return c.log == nil || c.admitted != admitted })
}

func (s *deviceSet) admitted() []*candidate { return s.started(true) }

func (s *deviceSet) pending() []*candidate { return s.started(false) }

// markAdmitted ends a device's pending state. The device is no longer reported as failed.
func (s *deviceSet) markAdmitted(c *candidate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.admitted = true
	s.failed = slices.DeleteFunc(s.failed, func(f failedDevice) bool { return f.id == c.sb.Device || f.id == 0 && f.path == c.path })
}

// find returns the admitted device with the given ID, or nil.
func (s *deviceSet) find(id cfs.DeviceID) *candidate {
	for _, c := range s.admitted() {
		if c.sb.Device == id {
			return c
		}
	}
	return nil
}

// logs returns the logs of the admitted devices.
func (s *deviceSet) logs() map[cfs.DeviceID]*nvme.Log {
	logs := map[cfs.DeviceID]*nvme.Log{}
	for _, c := range s.admitted() {
		logs[c.sb.Device] = c.log
	}
	return logs
}

// fail closes a formatted device and records that the node runs without it.
func (s *deviceSet) fail(cfg *Config, c *candidate, err error) {
	s.addFailure(cfg, failedDevice{id: c.sb.Device, path: c.path, err: errors.Join(err, s.drop(c))})
}

func (s *deviceSet) addFailure(cfg *Config, f failedDevice) {
	cfg.Logger.Error("device failed: continuing without it", "path", f.path, "err", f.err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = append(s.failed, f)
}

// failures returns the devices that the node runs without.
func (s *deviceSet) failures() []failedDevice {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.failed)
}

// updateFailure replaces the reason why a device is unusable.
func (s *deviceSet) updateFailure(id cfs.DeviceID, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.failed, func(f failedDevice) bool { return f.id == id }); i >= 0 {
		s.failed[i].err = err
	}
}

// clearFailure stops reporting a device as failed.
func (s *deviceSet) clearFailure(id cfs.DeviceID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = slices.DeleteFunc(s.failed, func(f failedDevice) bool { return f.id == id })
}

// failedPaths returns the paths of failed devices, except those that now hold a working device.
func (s *deviceSet) failedPaths() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var paths []string
	for _, f := range s.failed {
		if !slices.ContainsFunc(s.opened, func(c *candidate) bool { return c.path == f.path }) {
			paths = append(paths, f.path)
		}
	}
	return paths
}

// open opens a device and reads its superblock and binding. If the device has to be closed, open
// returns it even with an error.
func (s *deviceSet) open(cfg *Config, path string) (*candidate, error) {
	disk, err := nvme.OpenDisk(path, iopath.RingConfig{Entries: s.windows.QueueDepth, Arena: s.arena, Logger: cfg.Logger.With("path", path)})
	if err != nil {
		return nil, err
	}
	c := &candidate{path: path, dev: disk}
	c.sb, err = nvme.ReadSuperblock(c.dev)
	switch {
	case errors.Is(err, cfs.NotFound):
		c.blank = true
		return c, nil
	case errors.Is(err, cfs.Corrupt) && cfg.Force:
		cfg.Logger.Warn("formatting a device whose superblock is damaged", "path", path, "err", err)
		c.blank = true
		return c, nil
	case errors.Is(err, cfs.Corrupt):
		return c, cfs.Errorf("", cfs.Corrupt, "%w; %s", err, formatHint(path))
	case err != nil:
		return c, err
	}
	bound, err := nvme.ReadBinding(c.dev, c.sb)
	c.bound.Store(&bound)
	return c, err
}

// formatHint tells the administrator how to reuse a device that holds ClaudeFS data.
func formatHint(path string) string {
	return "to discard its data, run \"cfs-storaged format --yes " + path + "\""
}

// belongs refuses a device of another cluster or node, unless it is to be
// formatted by force, and one that is not what its slot is known to hold.
func (c *candidate) belongs(cfg *Config, dir *dataDir) error {
	op := "device " + c.path
	switch {
	case c.blank:
		c.force = cfg.Force
		return c.formattable(cfg)
	case c.sb.ClusterID != cfg.ClusterID && cfg.Force:
		c.blank, c.force = true, true
		return c.formattable(cfg)
	case c.sb.ClusterID != cfg.ClusterID:
		return cfs.Errorf(op, cfs.WrongCluster, "it is formatted for cluster %q, not %q; %s", c.sb.ClusterID, cfg.ClusterID, formatHint(c.path))
	case c.sb.Device.Node() != cfg.NodeID:
		return cfs.Errorf(op, cfs.Usage, "it is device %s of this cluster, not one of node %d", c.sb.Device, cfg.NodeID)
	}
	for _, e := range dir.state.entries() {
		if e.Slot == c.sb.Device.Slot() && e.UUID != c.sb.UUID.String() {
			return cfs.Errorf(op, cfs.Usage, "it is device %s with UUID %s, but the data directory has UUID %s for that device: check --data-dir and --device",
				c.sb.Device, c.sb.UUID, e.UUID)
		}
	}
	return nil
}

// formattable refuses a device that Format would refuse later, for its size or what it holds.
func (c *candidate) formattable(cfg *Config) error {
	size := c.dev.Info().SizeBytes
	segment := cfg.SegmentBytes
	if segment == 0 {
		segment = nvme.DefaultSegment(size)
	}
	if least := nvme.HeaderAreaBytes + nvme.MinSegments*int64(segment); size < least {
		return cfs.Errorf("device "+c.path, cfs.Invalid, "too small: %d bytes, the minimum is %d", size, least)
	}
	if c.force {
		return nil
	}
	return nvme.CheckBlank(c.dev)
}

// refuseTwins refuses two devices with one id: copies of an image.
func refuseTwins(found []*candidate) error {
	seen := map[cfs.DeviceID]string{}
	for _, c := range found {
		if c.blank {
			continue
		}
		if other := seen[c.sb.Device]; other != "" {
			return cfs.Errorf("device "+c.path, cfs.Usage, "%s has the same device ID %s: one of them is a copy", other, c.sb.Device)
		}
		seen[c.sb.Device] = c.path
	}
	return nil
}

// format gives the blank devices their slots, records all slots durably, and
// only then writes superblocks: a crash between leaves a slot unused for ever.
func format(cfg *Config, dir *dataDir, found []*candidate) error {
	var err error
	saveErr := dir.change(func(s *state) bool {
		err = s.giveSlots(cfg, found)
		return err == nil
	})
	if err = errors.Join(err, saveErr); err != nil {
		return err
	}
	for _, c := range found {
		if !c.blank {
			continue
		}
		if err := nvme.Format(c.dev, c.sb, c.force); err != nil {
			return err
		}
		if err := restrictDeviceFile(c.path); err != nil {
			cfg.Logger.Warn("other users can read this device file", "path", c.path, "err", err)
		}
		c.blank, c.made = false, true
		c.bound.Store(nil)
		cfg.Logger.Info("device formatted", "device", c.sb.Device.String(), "path", c.path)
	}
	return nil
}

// formatOne is format for a single device. If it fails, it restores the data directory's entries,
// including one that the device displaced. It releases the slot unless a superblock may carry it.
func formatOne(cfg *Config, dir *dataDir, c *candidate) error {
	devices, displaced, next := slices.Clone(dir.state.Devices), slices.Clone(dir.state.Displaced), dir.state.NextSlot
	err := format(cfg, dir, []*candidate{c})
	if err == nil {
		return nil
	}
	_, readErr := nvme.ReadSuperblock(c.dev)
	return errors.Join(err, dir.change(func(s *state) bool {
		s.Devices, s.Displaced = devices, displaced
		if errors.Is(readErr, cfs.NotFound) {
			s.NextSlot = next
		}
		return true
	}))
}

// giveSlots updates the paths of known devices and assigns slots to the blank ones. A formatted
// device that is not listed yet is recorded when it is admitted, so a rejected one leaves no entry.
func (s *state) giveSlots(cfg *Config, found []*candidate) error {
	for _, c := range found {
		if c.blank {
			continue
		}
		s.NextSlot = max(s.NextSlot, uint32(c.sb.Device.Slot())+1)
		if s.lists(c.sb.UUID) {
			s.set(c.entry())
		}
	}
	for _, c := range found {
		if !c.blank {
			continue
		}
		slot, err := s.takeSlot()
		if err != nil {
			return err
		}
		uuid := newUUID()
		c.sb = nvme.Superblock{
			ClusterID: cfg.ClusterID, Device: cfs.MakeDeviceID(cfg.NodeID, slot), UUID: uuid, SegmentBytes: cfg.SegmentBytes,
		}
		s.set(c.entry())
	}
	return nil
}

// close closes a device from the log down.
func (c *candidate) close() error {
	var errs []error
	if c.log != nil {
		errs = append(errs, c.log.Close())
	}
	return errors.Join(append(errs, c.dev.Close())...)
}

// close closes all devices, and then the memory.
func (s *deviceSet) close() error { return errors.Join(s.closeDevices(), s.arena.Close()) }

func (s *deviceSet) closeDevices() error {
	return errors.Join(eachDevice(s.opened, (*candidate).close)...)
}

// newUUID is a random UUID (RFC 9562, version 4).
func newUUID() cfs.UUID {
	var u cfs.UUID
	rand.Read(u[:]) // never fails (crypto/rand)
	u[6] = u[6]&0x0f | 0x40
	u[8] = u[8]&0x3f | 0x80
	return u
}
