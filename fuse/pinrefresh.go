package fuse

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
func (n *pin) current(ctx context.Context) (version, bool, error) {
	synced := n.synced.Load()
	a, err := n.p.fs.inodes.GetAttr(ctx, n.ino)
	if err != nil {
		return version{}, false, err
	}
	v := version{gen: a.Gen, sizeBytes: a.Size}
	if leased, lease := n.p.fs.LeasedAttr(n.ino); leased.Gen == a.Gen {
		v.mark = lease.Mark
	}
	has := cmp.Or(synced, &version{gen: n.file.Key().Gen})
	current := v.gen != 0 && v.gen == has.gen || v.mark != 0 && v.mark == has.mark
	if current {
		n.synced.CompareAndSwap(synced, &v)
	}
	return v, current, nil
}

// refresh merges the changes of other mounts into the backing file. It does nothing if no program
// can write to that file, so that readers keep their version.
func (n *pin) refresh(ctx context.Context) error {
	if n.written == nil && n.shadow.Load() == nil {
		return nil
	}
	return n.reconcile(ctx, n.mergeSize, n.mergeBlock)
}

// reconcile compares the pin with the cluster, unless it is known to be current. It calls resized
// if the sizes differ, and changed for each block that does. base is the block without unpushed
// stores. If no call fails, the pin counts as current.
func (n *pin) reconcile(ctx context.Context, resized func(from, to uint64) error, changed func(remote, base []byte, off uint64) error) (err error) {
	if _, current, err := n.current(ctx); current || err != nil {
		return err
	}
	n.order.Lock()
	defer n.order.Unlock()
	if n.lostLocked() != nil { // The backing file is newer than the cluster, as fsync reports.
		return nil
	}
	if n.written != nil {
		if err := n.pushWritten(ctx, 0, cfs.MaxFileSize); err != nil {
			return err
		}
	}
	v, current, err := n.current(ctx)
	if current || err != nil {
		return err
	}
	base := cmp.Or(n.shadow.Load(), n.file.File)
	info, err := base.Stat()
	if err == nil && uint64(info.Size()) != v.sizeBytes {
		err = resized(uint64(info.Size()), v.sizeBytes)
	}
	if err == nil {
		err = n.compareBlocks(ctx, base, changed)
	}
	if err == nil {
		n.synced.Store(&v)
	}
	return err
}

// compareBlocks calls changed for each block of sumBytes in which the cluster differs from a local
// file. The last blocks may differ in length.
func (n *pin) compareBlocks(ctx context.Context, local *os.File, changed func(remote, base []byte, off uint64) error) (err error) {
	src, err := n.p.fs.inodes.Open(ctx, n.ino, syscall.O_RDONLY|syscall.O_NOATIME)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, src.Close(ctx)) }()
	remote, base := make([]byte, sumBytes), make([]byte, sumBytes)
	for off := uint64(0); ; off += sumBytes {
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
		n.gotOn(ctx)
	}
}

func (n *pin) mergeSize(_, to uint64) error {
	if n.written != nil { // A truncation could cut off what the kernel is appending.
		return nil
	}
	if err := n.file.Truncate(int64(to)); err != nil {
		return err
	}
	return n.shadow.Load().Truncate(int64(to))
}

// mergeBlock applies the changes from base to remote, except to bytes that have an unpushed store.
func (n *pin) mergeBlock(remote, base []byte, off uint64) error {
	if n.written != nil {
		return n.mergeWrittenBlock(remote, base, off)
	}
	local := make([]byte, min(len(remote), len(base)))
	if _, err := n.file.ReadAt(local, int64(off)); err != nil {
		return err
	}
	merged := bytes.Clone(remote[:len(local)])
	overlayChanges(merged, local, base)
	done, err := n.patch(merged, local, off)
	_, err2 := n.shadow.Load().WriteAt(remote[:done], int64(off))
	return errors.Join(err, err2)
}

// mergeWrittenBlock is mergeBlock under write passthrough, which has only a hash of the base. It
// skips a block that the kernel has written since the last push.
func (n *pin) mergeWrittenBlock(remote, local []byte, off uint64) error {
	sums, block := n.written, off/sumBytes
	unpushed := block >= uint64(len(sums.of)) || sums.of[block] == 0
	hole := unpushed && len(bytes.TrimLeft(local, "\x00")) == 0
	if !hole && !sums.is(block, sums.sum(local)) {
		return nil
	}
	defer n.resetTimes()
	common := min(len(remote), len(local))
	if _, err := n.patch(remote[:common], local[:common], off); err != nil {
		return err
	}
	if _, err := n.file.WriteAt(remote[common:], int64(off)+int64(common)); err != nil {
		return err
	}
	sums.set(block, sums.sum(append(remote, local[common:]...)))
	return nil
}

// patch changes a block of the backing file from have to want, and returns the length of the part
// that is done. It writes no other bytes, because a program may be storing to them.
func (n *pin) patch(want, have []byte, off uint64) (int, error) {
	gapBytes := 0
	if n.written == nil && !n.watched.Load() { // There is no writable mapping yet.
		gapBytes = len(want)
	}
	for start, end := range differences(want, have, gapBytes) {
		if done, err := n.file.WriteAt(want[start:end], int64(off)+int64(start)); err != nil {
			return start + done, err
		}
	}
	return len(want), nil
}
