package fuse

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/perm"
)

const (
	// sumBytes is the grain in which it is found what the kernel has written by itself: 128 KiB of memory for a file of 1 GiB.
	sumBytes = 64 << 10
	// writeBackEvery is how often the cluster gets what is written to files that stay open, and writeBackRest how many times as long as
	// that takes there is a pause after it: each time they are read whole.
	writeBackEvery = 30 * time.Second
	writeBackRest  = 20
	// slowFlags are those of handles whose writes are requests: they are to be durable, or want no alignment.
	slowFlags = syscall.O_SYNC | syscall.O_DSYNC | syscall.O_DIRECT
)

// sums are hashes of what the cluster has of a pinned file that the kernel writes by itself, one for each sumBytes; 0 where that is not
// known. They are of bytes that were written to the cluster, so that whatever is stored later differs. Guarded by pin.order.
type sums struct {
	seed uint64
	of   []uint64
}

// forget says that the cluster has something else than before from off on, for length bytes. s may be nil.
func (s *sums) forget(off, length uint64) {
	if s == nil {
		return
	}
	end := (off + min(length, cfs.MaxFileSize-off) + sumBytes - 1) / sumBytes
	for at := off / sumBytes; at < min(end, uint64(len(s.of))); at++ {
		s.of[at] = 0
	}
}

// sum returns the hash of a block, which is never 0. The function is part of the handover format.
func (s *sums) sum(block []byte) uint64 {
	var d xxhash.Digest
	d.ResetWithSeed(s.seed)
	_, _ = d.Write(block) // It never fails.
	return d.Sum64() | 1
}

// is reports that the cluster has what hashes to sum as block at.
func (s *sums) is(at uint64, sum uint64) bool { return at < uint64(len(s.of)) && s.of[at] == sum }

func (s *sums) set(at uint64, sum uint64) {
	if need := int(at) + 1 - len(s.of); need > 0 {
		s.of = append(s.of, make([]uint64, need)...)
	}
	s.of[at] = sum
}

// pinWrittenLocked has the kernel write an inode by itself that is empty and that nobody else has open; passedWriting if it does.
func (p *passthrough) pinWrittenLocked(n *inodeIO) passReason {
	if !p.able.Load() || p.pins.Load() >= p.most {
		return passUnable
	}
	f, err := p.cache.Write(n.ino)
	if err != nil {
		p.log.Debug("cannot use write passthrough for a file", "ino", uint64(n.ino), "err", err)
		return passRoom
	}
	why := p.registerLocked(n, f)
	if why != passedOpen {
		return why
	}
	n.pinned.detached, n.pinned.changed, n.pinned.localSince = true, true, time.Now()
	n.pinned.written = &sums{seed: rand.Uint64()}
	n.pinned.resetTimes()
	n.pinned.synced.Store(&version{mark: p.fs.mark(n.ino)})
	p.written.Add(1)
	return passedWriting
}

// mayWrite returns passedWriting if an open of an empty file may use write passthrough, or else the
// reason. The kernel cannot enforce a quota.
func (p *passthrough) mayWrite(n *inodeIO, flags, mode uint32, hasQuota bool) passReason {
	switch {
	case !p.writes || flags&slowFlags != 0:
		return passWriting
	case perm.HasSetID(mode):
		return passPrivileged
	case hasQuota:
		return passQuota
	case p.fs.SpaceLow():
		return passRoom
	case n.cached > 0:
		return passMode
	case p.fs.Shared(n.ino):
		return passShared
	}
	return passedWriting
}

// openWriter decides how an open that may write goes about it: by the kernel itself where it empties the file.
func (p *passthrough) openWriter(r *request, i cfs.Ino, flags uint32) (use, error) {
	why := passWriting
	if p.writes && flags&syscall.O_TRUNC != 0 {
		a, err := p.fs.inodes.GetAttr(r, i)
		if err != nil {
			return use{}, err
		}
		hasQuota := p.fs.HasQuota(r, i)
		n := p.inodes.hold(i)
		defer p.inodes.release(n)
		n.mu.Lock()
		p.unpinIdleLocked(n)
		if n.pinned == nil {
			why = p.pinEmptyLocked(n, flags, a.Mode, hasQuota)
		}
		n.mu.Unlock()
	}
	u, err := p.enterWriter(i, flags)
	if u.mode == kernel.IOPassed {
		why = passedWriting
	}
	p.count(why)
	return u, err
}

