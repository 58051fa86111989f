package passthrough

import (
	"bytes"
	"context"
	"iter"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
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
		p.m.handleLog.SetPinFlags(p.slot, handover.PinMappable, 0)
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

// Dense stores, such as those to an array of small integers, leave many short runs of changed
// bytes, and each would become an extent. So if a block has more than maxExactRuns, runs that are
// at most maxGapBytes apart are written together.
const (
	maxExactRuns = 16
	maxGapBytes  = 63
)

// differences returns the start and end of each run in which a and b, of equal length, differ. A
// run includes gaps of up to gapBytes equal bytes.
func differences(a, b []byte, gapBytes int) iter.Seq2[int, int] {
	const stride = 64
	return func(yield func(start, end int) bool) {
		for at := 0; ; {
			for at+stride <= len(a) && bytes.Equal(a[at:at+stride], b[at:at+stride]) {
				at += stride
			}
			for at < len(a) && a[at] == b[at] {
				at++
			}
			if at == len(a) {
				return
			}
			start, end := at, at+1
			for probe := min(end+gapBytes, len(a)-1); probe >= end; probe-- {
				if a[probe] != b[probe] {
					end = probe + 1
					probe = min(end+gapBytes+1, len(a))
				}
			}
			if at = end; !yield(start, end) {
				return
			}
		}
	}
}

// overlayChanges copies to dst the bytes in which local differs from base.
func overlayChanges(dst, local, base []byte) {
	for i, b := range local {
		if b != base[i] {
			dst[i] = b
		}
	}
}

// pushChanged writes to the cluster and the shadow the stores in a block at off. local is the block
// of the backing file, and base that of the shadow. The caller holds p.order.
func (p *pin) pushChanged(ctx context.Context, shadow *os.File, local, base []byte, off uint64) error {
	runs, gapBytes := 0, 0
	for range differences(local, base, 0) {
		if runs++; runs > maxExactRuns {
			gapBytes = maxGapBytes
			break
		}
	}
	if runs == 0 {
		return nil
	}
	for start, end := range differences(local, base, gapBytes) {
		at := off + uint64(start)
		if err := p.pushStores(ctx, local[start:end], base[start:end], at, gapBytes > 0); err != nil {
			return err
		}
		if _, err := shadow.WriteAt(local[start:end], int64(at)); err != nil {
			return err
		}
	}
	return nil
}

// pushStores writes one run. If another mount has changed the file, the gaps in the run get the
// cluster's bytes, and stores past the end of the file are dropped.
func (p *pin) pushStores(ctx context.Context, local, base []byte, off uint64, hasGaps bool) error {
	if p.dropping != nil {
		return p.pushRun(ctx, local, off, 0)
	}
	if err := p.openWriter(p.deferred(ctx, 0)); err != nil {
		return err
	}
	v, current, err := p.current(ctx)
	switch {
	case err != nil:
		return err
	case current:
		return p.pushRun(ctx, local, off, 0)
	case off >= v.sizeBytes:
		return nil
	}
	run := local[:min(uint64(len(local)), v.sizeBytes-off)]
	if hasGaps {
		run = make([]byte, len(run))
		if _, err := p.writer.Read(ctx, run, off); err != nil {
			return err
		}
		overlayChanges(run, local[:len(run)], base)
	}
	return p.pushRun(ctx, run, off, 0)
}
