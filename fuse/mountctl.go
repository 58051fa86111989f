package fuse

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sort"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/cachectl"
	"github.com/claudefs/claudefs/internal/mountctl"
)

// ioctlDir is FUSE_IOCTL_DIR of linux/fuse.h: the handle is a directory's.
const ioctlDir = 1 << 4

// Ioctl serves the requests of "cfs cache", "cfs doctor", "cfs losses", "cfs quota", "cfs stats"
// and the Samba module. The kernel checked the caller's read permission when it opened the handle.
func (fs *fileSystem) Ioctl(cancel <-chan struct{}, in *gofuse.IoctlIn, arg []byte, _ *gofuse.IoctlOut, out []byte) gofuse.Status {
	if cmd := cachectl.Command(in.Cmd); cmd.Valid() && len(out) >= cachectl.ReplyBytes {
		r := fs.begin(opIoctl, cancel, &in.InHeader)
		reply, err := fs.controlCache(r, cmd, in)
		reply.Encode(out)
		return r.end(err)
	}
	if cmd := mountctl.Command(in.Cmd); cmd.Valid() && len(out) >= cmd.Size() && in.Flags&ioctlDir != 0 {
		r := fs.begin(opIoctl, cancel, &in.InHeader)
		switch cmd {
		case mountctl.QuotaCommand:
			return r.end(reportQuota(r, in.Owner, arg, out))
		case mountctl.LossesCommand:
			return r.end(controlLosses(r, in.Uid, arg, out))
		case mountctl.StatsCommand:
			r.job = nil // Watching a job must not show up as its load.
			return r.end(reportStats(r, in.Owner, arg, out))
		}
		return r.end(fs.controlMount(r, cmd, arg, out[:cmd.Size()]))
	}
	return gofuse.Status(syscall.ENOTTY)
}

// controlCache serves a request of "cfs cache".
func (fs *fileSystem) controlCache(r *request, cmd cachectl.Command, in *gofuse.IoctlIn) (cachectl.Reply, error) {
	switch {
	case fs.pass == nil:
		return cachectl.Reply{State: cachectl.NoCache}, nil
	case in.Flags&ioctlDir != 0:
		return fs.pass.Usage(), nil
	}
	h, err := fs.handle(in.Fh)
	if err != nil {
		return cachectl.Reply{}, err
	}
	if h.writes() {
		return cachectl.Reply{}, cfs.Errorf("cache request", cfs.Closed, "the file is not open read-only")
	}
	return fs.pass.Control(r, &h.pass, cmd, func(a *cfs.Attr) bool {
		owner, _ := fs.owners.show(a.UID, a.GID)
		return in.Uid == 0 || in.Uid == owner
	})
}

// controlMount serves a request of package mountctl on the directory r.node.
func (fs *fileSystem) controlMount(r *request, cmd mountctl.Command, arg, out []byte) error {
	switch cmd {
	case mountctl.SyncCommand:
		err := fs.syncMount(r)
		if err != nil && r.late.Load() {
			return syscall.EAGAIN // EIO would look like a failed write-back, which no retry repairs.
		}
		return err
	case mountctl.LookupCommand:
		name, err := mountctl.DecodeLookup(arg)
		if err != nil {
			return err
		}
		names, more, err := fs.LookupFold(r, r.node, name)
		mountctl.EncodeLookup(out, names, more)
		return err
	case mountctl.SnapshotsCommand:
		after, err := mountctl.DecodeSnapshots(arg)
		if err != nil {
			return err
		}
		all, err := fs.Snapshots(r, r.node)
		first := sort.Search(len(all), func(i int) bool { return all[i].ID > after })
		mountctl.EncodeSnapshots(out, after, all[first:])
		return err
	}
	info := mountctl.Info{Version: mountctl.Version, FSID: mountctl.FSID(fs.ClusterID(), fs.ClusterIdentity()), Root: cmp.Or(fs.root, cfs.RootIno)}
	info.Flags = mountctl.ReportsFastPaths
	if fs.uring {
		info.Flags |= mountctl.UsesURing
	}
	// With the option stream, only files that are being written can be passed through.
	if fs.pass.Start() && (!fs.stream || fs.pass.Writes()) {
		info.Flags |= mountctl.PinsFiles
	}
	if fs.pass.Writes() {
		info.Flags |= mountctl.PassesWrites
	}
	if fs.syncs.active() || fs.root.IsSnapshot() {
		info.Flags |= mountctl.CommitsAtSync
	}
	info.Encode(out)
	return nil
}

// reportQuota serves mountctl.QuotaCommand. As with quotactl(2), only root may ask about others.
func reportQuota(r *request, caller gofuse.Owner, arg, out []byte) error {
	q, err := mountctl.DecodeQuota(arg)
	if err != nil {
		return err
	}
	own := []uint32{caller.Uid}
	if q.Kind == cfs.OwnerGroup {
		own = append(groupsOf(r.credThread()), caller.Gid)
	}
	if caller.Uid == unknownID || caller.Uid != 0 && !slices.Contains(own, q.ID) {
		return cfs.E("quota", cfs.Permission, nil)
	}
	dir := r.node
	if dir == cfs.RootIno {
		dir = cmp.Or(r.fs.root, dir)
	}
	u, err := r.fs.usageOf(r, dir, q.Kind, q.ID)
	o, v := u.Owner, u.Volume
	q.Counted = u.Counted
	q.Owner = mountctl.Usage{UsedBytes: o.Bytes, UsedInodes: o.Inodes, QuotaBytes: o.Quota.Bytes, QuotaInodes: o.Quota.Inodes}
	q.Volume = mountctl.Usage{UsedBytes: v.Bytes, UsedInodes: v.Inodes, QuotaBytes: v.Quota.Bytes, QuotaInodes: v.Quota.Inodes}
	q.Encode(out)
	return err
}

// getAttrXattr serves a read of mountctl.BtimeXattr or mountctl.VolumeXattr.
func (fs *fileSystem) getAttrXattr(r *request, name string, dest []byte) (uint32, gofuse.Status) {
	a, err := fs.inodes.GetAttr(r, r.node)
	if err != nil {
		return 0, r.end(gone(err))
	}
	if name == mountctl.VolumeXattr {
		return r.copyOut(dest, binary.NativeEndian.AppendUint64(nil, uint64(a.Volume)))
	}
	return r.copyOut(dest, mountctl.EncodeBtime(a.BtimeNS))
}
