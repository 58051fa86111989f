package passthrough

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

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
	if writtenNS != 0 {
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
	if !pushedData && !p.times.unpushed(writtenNS) {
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