// pinEmptyLocked starts write passthrough for an empty file. It returns passedWriting, or the reason
// why it did not.
func (p *passthrough) pinEmptyLocked(n *inodeIO, flags, mode uint32, hasQuota bool) passReason {
	why := p.mayWrite(n, flags, mode, hasQuota)
	if why == passedWriting {
		why = p.pinWrittenLocked(n)
	}
	return why
}

// pushWritten brings to the cluster what the kernel has written by itself between off and end. order is held.
func (n *pin) pushWritten(ctx context.Context, off, end uint64) error {
	fd, buf, changed := int(n.file.Fd()), []byte(nil), false
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return os.NewSyscallError("fstat", err)
	}
	writtenNS := n.times.writtenNS(&st)
	for off -= off % sumBytes; off < end; {
		data, err := unix.Seek(fd, int64(off), unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break
		}
		if err != nil {
			return os.NewSyscallError("lseek", err)
		}
		if buf == nil {
			buf = make([]byte, min(fillBytes, end-off+2*sumBytes)/sumBytes*sumBytes)
		}
		// Beyond end too: only the data behind a hole tells the cluster that the file does not end in it.
		off = max(off, uint64(data)-uint64(data)%sumBytes)
		got, err := unix.Pread(fd, buf, int64(off))
		if err != nil {
			return os.NewSyscallError("pread", err)
		}
		if got == 0 {
			break
		}
		some, err := n.pushBlocks(ctx, buf[:got], off, writtenNS)
		if changed = changed || some; err != nil {
			return err
		}
		n.gotOn(ctx)
		if off += uint64(got); got < len(buf) {
			break // what is appended meanwhile is for the next push
		}
	}
	return n.finishPush(ctx, writtenNS, changed)
}

// pushBlocks writes to the cluster the runs of blocks of got, which is at off, that it does not have.
func (n *pin) pushBlocks(ctx context.Context, got []byte, off uint64, writtenNS int64) (changed bool, err error) {
	for at := 0; at < len(got); {
		from, fresh := at, []uint64(nil)
		for ; at < len(got); at += sumBytes {
			sum := n.written.sum(got[at:min(at+sumBytes, len(got))])
			if n.written.is((off+uint64(at))/sumBytes, sum) {
				break
			}
			fresh = append(fresh, sum)
		}
		if len(fresh) == 0 {
			at += sumBytes
			continue
		}
		mtimeNS, err := n.pushTime(ctx, writtenNS)
		if err != nil {
			return changed, err
		}
		if err := n.pushRun(ctx, got[from:min(at, len(got))], off+uint64(from), mtimeNS); err != nil {
			return changed, err
		}
		changed = true
		for i, sum := range fresh {
			n.written.set((off+uint64(from))/sumBytes+uint64(i), sum)
		}
	}
	return changed, nil
}

