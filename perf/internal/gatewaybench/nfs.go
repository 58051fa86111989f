package gatewaybench

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/sdk"
)

const (
	// maxNFSDepth bounds the calls in flight. Each has a buffer of 1 MiB.
	maxNFSDepth = 128
	// nfsStatFiles bounds the files that the lookup and getattr workloads cycle through.
	nfsStatFiles = 500
)

// NFS compares the NFSv3 gateway with the SDK and, unless ganeshaPath is empty, with NFS-Ganesha.
func NFS(opt Options, ganeshaPath string) (*Bench, error) {
	if err := cmp.Or(opt.checkFileSize(), opt.check(maxNFSDepth), checkPeer("--ganesha", ganeshaPath)); err != nil {
		return nil, err
	}
	b := &Bench{
		Name: "nfs", Mounts: ganeshaPath != "", opt: opt, sizeFlag: "--file", prewriteBytes: prewriteBytes(3, opt.LargeBytes),
		Description: fmt.Sprintf("NFSv3 with %d calls in flight, a file of %s on %d nodes in %s", opt.Depth, opt.LargeBytes, nodes, opt.Dir),
	}
	add := func(op string, work func(*nfsLoad, context.Context) error, direct func(context.Context, *jobRun) error) {
		var base *Job
		if direct != nil {
			base = &Job{Op: op, Engine: SDK, run: direct}
			b.Jobs = append(b.Jobs, base)
		}
		if ganeshaPath != "" {
			base = b.addJob(Job{Op: op, Engine: "ganesha"}, ganesha(ganeshaPath).connect, work)
		}
		b.addJob(Job{Op: op, Engine: Gateway, Base: base}, connectNFS, work)
	}
	add("write", (*nfsLoad).write, sdkTransfer(true))
	add("read", (*nfsLoad).read, sdkTransfer(false))
	add("create", (*nfsLoad).create, nil)
	add("lookup", (*nfsLoad).lookup, nil)
	add("getattr", (*nfsLoad).getattr, nil)
	return b, nil
}

// sdkTransfer returns a job that writes or reads a large file sequentially, without a gateway.
func sdkTransfer(write bool) func(context.Context, *jobRun) error {
	return func(ctx context.Context, r *jobRun) error {
		c, err := r.dialSDK(ctx, sdk.Config{})
		if err != nil {
			return err
		}
		r.cleanup(func() error { return c.Close(ctx) })
		open, move := c.Open, (*sdk.File).Read
		if write {
			open, move = c.Create, (*sdk.File).Write
		}
		f, err := open(ctx, SDK)
		if err != nil {
			return err
		}
		r.cleanup(f.Close)
		return r.measure(func() (err error) {
			for n := 0; err == nil && r.sample.Bytes < float64(r.LargeBytes); r.sample.Bytes += float64(n) {
				n, err = move(f, r.block)
			}
			if err == nil && write {
				err = f.Sync()
			}
			return err
		})
	}
}

// nfsLoad runs a workload in the directory of one engine.
type nfsLoad struct {
	*jobRun
	c   *nfsclient.Client
	dir nfsclient.Handle
}

func connectNFS(ctx context.Context, r *jobRun) (*nfsLoad, error) {
	addr, err := r.startGateway(ctx, func() (*cluster.Gateway, error) {
		return r.cluster.StartNFS(ctx, Gateway, "", "--export", "/(no_root_squash,insecure)")
	})
	if err != nil {
		return nil, err
	}
	return dialNFS(ctx, r, addr, addr, "/")
}

// dialNFS connects to an export, and creates the engine's directory if it is missing.
func dialNFS(ctx context.Context, r *jobRun, addr, mountAddr, export string) (*nfsLoad, error) {
	mounter, err := nfsclient.Dial(ctx, mountAddr)
	if err != nil {
		return nil, err
	}
	defer mounter.Close()
	root, err := mounter.Mount(ctx, export)
	if err != nil {
		return nil, cfs.E("mount "+export, cfs.IO, err)
	}
	c, err := nfsclient.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	r.cleanup(func() error { c.Close(); return nil })
	if dir, _, err := c.Lookup(ctx, root, r.engine); err == nil {
		return &nfsLoad{r, c, dir}, nil
	}
	made, err := c.Mkdir(ctx, root, r.engine, nfsclient.Mode(0o755))
	return &nfsLoad{r, c, made.Handle}, err
}

func (l *nfsLoad) write(ctx context.Context) error {
	file, err := l.c.Create(ctx, l.dir, "large", nfsclient.Mode(0o644), true)
	if err != nil {
		return err
	}
	verifier, err := l.c.Commit(ctx, file.Handle)
	if err != nil {
		return err
	}
	check := func(got uint64, err error) error {
		if err == nil && got != verifier {
			return cfs.Errorf("write", cfs.IO, "the write verifier has changed: the server may have lost data")
		}
		return err
	}
	return l.measure(func() error {
		err := l.eachBlock(func(_ int, off int64) error {
			res, err := l.c.Write(ctx, file.Handle, l.block, uint64(off), nfsclient.Unstable)
			if err == nil && res.Count != blockBytes {
				return cfs.Errorf("write", cfs.IO, "the server took %d of %d bytes", res.Count, blockBytes)
			}
			return check(res.Verifier, err)
		})
		if err != nil {
			return err
		}
		return check(l.c.Commit(ctx, file.Handle))
	})
}

func (l *nfsLoad) read(ctx context.Context) error {
	file, _, err := l.c.Lookup(ctx, l.dir, "large")
	if err != nil {
		return err
	}
	buffers := make([][blockBytes]byte, l.Depth)
	return l.measure(func() error {
		return l.eachBlock(func(worker int, off int64) error {
			buf := buffers[worker][:]
			n, _, err := l.c.Read(ctx, file, buf, uint64(off))
			// Comparing only a sample keeps the client cheap.
			if err == nil && (n != blockBytes || !bytes.HasSuffix(buf, l.block[blockBytes-smallBytes:])) {
				return cfs.Errorf("read", cfs.Corrupt, "block %d has %d bytes that differ from those written", off/blockBytes, n)
			}
			return err
		})
	})
}

func (l *nfsLoad) create(ctx context.Context) error {
	return l.repeat(func(i int) error {
		_, err := l.c.Create(ctx, l.dir, strconv.Itoa(i), nfsclient.Mode(0o644), true)
		return err
	})
}

// cycle repeats a call on the first files of the create workload. It looks them up beforehand,
// which also warms the server's cache.
func (l *nfsLoad) cycle(ctx context.Context, call func(i int, file nfsclient.Handle) error) error {
	var files []nfsclient.Handle
	for i := range nfsStatFiles {
		h, _, err := l.c.Lookup(ctx, l.dir, strconv.Itoa(i))
		if errors.Is(err, nfsclient.ErrNoEnt) && i > 0 {
			break
		}
		if err != nil {
			return err
		}
		files = append(files, h)
	}
	return l.repeat(func(i int) error { return call(i%len(files), files[i%len(files)]) })
}

func (l *nfsLoad) lookup(ctx context.Context) error {
	return l.cycle(ctx, func(i int, _ nfsclient.Handle) error {
		_, _, err := l.c.Lookup(ctx, l.dir, strconv.Itoa(i))
		return err
	})
}

func (l *nfsLoad) getattr(ctx context.Context) error {
	return l.cycle(ctx, func(_ int, file nfsclient.Handle) error {
		_, err := l.c.GetAttr(ctx, file)
		return err
	})
}
