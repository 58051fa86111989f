package passthrough

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// storeInterval is the shortest pause between two searches for stores through mappings.
	storeInterval = time.Second
	// maxFollowedBytes is the largest pin that is refreshed in the background. Each refresh reads
	// the whole file from the cluster.
	maxFollowedBytes = 64 << 20
	// timestampSlack exceeds the granularity of a local file system's timestamps.
	timestampSlack = 2 * time.Second
)

// storeWatcher commits the stores through mappings of a pin, which the kernel does not report. It
// also lets the mappings follow the writes of other mounts.
type storeWatcher struct {
	pin       *pin
	sizeBytes int64         // of the backing file at the last poll
	quiet     unix.Timespec // no store is unpushed while the backing file has this ctime
	streaming bool
	failing   bool
}

// watchStores starts the pin's storeWatcher, once. It runs until the pin ends.
func (p *pin) watchStores() {
	if !p.watched.Swap(true) {
		p.m.wg.Go((&storeWatcher{pin: p}).run)
	}
}

func (w *storeWatcher) run() {
	m := w.pin.m
	var took time.Duration
	for more := true; more && m.sleep(max(m.cfg.StoreInterval, took), nil); {
		m.unlessFrozen(func() {
			start := time.Now()
			more = w.poll()
			took = min(time.Since(start), lingerMax)
		})
	}
}

// poll reports whether the pin still exists.
func (w *storeWatcher) poll() bool {
	p, m := w.pin, w.pin.m
	p.order.Lock()
	if p.ended {
		p.order.Unlock()
		return false
	}
	due, err := w.dueLocked()
	p.order.Unlock()
	if due {
		err = w.push()
	}
	if err == nil && p.pushed.Swap(false) {
		err = m.cfg.Files.Commit(m.ctx, p.ino)
	}
	if err == nil && !w.streaming && w.sizeBytes <= maxFollowedBytes {
		err = p.refresh(m.ctx)
	}
	if err != nil {
		w.quiet = unix.Timespec{}
		if !w.failing && m.ctx.Err() == nil && !isGone(err) {
			m.cfg.Logger.Error("cannot synchronize a mapped passthrough file", "ino", uint64(p.ino), "err", err)
		}
	}
	w.failing = err != nil
	return true
}

// dueLocked reports whether the backing file needs a comparison. The caller holds pin.order.
func (w *storeWatcher) dueLocked() (bool, error) {
	p, fd := w.pin, int(w.pin.file.Fd())
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return false, err
	}
	// Under write passthrough, a file that grows by write(2) is left to WriteBack: reading all of it
	// every second would slow its writer.
	w.streaming = p.hashes != nil && st.Size > w.sizeBytes && !p.truncated
	w.sizeBytes, p.truncated = st.Size, false
	if w.streaming || st.Ctim == w.quiet {
		return false, nil
	}
	if time.Since(time.Unix(st.Ctim.Unix())) > timestampSlack && storesFault(fd) {
		w.quiet = st.Ctim
	}
	return true, nil
}

// storesFault reports whether the next store to a file will cause a page fault that sets its ctime.
// That holds if it has no dirty pages, on file systems that are known to write-protect clean ones.
func storesFault(fd int) bool {
	var fs unix.Statfs_t
	var pages unix.Cachestat_t
	if unix.Fstatfs(fd, &fs) != nil || fs.Type != unix.EXT4_SUPER_MAGIC && fs.Type != unix.XFS_SUPER_MAGIC {
		return false
	}
	return unix.Cachestat(uint(fd), &unix.CachestatRange{}, &pages, 0) == nil && pages.Dirty == 0
}

func (w *storeWatcher) push() error {
	p := w.pin
	if p.hashes != nil {
		return p.push(p.m.ctx, 0, cfs.MaxFileSize)
	}
	// Reads and writes wait for a push, so it goes in steps.
	for off := uint64(0); off < uint64(w.sizeBytes); off += fillBytes {
		if err := p.push(p.m.ctx, off, fillBytes); err != nil {
			return err
		}
	}
	return nil
}