// overlay makes attributes those of a file that the kernel writes by itself, and reports that it is one: the cluster learns of its size and time later.
func (p *passthrough) overlay(a *cfs.Attr) (local bool) {
	if p.written.Load() == 0 {
		return false
	}
	p.ofWritten(a.Ino, func(pin *pin) {
		if pin.endingLocked() {
			return
		}
		var st unix.Stat_t
		if err := unix.Fstat(int(pin.file.Fd()), &st); err != nil {
			p.log.Warn("cannot read the size of a passthrough file", "ino", uint64(a.Ino), "err", err)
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

// ofWritten calls fn with the pin of an inode that the kernel writes by itself, if it is one. The pin stays meanwhile; fn waits for nobody.
func (p *passthrough) ofWritten(i cfs.Ino, fn func(*pin)) {
	n := p.inodes.hold(i)
	defer p.inodes.release(n)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pinned != nil && n.pinned.written != nil {
		fn(n.pinned)
	}
}

// pushInode brings to the cluster what the kernel has written by itself to an inode, if it is such a one, and then calls fn, which may be nil.
func (p *passthrough) pushInode(ctx context.Context, i cfs.Ino, fn func(*pin) error) error {
	known := false
	if p.ofWritten(i, func(*pin) { known = true }); !known {
		return nil
	}
	u, err := p.enterWriter(i, syscall.O_WRONLY)
	if err != nil {
		return err
	}
	defer p.leave(u)
	if u.pin == nil || u.pin.written == nil {
		return nil
	}
	if err = u.pin.push(ctx, 0, cfs.MaxFileSize); err == nil && fn != nil {
		err = fn(u.pin)
	}
	return err
}

// privilege prepares for privileges that are about to be given to an inode: what was written before does not take them away again.
func (fs *fileSystem) privilege(ctx context.Context, i cfs.Ino, capable bool) error {
	if fs.pass == nil || fs.pass.written.Load() == 0 {
		return nil
	}
	return fs.pass.pushInode(ctx, i, func(pin *pin) error {
		pin.capable.Store(pin.capable.Load() || capable)
		return nil
	})
}

// replacing prepares for a rename: the client commits a file before it takes another's place, and must have all of it for that.
func (fs *fileSystem) replacing(r *request, dir cfs.Ino, name string, newDir cfs.Ino, newName string) error {
	if fs.pass == nil || fs.pass.written.Load() == 0 {
		return nil
	}
	if _, err := fs.namespace.Lookup(r, newDir, newName); cfs.KindOf(err) == cfs.NotFound {
		return nil
	}
	a, err := fs.namespace.Lookup(r, dir, name)
	if err == nil {
		err = fs.pass.awaitEnding(r, a.Ino) // a file that is closed is compared once more anyway
	}
	if err != nil {
		return err
	}
	return fs.pass.pushInode(r, a.Ino, (*pin).lost)
}

// writeBack brings to the cluster now and then what is written to files that stay open, as a local file system does.
func (p *passthrough) writeBack() {
	for wait := writeBackEvery; p.pause(wait, nil); {
		start := time.Now()
		p.unlessFrozen(p.writeBackAll)
		wait = max(writeBackEvery, writeBackRest*time.Since(start))
	}
}

func (p *passthrough) writeBackAll() {
	if p.written.Load() == 0 {
		return
	}
	for _, i := range p.inodes.all() {
		if err := p.pushInode(p.ctx, i, nil); err != nil && p.ctx.Err() == nil { // fsync and close tell of it
			p.log.Warn("cannot write back an open passthrough file yet", "ino", uint64(i), "err", err)
		}
	}
}

// pushAll writes all data that exists only in backing files to the client.
func (p *passthrough) pushAll(ctx context.Context) error {
	return p.pushEach(ctx, func(*pin) bool { return true })
}

// Drain implements client.Drainer. A close has pushed its file already, but a mapping outlives the
// descriptor, and later stores through it are only in the backing file.
func (c *caches) Drain(ctx context.Context) error {
	p := c.fs.pass
	if p == nil || !p.background.TryRLock() { // A handover moves the files as they are.
		return nil
	}
	defer p.background.RUnlock()
	if p.moved {
		return nil
	}
	// A file that cannot be written back must not hold up the cluster. Its fsync reports the error.
	if err := p.pushEach(ctx, func(n *pin) bool { return n.closed.Load() }); err != nil && ctx.Err() == nil {
		p.log.Warn("cannot write back a closed passthrough file", "err", err)
	}
	return ctx.Err()
}

// pushEach is like pushAll for the selected pins.
func (p *passthrough) pushEach(ctx context.Context, selected func(*pin) bool) error {
	var err error
	for _, i := range p.inodes.all() {
		n := p.inodes.hold(i)
		n.mu.Lock()
		pin := n.pinned
		if pin != nil && !selected(pin) {
			pin = nil
		}
		if pin != nil { // it stays until it is pushed
			pin.users++
			pin.entries++
		}
		n.mu.Unlock()
		if pin != nil {
			err = errors.Join(err, pin.push(ctx, 0, cfs.MaxFileSize))
			p.leave(use{inode: n, pin: pin, mode: kernel.IOPassed})
			continue
		}
		p.inodes.release(n)
	}
	return err
}
