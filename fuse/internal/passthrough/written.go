package passthrough

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/handover"
	"github.com/claudefs/claudefs/perm"
)

const (
	// hashBlockBytes is the unit of comparison. The hashes of a file of 1 GiB take 128 KiB.
	hashBlockBytes = 64 << 10
	// requestFlags rule out write passthrough: such writes must be durable, or may be unaligned.
	requestFlags = syscall.O_SYNC | syscall.O_DSYNC | syscall.O_DIRECT
)

// blockHashes has a hash of each block of a file as it was pushed, or 0 if the cluster's block is
// unknown. It is guarded by pin.order.
type blockHashes struct {
	seed uint64
	sums []uint64
}

// invalidate marks the blocks in a range as unknown. s may be nil.
func (s *blockHashes) invalidate(off, length uint64) {
	if s == nil {
		return
	}
	end := (off + min(length, cfs.MaxFileSize-off) + hashBlockBytes - 1) / hashBlockBytes
	for at := off / hashBlockBytes; at < min(end, uint64(len(s.sums))); at++ {
		s.sums[at] = 0
	}
}

// sum returns the hash of a block, which is never 0. The function is part of the handover format.
func (s *blockHashes) sum(block []byte) uint64 {
	var d xxhash.Digest
	d.ResetWithSeed(s.seed)
	_, _ = d.Write(block) // It never fails.
	return d.Sum64() | 1
}

// matches reports whether the cluster's block number at has the given hash.
func (s *blockHashes) matches(at uint64, sum uint64) bool {
	return at < uint64(len(s.sums)) && s.sums[at] == sum
}

func (s *blockHashes) set(at uint64, sum uint64) {
	if need := int(at) + 1 - len(s.sums); need > 0 {
		s.sums = append(s.sums, make([]uint64, need)...)
	}
	s.sums[at] = sum
}

// pinEmptyLocked starts write passthrough for an empty file. It returns Written, or why it did not.
func (m *Manager) pinEmptyLocked(n *inode, flags, mode uint32, hasQuota bool) Outcome {
	switch {
	case flags&requestFlags != 0:
		return Writer
	case perm.HasSetID(mode):
		return Privileged
	case hasQuota: // The kernel cannot enforce it.
		return Quota
	case m.cfg.Rights.SpaceLow():
		return NoSpace
	case n.cached > 0:
		return PagesInUse
	case m.cfg.Rights.Shared(n.ino):
		return Shared
	case !m.canPin():
		return Unavailable
	}
	f, err := m.cfg.Cache.Write(n.ino)
	if err != nil {
		m.cfg.Logger.Debug("cannot use write passthrough for a file", "ino", uint64(n.ino), "err", err)
		return NoSpace
	}
	if outcome := m.pinLocked(n, f); outcome != Passed {
		return outcome
	}
	p := n.pin
	p.detached, p.modified, p.localSince, p.hashes = true, true, time.Now(), &blockHashes{seed: rand.Uint64()}
	m.handleLog.SetPinFlags(p.slot, handover.PinUnsynced, 0)
	p.resetTimes()
	_, lease := m.cfg.Rights.LeasedAttr(n.ino)
	p.synced.Store(&version{mark: lease.Mark})
	m.written.Add(1)
	return Written
}

// pushWritten is push under write passthrough, from off to end. The caller holds p.order.
func (p *pin) pushWritten(ctx context.Context, off, end uint64) error {
	fd, buf, changed := int(p.file.Fd()), []byte(nil), false
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return os.NewSyscallError("fstat", err)
	}
	writtenNS := p.times.writtenNS(&st)
	for off -= off % hashBlockBytes; off < end; {
		data, err := unix.Seek(fd, int64(off), unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break
		}
		if err != nil {
			return os.NewSyscallError("lseek", err)
		}
		if buf == nil {
			buf = make([]byte, min(fillBytes, end-off+2*hashBlockBytes)/hashBlockBytes*hashBlockBytes)
		}
		// This may pass end: only data after a hole tells the cluster that the file extends over it.
		off = max(off, uint64(data)-uint64(data)%hashBlockBytes)
		got, err := unix.Pread(fd, buf, int64(off))
		if err != nil {
			return os.NewSyscallError("pread", err)
		}
		if got == 0 {
			break
		}
		some, err := p.pushBlocks(ctx, buf[:got], off, writtenNS)
		if changed = changed || some; err != nil {
			return err
		}
		p.noteProgress(ctx)
		if off += uint64(got); got < len(buf) {
			break // The next push gets what is being appended.
		}
	}
	return p.finishPush(ctx, writtenNS, changed)
}

