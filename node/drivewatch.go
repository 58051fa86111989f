package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// watchEvery is the interval of the drive watcher.
	watchEvery = time.Second
	// searchEvery is the pause between two searches for missing drives.
	searchEvery = 4 * time.Second
	// removalGrace is how long a pulled drive may return errors before the kernel removes its device.
	// Errors that begin earlier are the drive's own.
	removalGrace = 3 * time.Second
	// A drive stays out once it has vanished maxVanishings times within vanishingWindow.
	maxVanishings   = 3
	vanishingWindow = 24 * time.Hour
)

// driveWatcher looks after the drives of a running server. It closes those that the cluster has
// removed or that have vanished, readmits missing ones that appear, and reads their SMART logs. It
// never formats a drive. Only the goroutine of watchDrives uses its fields.
type driveWatcher struct {
	n          *Node
	failedAt   map[*candidate]time.Time // when an attached drive was first seen failed
	vanishedAt map[cfs.DeviceID][]time.Time
	searching  chan []sighting // the result of the search in flight, or nil
	nextSearch time.Time
}

// sighting is the result of the search for one missing drive.
type sighting struct {
	id    cfs.DeviceID
	entry deviceEntry
	path  string
	err   error
}

// watchDrives runs the drive watcher until ctx ends.
func (n *Node) watchDrives(ctx context.Context) {
	w := &driveWatcher{n: n, vanishedAt: map[cfs.DeviceID][]time.Time{}}
	for ctxtime.Sleep(ctx, watchEvery) == nil {
		n.retireDevices(ctx)
		w.closeVanished()
		n.store.PollHealth()
		select {
		case found := <-w.searching:
			w.readmit(ctx, found)
			w.searching, w.nextSearch = nil, time.Now().Add(searchEvery)
		default:
			w.startSearch()
		}
	}
}

// closeVanished closes the drives whose devices the kernel has removed.
func (w *driveWatcher) closeVanished() {
	failedAt := map[*candidate]time.Time{}
	for _, c := range w.n.devices.admitted() {
		since, failed := w.failedAt[c]
		switch {
		case c.dev.Gone():
			w.close(c, failed && time.Since(since) > removalGrace)
		case failed:
			failedAt[c] = since
		case c.log.Usage().Failed:
			failedAt[c] = time.Now()
		}
	}
	w.failedAt = failedAt
}

// close takes a vanished drive out of service, and decides whether it may return by itself.
func (w *driveWatcher) close(c *candidate, hadFailed bool) {
	n, id := w.n, c.sb.Device
	recent := slices.DeleteFunc(w.vanishedAt[id], func(t time.Time) bool { return time.Since(t) > vanishingWindow })
	w.vanishedAt[id] = append(recent, time.Now())
	const override = `; it stays out unless you run "cfs admin device add"`
	f := failedDevice{id: id, path: c.path}
	switch times := len(w.vanishedAt[id]); {
	case hadFailed:
		f.err = cfs.Errorf("", cfs.IO, "the drive failed with I/O errors and was then disconnected"+override)
	case times >= maxVanishings:
		f.err = cfs.Errorf("", cfs.IO, "the drive has vanished %d times within a day"+override, times)
	default:
		f.err, f.missing = cfs.Errorf("", cfs.NotFound, "the drive has vanished"), true
	}
	n.adminMu.Lock()
	defer n.adminMu.Unlock()
	n.store.RemoveDevice(id)
	n.feed.remove(id)
	n.devices.addFailure(&n.cfg, f)
	n.metrics.deviceFailed.WithLabelValues(c.path).Set(1)
	if err := n.devices.drop(c); err != nil { // Its last checkpoint cannot be written.
		n.log.Debug("closed a vanished device", "device", id.String(), "err", err)
	}
}

// startSearch starts to search for the missing drives, if that is due.
func (w *driveWatcher) startSearch() {
	if w.searching != nil || time.Now().Before(w.nextSearch) {
		return
	}
	var wanted []sighting
	for _, f := range w.n.devices.failures() {
		if !f.missing || removed(w.n.raft.Map(), f.id) {
			continue
		}
		if e, ok := w.n.dir.entry(f.id.Slot()); ok {
			wanted = append(wanted, sighting{id: f.id, entry: e})
		}
	}
	if len(wanted) == 0 {
		return
	}
	inUse, result := w.n.devices.paths(), make(chan []sighting, 1)
	w.searching = result
	// The search only reads, and may hang on a foreign disk. So neither the watcher nor Close waits.
	go func() {
		search := newSearch(inUse)
		for i := range wanted {
			wanted[i].path, wanted[i].err = search.relocate(wanted[i].entry)
		}
		result <- slices.DeleteFunc(wanted, func(s sighting) bool { return s.path == "" && s.err == nil })
	}()
}

// readmit puts the drives that a search has found back into service.
func (w *driveWatcher) readmit(ctx context.Context, found []sighting) {
	if len(found) == 0 {
		return
	}
	n := w.n
	// The server's own map may not show yet that a drive was removed or replaced.
	m, err := n.leaderMap(ctx)
	if err != nil {
		n.log.Debug("devices are waiting for the cluster's map", "err", err)
		return
	}
	// The lock also keeps the drives from admitPending, which may format one.
	n.adminMu.Lock()
	defer n.adminMu.Unlock()
	var opened []*candidate
	for _, s := range found {
		if removed(m, s.id) || n.devices.isOpen(s.id) { // "device add" may have been faster.
			continue
		}
		if c, err := w.open(s, m); err != nil {
			n.devices.updateFailure(s.id, errors.Join(err, n.devices.drop(c)))
		} else {
			opened = append(opened, c)
		}
	}
	for i, err := range eachDevice(opened, func(c *candidate) error { return n.devices.start(&n.cfg, c) }) {
		c := opened[i]
		if err == nil {
			err = n.admit(c, m)
		}
		if err != nil { // A drive whose log is unreadable is no longer searched for.
			n.devices.clearFailure(c.sb.Device)
			n.devices.fail(&n.cfg, c, err)
			continue
		}
		n.log.Info("device is back in service", "device", c.sb.Device.String(), "path", c.path)
	}
	n.publishFailures()
}

// open opens a drive that a search has found, and records its path. If the drive has to be closed,
// open returns it even with an error.
func (w *driveWatcher) open(s sighting, m *cfs.Map) (*candidate, error) {
	if s.err != nil {
		return nil, s.err
	}
	n, op := w.n, "device "+s.path
	if err := n.devices.checkRoom(op); err != nil {
		return nil, err
	}
	cfg := n.cfg
	cfg.Force = false
	c, err := n.devices.look(&cfg, n.dir, s.path)
	switch {
	case err != nil:
		return c, err
	case c.blank || c.sb.UUID.String() != s.entry.UUID: // It was swapped since the search.
		return c, cfs.Errorf(op, cfs.NotFound, "the path now holds another disk")
	case c.dev.Info().SizeBytes < c.sb.SizeBytes: // It may be a file that is being copied back.
		return c, cfs.Errorf(op, cfs.Invalid, "it is smaller than when it was formatted")
	}
	if err := c.checkRegistered(m); err != nil {
		return c, err
	}
	c.added = !cfg.names(c.path)
	c.succeed(s.entry)
	return c, n.dir.change(func(st *state) bool {
		st.set(c.entry())
		return true
	})
}

// publishFailures makes the metric of failed devices match the device set.
func (n *Node) publishFailures() {
	n.metrics.deviceFailed.Reset()
	for _, path := range n.devices.failedPaths() {
		n.metrics.deviceFailed.WithLabelValues(path).Set(1)
	}
}
