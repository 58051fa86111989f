package costs

import (
	"context"
	"sync/atomic"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// nfsBlockBytes is the rsize and wsize that Linux negotiates.
	nfsBlockBytes = 1 << 20
	// nfsPageBytes is the size of a reply with directory entries.
	nfsPageBytes = 32 << 10
	// nfsAccessAll has all bits of ACCESS, which Linux asks for at once.
	nfsAccessAll = 0x3f
)

// enterFunc returns a driver for a directory in topDir.
type enterFunc func(ctx context.Context, dir string) (driver, error)

// startNFS returns a function that starts a gateway, and mounts it with one version of NFS.
func startNFS(mount func(context.Context, *nfsclient.Client) (enterFunc, error)) startFunc {
	return func(ctx context.Context, c *cluster.Cluster, name string, uid int) (*instance, error) {
		g, err := c.StartNFS(ctx, name, "", "--export", "/(insecure)")
		if err != nil {
			return nil, err
		}
		client, err := nfsclient.Dial(ctx, g.Addr)
		if err != nil {
			return nil, err
		}
		enter, err := mount(ctx, client.As(nfsclient.Cred{UID: uint32(uid), GID: uint32(uid)}))
		if err != nil {
			client.Close()
			return nil, err
		}
		return &instance{
			pid: g.PID(),
			stop: func() error {
				defer g.Stop()
				return client.Close()
			},
			enter: func(ctx context.Context, dir string) (driver, func(), error) {
				d, err := enter(ctx, dir)
				return d, func() {}, err
			},
		}, nil
	}
}

// eachBlock splits data as an NFS client splits an application's large calls: the calls follow
// each other, and the blocks of one call are in flight together.
func eachBlock(data []byte, transfer func(block []byte, off uint64) error) error {
	for start := 0; start < len(data); start += callBytes {
		end := min(start+callBytes, len(data))
		err := benchutil.Parallel((end-start+nfsBlockBytes-1)/nfsBlockBytes, func(i int, _ *atomic.Bool) error {
			off := start + i*nfsBlockBytes
			return transfer(data[off:min(off+nfsBlockBytes, end)], uint64(off))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// writeBlocks writes a file as Linux does at close: one block with a stable write, and more with
// unstable writes and a commit.
func writeBlocks(data []byte, write func(block []byte, off uint64, how nfsclient.Stability) error, commit func() error) error {
	if len(data) <= nfsBlockBytes {
		return write(data, 0, nfsclient.FileSync)
	}
	if err := eachBlock(data, func(block []byte, off uint64) error { return write(block, off, nfsclient.Unstable) }); err != nil {
		return err
	}
	return commit()
}
