package passthrough

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
)

// The kernel gives an inode one backing file, so a pin cannot be replaced while it is in use. If
// it can be mapped for writing, the changes of other mounts are merged into it instead.

// version identifies a state of a file in the cluster. The zero value matches none.
type version struct {
	gen       uint64
	mark      uint64 // of the lease, which outlasts this mount's own changes; 0 if there is none
	sizeBytes uint64
}

// current returns the cluster's version of the file, and reports whether the pin is known to have
// all its changes.
func (p *pin) current(ctx context.Context) (version, bool, error) {
	synced := p.synced.Load()
	a, err := p.m.cfg.Files.GetAttr(ctx, p.ino)
	if err != nil {
		return version{}, false, err
	}
	v := version{gen: a.ContentVersion(), sizeBytes: a.Size}
	if leased, lease := p.m.cfg.Rights.LeasedAttr(p.ino); leased.Gen == a.Gen {
		v.mark = lease.Mark
	}
	has := cmp.Or(synced, &version{gen: p.file.Key().Gen})
	current := v.gen != 0 && v.gen == has.gen || v.mark != 0 && v.mark == has.mark
	if current {
		p.synced.CompareAndSwap(synced, &v)
	}
	return v, current, nil
}

// refresh merges the changes of other mounts into the backing file. It does nothing if no program
// can write to that file, so that readers keep their version.
func (p *pin) refresh(ctx context.Context) error {
	if !p.needsPush() {
		return nil
	}
	return p.reconcile(ctx, p.mergeSize, p.mergeBlock)
}

// reconcile compares the pin with the cluster, unless it is known to be current. It calls resized
// if the sizes differ, and changed for each block that does. base is the block without unpushed
// stores. If no call fails, the pin counts as current.
func (p *pin) reconcile(ctx context.Context, resized func(from, to uint64) error, changed func(remote, base []byte, off uint64) error) (err error) {
	if _, current, err := p.current(ctx); current || err != nil {
		return err
	}
	p.order.Lock()
	defer p.order.Unlock()
	if p.ended {
		return nil
	}
	if p.writeErrorLocked() != nil { // The backing file is newer than the cluster, as fsync reports.
		return nil
	}
	if p.hashes != nil {
		if err := p.pushWritten(ctx, 0, cfs.MaxFileSize); err != nil {
			return err
		}
	}
	v, current, err := p.current(ctx)
	if current || err != nil {
		return err
	}
	base := cmp.Or(p.shadow.Load(), p.file.File)
	info, err := base.Stat()
	if err == nil && uint64(info.Size()) != v.sizeBytes {
		err = resized(uint64(info.Size()), v.sizeBytes)
	}
	if err == nil {
		err = p.compareBlocks(ctx, base, changed)
	}
	if err == nil {
		p.synced.Store(&v)
	}
	return err
}

// compareBlocks calls changed for each block in which the cluster differs from a local file.
// The last blocks may differ in length.
func (p *pin) compareBlocks(ctx context.Context, local *os.File, changed func(remote, base []byte, off uint64) error) (err error) {
	src, err := p.m.cfg.Files.Open(ctx, p.ino, syscall.O_RDONLY|syscall.O_NOATIME)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, src.Close(ctx)) }()
	remote, base := make([]byte, hashBlockBytes), make([]byte, hashBlockBytes)
	for off := uint64(0); ; off += hashBlockBytes {
		remoteLen, err := src.Read(ctx, remote, off)
		if err != nil || remoteLen == 0 {
			return err
		}
		baseLen, err := local.ReadAt(base, int64(off))
		if err != nil && err != io.EOF {
			return err
		}
		if !bytes.Equal(remote[:remoteLen], base[:baseLen]) {
			if err := changed(remote[:remoteLen], base[:baseLen], off); err != nil {
				return err
			}
		}
		p.noteProgress(ctx)
	}
}

func (p *pin) mergeSize(_, to uint64) error {
	if p.hashes != nil { // A truncation could cut off what the kernel is appending.
		return nil
	}
	if err := p.file.Truncate(int64(to)); err != nil {
		return err
	}
	return p.shadow.Load().Truncate(int64(to))
}

// mergeBlock applies the changes from base to remote, except to bytes that have an unpushed store.
func (p *pin) mergeBlock(remote, base []byte, off uint64) error {
	if p.hashes != nil {
		return p.mergeWrittenBlock(remote, base, off)
	}
	local := make([]byte, min(len(remote), len(base)))
	if _, err := p.file.ReadAt(local, int64(off)); err != nil {
		return err
	}
	merged := bytes.Clone(remote[:len(local)])
	overlayChanges(merged, local, base)
	done, err := p.patch(merged, local, off)
	_, err2 := p.shadow.Load().WriteAt(remote[:done], int64(off))
	return errors.Join(err, err2)
}

// mergeWrittenBlock is mergeBlock under write passthrough, which has only a hash of the base. It
// skips a block that the kernel has written since the last push.
func (p *pin) mergeWrittenBlock(remote, local []byte, off uint64) error {
	hashes, block := p.hashes, off/hashBlockBytes
	unpushed := block >= uint64(len(hashes.sums)) || hashes.sums[block] == 0
	hole := unpushed && len(bytes.TrimLeft(local, "\x00")) == 0
	if !hole && !hashes.matches(block, hashes.sum(local)) {
		return nil
	}
	defer p.resetTimes()
	common := min(len(remote), len(local))
	if _, err := p.patch(remote[:common], local[:common], off); err != nil {
		return err
	}
	if _, err := p.file.WriteAt(remote[common:], int64(off)+int64(common)); err != nil {
		return err
	}
	hashes.set(block, hashes.sum(append(remote, local[common:]...)))
	return nil
}

// patch changes a block of the backing file from have to want, and returns the length of the part
// that is done. It writes no other bytes, because a program may be storing to them.
func (p *pin) patch(want, have []byte, off uint64) (int, error) {
	gapBytes := 0
	if p.hashes == nil && !p.watched.Load() { // There is no writable mapping yet.
		gapBytes = len(want)
	}
	for start, end := range differences(want, have, gapBytes) {
		if done, err := p.file.WriteAt(want[start:end], int64(off)+int64(start)); err != nil {
			return start + done, err
		}
	}
	return len(want), nil
}
