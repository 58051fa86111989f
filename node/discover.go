package node

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/nvme"
)

const (
	// maxProbes bounds the files of one directory that a search for renamed devices reads.
	maxProbes = 4096
	// driverPrefixLen is how many leading characters of a name in /dev identify the driver: "nv",
	// "ng", "sd", "vd" and so on.
	driverPrefixLen = 2
)

// expected returns the devices that this start should find: those that were added at run time, and
// those whose last path is configured. A device whose path was taken off the command line is not
// expected.
func (s *state) expected(cfg *Config) []deviceEntry {
	return slices.DeleteFunc(s.entries(), func(e deviceEntry) bool {
		return e.Left || !e.Added && !cfg.names(e.Path)
	})
}

// names reports whether the absolute path is one of the configured devices.
func (c *Config) names(path string) bool {
	return slices.ContainsFunc(c.Devices, func(p string) bool {
		abs, err := filepath.Abs(p)
		return err == nil && abs == path
	})
}

// neighbors returns the paths at which a device that was last seen at path may be now: the other
// entries of its directory. In /dev they are limited to the same driver, because opening an
// unrelated device can have side effects, and because an NVMe namespace appears there twice.
func neighbors(path string, list func(dir string) ([]os.DirEntry, error)) []string {
	dir, name := filepath.Split(path)
	prefix := ""
	if dir == "/dev/" {
		prefix = name[:min(len(name), driverPrefixLen)]
	}
	entries, _ := list(dir) // an unreadable directory has no candidates
	var paths []string
	for _, e := range entries {
		if !e.IsDir() && strings.HasPrefix(e.Name(), prefix) && len(paths) < maxProbes {
			paths = append(paths, dir+e.Name())
		}
	}
	return paths
}

// search finds devices by the UUID in their superblock. It reads each path at most once.
type search struct {
	probed map[string]bool
	paths  map[string][]string // by UUID
}

// newSearch returns a search that skips the given paths.
func newSearch(skip []string) *search {
	s := &search{probed: map[string]bool{}, paths: map[string][]string{}}
	for _, path := range skip {
		s.visit(path)
	}
	return s
}

// visit reports whether path is the first name that the search has seen for its target.
func (s *search) visit(path string) bool {
	target, err := filepath.EvalSymlinks(path)
	if err != nil || s.probed[target] {
		return false
	}
	s.probed[target] = true
	return true
}

// locate returns the current path of a device, or "" if it is not found. It returns an error if
// several paths match, because one of them is a copy.
func (s *search) locate(e deviceEntry) (string, error) {
	for _, path := range neighbors(e.Path, hostfs.ReadDir) {
		if !s.visit(path) {
			continue
		}
		if sb, err := nvme.Probe(path); err == nil {
			s.paths[sb.UUID.String()] = append(s.paths[sb.UUID.String()], path)
		}
	}
	switch paths := s.paths[e.UUID]; len(paths) {
	case 0:
		return "", nil
	case 1:
		return paths[0], nil
	default:
		return "", cfs.Errorf("device "+e.Path, cfs.Conflict,
			"its superblock is on several disks (%s): name the right one with --device", strings.Join(paths, ", "))
	}
}

// relocate is like locate, but prefers the device's last path to any copy, as a start does.
func (s *search) relocate(e deviceEntry) (string, error) {
	if sb, err := nvme.Probe(e.Path); err == nil && sb.UUID.String() == e.UUID {
		return e.Path, nil
	}
	return s.locate(e)
}

// succeed notes whether the command line still names the device by the path of an earlier entry.
func (c *candidate) succeed(e deviceEntry) { c.moved = c.added && (e.Moved || !e.Added) }

// inventory is what a start finds at the device paths.
type inventory struct {
	found    []*candidate
	rejected map[string]error // why each of the other paths is unusable
	missing  []failedDevice   // expected devices that were not found
}

