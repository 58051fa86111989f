package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/wire"
)

const (
	files      = 4
	blockBytes = 1 << 20
	// freeShare is the divisor of the free space that gives the most to write.
	freeShare = 10
	// A writer syncs after each batch. The batch starts small, and doubles while it takes less than
	// batchTime, so that a slow cluster is not left with minutes of dirty data.
	batchTime = 500 * time.Millisecond
	// clientGrace is the time to connect and to sync the last batch, and closeTimeout that to clean
	// up.
	clientGrace  = 15 * time.Second
	closeTimeout = 5 * time.Second
)

// testFile is a file without a name. No user, snapshot or second site sees it, and the cluster
// deletes it with the session even if this process is killed.
type testFile struct {
	*client.File
	size uint64
}

// measureClient writes and reads through the cluster.
func measureClient(ctx context.Context, cfg Config) []*Row {
	write, read := &Row{Kind: Write, Name: "writes from this machine"}, &Row{Kind: Read, Name: "reads to this machine"}
	read.Error = describe(writeAndRead(ctx, cfg, write, read))
	if write.BytesPerSecond == 0 {
		write.Error = read.Error
	}
	write.Detail = describeRoute(ctx, cfg)
	read.Detail = write.Detail
	return []*Row{write, read}
}

// describeRoute names the interfaces that this machine's shards take, or returns "".
func describeRoute(ctx context.Context, cfg Config) string {
	ctx, cancel := context.WithTimeout(ctx, stepGrace)
	defer cancel()
	dial := wire.DialConfig{Hello: wire.Identity{Name: cfg.Client.Name, Admin: true}, TLS: cfg.Client.TLS, Network: cfg.Client.Network}
	route, _ := clientcmd.FindDataRoute(ctx, dial, cfg.Client.Servers) // The rows have any error.
	return wire.DescribeInterfaces(route.Paths)
}

func writeAndRead(ctx context.Context, cfg Config, write, read *Row) (err error) {
	cfg.Progress("writing through the cluster")
	most := cfg.Status.Space.Free / freeShare / files
	if most < blockBytes {
		return errors.New("the cluster has too little free space")
	}
	ctx, cancel := context.WithTimeout(ctx, 2*cfg.Step+clientGrace)
	defer cancel()
	cfg.Client.NoAtime, cfg.Client.Housekeeping = true, true
	c, err := client.New(ctx, cfg.Client)
	if err != nil {
		return err
	}
	var open []*testFile
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		for _, f := range open {
			err = cmp.Or(err, f.Close(closing))
		}
		err = cmp.Or(err, c.Close(closing))
	}()
	for range files {
		f, _, err := c.Tmpfile(ctx, cfs.Cred{}, cfs.RootIno, 0o600, true, os.O_RDWR)
		if err != nil {
			return err
		}
		open = append(open, &testFile{File: f})
	}
	write.BytesPerSecond, err = rateOf(open, func(f *testFile) (uint64, error) { return f.fill(ctx, cfg.Step, most) })
	if err != nil {
		return err
	}
	cfg.Progress("reading through the cluster")
	read.BytesPerSecond, err = rateOf(open, func(f *testFile) (uint64, error) { return f.readBack(ctx, cfg.Step) })
	return err
}

// rateOf runs transfer on all files at once, and returns their bytes per second.
func rateOf(open []*testFile, transfer func(*testFile) (uint64, error)) (uint64, error) {
	var group errgroup.Group
	var total atomic.Uint64
	began := time.Now()
	for _, f := range open {
		group.Go(func() error {
			n, err := transfer(f)
			total.Add(n)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return 0, err
	}
	return uint64(float64(total.Load()) / max(time.Since(began), 1).Seconds()), nil
}

// fill writes durably for about d, up to a size of most.
func (f *testFile) fill(ctx context.Context, d time.Duration, most uint64) (uint64, error) {
	block := make([]byte, blockBytes)
	_, _ = rand.Read(block) // It never fails.
	end := time.Now().Add(d)
	more := func() bool { return f.size == 0 || f.size+blockBytes <= most && time.Now().Before(end) }
	for batch := 1; more(); {
		began := time.Now()
		for i := 0; i < batch && more(); i++ {
			if _, err := f.Write(ctx, block, f.size); err != nil {
				return 0, err
			}
			f.size += blockBytes
		}
		if err := f.Sync(ctx); err != nil {
			return 0, err
		}
		if time.Since(began) < batchTime {
			batch *= 2
		}
	}
	return f.size, nil
}

// readBack reads the file once, for at most about d.
func (f *testFile) readBack(ctx context.Context, d time.Duration) (off uint64, err error) {
	block := make([]byte, blockBytes)
	for end := time.Now().Add(d); err == nil && off < f.size && time.Now().Before(end); off += blockBytes {
		_, err = f.Read(ctx, block, off)
	}
	return off, err
}