// pushBlocks writes the runs of changed blocks in got, which starts at off.
func (p *pin) pushBlocks(ctx context.Context, got []byte, off uint64, writtenNS int64) (changed bool, err error) {
	for at := 0; at < len(got); {
		from, fresh := at, []uint64(nil)
		for ; at < len(got); at += hashBlockBytes {
			sum := p.hashes.sum(got[at:min(at+hashBlockBytes, len(got))])
			if p.hashes.matches((off+uint64(at))/hashBlockBytes, sum) {
				break
			}
			fresh = append(fresh, sum)
		}
		if len(fresh) == 0 {
			at += hashBlockBytes
			continue
		}
		mtimeNS, err := p.pushTime(ctx, writtenNS)
		if err != nil {
			return changed, err
		}
		if err := p.pushRun(ctx, got[from:min(at, len(got))], off+uint64(from), mtimeNS); err != nil {
			return changed, err
		}
		changed = true
		for i, sum := range fresh {
			p.hashes.set((off+uint64(from))/hashBlockBytes+uint64(i), sum)
		}
	}
	return changed, nil
}

// Overlay gives a the size and times of its backing file, if the inode is under write passthrough.
// It reports whether it did.
func (m *Manager) Overlay(a *cfs.Attr) (local bool) {
	m.withWritten(a.Ino, func(pin *pin) {
		if pin.endingLocked() {
			return
		}
		var st unix.Stat_t
		if err := unix.Fstat(int(pin.file.Fd()), &st); err != nil {
			m.cfg.Logger.Warn("cannot read the size of a passthrough file", "ino", uint64(a.Ino), "err", err)
			return
		}
		a.Size, local = uint64(st.Size), true
		// The cluster rounds up to 512 bytes, not to the block size of the local disk.
		a.Blocks = max(a.Blocks, min(uint64(st.Blocks), (a.Size+511)/512))
		writtenNS := pin.times.writtenNS(&st)
		if writtenNS != 0 {
			a.MtimeNS, a.CtimeNS = writtenNS, max(a.CtimeNS, writtenNS)
		}
		if pin.times.unpushed(writtenNS) {
			a.Mode = perm.ClearSetID(a.Mode, true)
		}
	})
	return local
}

// localTime tracks when the kernel last wrote to a backing file under write passthrough.
//
// After each change that the daemon makes itself, it sets the backing file's mtime to zero, and
// the cluster's times are the inode's. A non-zero mtime is therefore the time of a later write by
// the kernel. stat shows that time at once, and the push of the data commits the same one.
type localTime struct {
	// floorNS is the time of the last reset. The kernel's coarse clock may lag behind it.
	floorNS atomic.Int64
	// pushedNS is the time of the last kernel write that the cluster was given.
	pushedNS atomic.Int64
}

// resetTimes makes the cluster's times those of the inode until the kernel next writes to the
// backing file. It does nothing unless the pin is under write passthrough.
func (p *pin) resetTimes() {
	if p.hashes == nil {
		return
	}
	p.times.floorNS.Store(time.Now().UnixNano())
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, {}}
	if err := unix.UtimesNanoAt(int(p.file.Fd()), "", times, unix.AT_EMPTY_PATH); err != nil {
		p.m.cfg.Logger.Warn("failed to reset the mtime of a backing file", "ino", uint64(p.ino), "err", err)
	}
}

// writtenNS returns the time of the kernel's last write to the backing file with the attributes
// st, or 0 if there was none since the last reset.
func (t *localTime) writtenNS(st *unix.Stat_t) int64 {
	if st.Mtim.Nano() == 0 {
		return 0
	}
	return max(st.Mtim.Nano(), t.floorNS.Load())
}

// unpushed reports whether the cluster lacks writtenNS, a result of the method of that name.
func (t *localTime) unpushed(writtenNS int64) bool {
	return writtenNS != 0 && writtenNS != t.pushedNS.Load()
}

// pushTime returns the mtime with which pushed data is committed, or 0 for the current time.
func (p *pin) pushTime(ctx context.Context, writtenNS int64) (int64, error) {
	if writtenNS != 0 || p.dropping != nil {
		return writtenNS, nil
	}
	// The data predates the daemon's last change, so the times stay.
	a, err := p.m.cfg.Files.GetAttr(ctx, p.ino)
	if err != nil || a.MtimeNS > a.CtimeNS { // a write with that mtime would raise the ctime to it
		return 0, err
	}
	return a.MtimeNS, nil
}

// finishPush commits the effects of the kernel's writes that no pushed data has carried: the loss
// of privileges, and the time of a write that changed no byte. It keeps the ctime that stat shows.
func (p *pin) finishPush(ctx context.Context, writtenNS int64, pushedData bool) error {
	isUnchanged := !pushedData && !p.times.unpushed(writtenNS)
	if isUnchanged || p.dropping != nil {
		return nil
	}
	a, err := p.m.cfg.Files.GetAttr(ctx, p.ino)
	if err != nil {
		return err
	}
	var mask cfs.SetMask
	if perm.ClearSetID(a.Mode, true) != a.Mode || p.capable.Load() {
		mask |= cfs.SetKillPriv
	}
	if !pushedData {
		mask |= cfs.SetMtime
	}
	if mask != 0 {
		want := cfs.Attr{MtimeNS: writtenNS, CtimeNS: max(a.CtimeNS, writtenNS)}
		if _, err := p.m.cfg.Files.SetAttr(ctx, cfs.Cred{}, p.ino, mask|cfs.SetCtime, want); err != nil {
			return err
		}
	}
	p.times.pushedNS.Store(writtenNS)
	return nil
}