// takeInventory opens the configured and remembered paths, and searches for expected devices that
// are at none of them. It changes nothing. On the first start an unusable path is an error, because
// it is probably a typing mistake.
func (s *deviceSet) takeInventory(cfg *Config, dir *dataDir, added []string) (*inventory, error) {
	inv := &inventory{rejected: map[string]error{}}
	paths := slices.Concat(cfg.Devices, added)
	for _, path := range paths {
		abs, err := filepath.Abs(path)
		if err != nil {
			return nil, cfs.E("device "+path, cfs.KindOf(err), err)
		}
		if err := s.inspectPath(cfg, dir, abs, inv); err != nil && dir.state.isNew() {
			return nil, err
		}
	}
	search := newSearch(paths)
	for _, e := range dir.state.expected(cfg) {
		c, err := s.findDevice(cfg, dir, e, search, inv)
		if err != nil {
			inv.missing = append(inv.missing, failedDevice{id: cfs.MakeDeviceID(cfg.NodeID, e.Slot), path: e.Path, err: err, missing: true})
			continue
		}
		c.succeed(e)
		if c.path != e.Path {
			cfg.Logger.Warn("device found under a new name", "device", c.sb.Device.String(), "path", c.path, "was", e.Path)
		}
	}
	if inv.namesAreStale() {
		s.rejectBlank(inv)
	}
	return inv, nil
}

// inspectPath opens a path and records the result in inv. Only a configured path may be formatted.
func (s *deviceSet) inspectPath(cfg *Config, dir *dataDir, abs string, inv *inventory) error {
	named := cfg.names(abs)
	own := *cfg
	own.Force = cfg.Force && named
	c, err := s.look(&own, dir, abs)
	if err == nil && c.blank && !named {
		err = cfs.Errorf("device "+abs, cfs.NotFound, "it is blank")
	}
	if err != nil {
		inv.rejected[abs] = errors.Join(err, s.drop(c))
		return err
	}
	c.added = !named
	inv.found = append(inv.found, c)
	return nil
}

// findDevice returns the expected device e. If it is not open yet, findDevice searches for it.
func (s *deviceSet) findDevice(cfg *Config, dir *dataDir, e deviceEntry, search *search, inv *inventory) (*candidate, error) {
	if c := inv.byUUID(e.UUID); c != nil {
		return c, nil
	}
	path, err := search.locate(e)
	if err == nil && path != "" {
		err = s.inspectPath(cfg, dir, path, inv)
	}
	switch c := inv.byUUID(e.UUID); {
	case c != nil || err != nil:
		return c, err
	case inv.rejected[e.Path] != nil:
		return nil, inv.rejected[e.Path]
	}
	return nil, cfs.Errorf("device "+e.Path, cfs.NotFound, "the path now holds another disk")
}

// rejectBlank keeps a start with stale paths from formatting a disk that only inherited a name.
func (s *deviceSet) rejectBlank(inv *inventory) {
	inv.found = slices.DeleteFunc(inv.found, func(c *candidate) bool {
		if c.blank {
			err := cfs.Errorf("device "+c.path, cfs.Conflict,
				"not formatted, because device names have changed: correct --device, or run \"cfs admin device add\"")
			inv.rejected[c.path] = errors.Join(err, s.drop(c))
		}
		return c.blank
	})
}

// byUUID returns the formatted device with the given UUID, or nil.
func (inv *inventory) byUUID(uuid string) *candidate {
	for _, c := range inv.found {
		if !c.blank && c.sb.UUID.String() == uuid {
			return c
		}
	}
	return nil
}

// namesAreStale reports whether a configured device is now at a path that is not configured.
func (inv *inventory) namesAreStale() bool {
	return slices.ContainsFunc(inv.found, func(c *candidate) bool { return c.moved })
}

// failures returns the missing devices and the unusable configured paths. It only logs the path of
// a removed device, and paths that renaming explains while no device is missing.
func (inv *inventory) failures(cfg *Config, known *state) []failedDevice {
	failed := slices.Clone(inv.missing)
	for _, path := range slices.Sorted(maps.Keys(inv.rejected)) {
		switch last, err := known.byPath(path), inv.rejected[path]; {
		case slices.ContainsFunc(inv.missing, func(f failedDevice) bool { return f.path == path }):
		case !cfg.names(path), last != nil && last.Left, inv.namesAreStale() && len(inv.missing) == 0:
			cfg.Logger.Warn("ignoring a path that no longer holds one of this server's devices", "path", path, "err", err)
		default:
			failed = append(failed, failedDevice{path: path, err: err})
		}
	}
	return failed
}
