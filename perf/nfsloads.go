package perf

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
)

// nfsStatFiles bounds the files that the lookup and getattr workloads cycle through.
const nfsStatFiles = 500

// nfsCall makes the call with a given number. buf has largeBytes and belongs to the worker.
type nfsCall func(i uint64, buf []byte) error

// nfsWorkload is one workload of BenchNFS.
type nfsWorkload struct {
	name    string
	prepare func(*nfsLoad, context.Context) (nfsCall, error)
	sdk     func(*sdkLoad) error // only the large workloads have one
}

// large reports whether the workload transfers the whole file, instead of running for a fixed time.
func (w nfsWorkload) large() bool { return w.sdk != nil }

// nfsWorkloads run in this order. Each uses the files of the earlier ones.
var nfsWorkloads = []nfsWorkload{
	{ShapeWrite, (*nfsLoad).write, (*sdkLoad).write},
	{ShapeRead, (*nfsLoad).read, (*sdkLoad).read},
	{"create", (*nfsLoad).create, nil},
	{"lookup", (*nfsLoad).lookup, nil},
	{"getattr", (*nfsLoad).getattr, nil},
}

// nfsLoad runs workloads in one directory of a server.
type nfsLoad struct {
	cfg    *NFSConfig
	c      *nfsclient.Client
	dir    nfsclient.Handle
	block  []byte       // the content of each MiB of the large file
	finish func() error // if set, the last timed step
}

// dialNFSLoad connects to a server, and creates the directory if it is missing.
func dialNFSLoad(ctx context.Context, s nfsServer, cfg *NFSConfig, dir string) (*nfsLoad, error) {
	mounter, err := nfsclient.Dial(ctx, s.mountAddr)
	if err != nil {
		return nil, err
	}
	defer mounter.Close()
	root, err := mounter.Mount(ctx, s.path)
	if err != nil {
		return nil, cfs.E("mount "+s.path, cfs.IO, err)
	}
	l := &nfsLoad{cfg: cfg, block: make([]byte, largeBytes)}
	fill(l.block, cfg.Seed)
	if l.c, err = nfsclient.Dial(ctx, s.addr); err != nil {
		return nil, err
	}
	if l.dir, _, err = l.c.Lookup(ctx, root, dir); err != nil {
		made, err := l.c.Mkdir(ctx, root, dir, nfsclient.Mode(0o755))
		if err != nil {
			return nil, errors.Join(err, l.c.Close())
		}
		l.dir = made.Handle
	}
	return l, nil
}

// run makes calls from cfg.Depth workers, and returns their number.
func (l *nfsLoad) run(w nfsWorkload, call nfsCall) (float64, error) {
	var next, done atomic.Uint64
	end := time.Now().Add(time.Duration(l.cfg.Runtime))
	err := inParallel(l.cfg.Depth, func(_ int, stop *atomic.Bool) error {
		buf := make([]byte, largeBytes)
		for !stop.Load() {
			i := next.Add(1) - 1
			if w.large() && i >= uint64(l.cfg.FileBytes/largeBytes) || !w.large() && i > 0 && time.Now().After(end) {
				break
			}
			if err := call(i, buf); err != nil {
				return err
			}
			done.Add(1)
		}
		return nil
	})
	if err == nil && l.finish != nil {
		err = l.finish()
	}
	return float64(done.Load()), err
}

func (l *nfsLoad) write(ctx context.Context) (nfsCall, error) {
	file, err := l.c.Create(ctx, l.dir, "large", nfsclient.Mode(0o644), true)
	if err != nil {
		return nil, err
	}
	verifier, err := l.c.Commit(ctx, file.Handle)
	check := func(got uint64, err error) error {
		if err == nil && got != verifier {
			return cfs.Errorf("write", cfs.IO, "the write verifier has changed: the server may have lost data")
		}
		return err
	}
	l.finish = func() error { return check(l.c.Commit(ctx, file.Handle)) }
	return func(i uint64, _ []byte) error {
		res, err := l.c.Write(ctx, file.Handle, l.block, i*largeBytes, nfsclient.Unstable)
		if err == nil && res.Count != largeBytes {
			return cfs.Errorf("write", cfs.IO, "the server took %d of %d bytes", res.Count, largeBytes)
		}
		return check(res.Verifier, err)
	}, err
}

func (l *nfsLoad) read(ctx context.Context) (nfsCall, error) {
	file, _, err := l.c.Lookup(ctx, l.dir, "large")
	return func(i uint64, buf []byte) error {
		n, _, err := l.c.Read(ctx, file, buf, i*largeBytes)
		// Comparing only a sample keeps the client cheap.
		if err == nil && (n != largeBytes || !bytes.HasSuffix(buf, l.block[largeBytes-smallBytes:])) {
			return cfs.Errorf("read", cfs.Corrupt, "block %d has %d bytes that differ from those written", i, n)
		}
		return err
	}, err
}

func (l *nfsLoad) create(ctx context.Context) (nfsCall, error) {
	return func(i uint64, _ []byte) error {
		_, err := l.c.Create(ctx, l.dir, strconv.FormatUint(i, 10), nfsclient.Mode(0o644), true)
		return err
	}, nil
}

// statFiles looks up the first files of the create workload, which also warms the server's cache.
func (l *nfsLoad) statFiles(ctx context.Context) (files []nfsclient.Handle, err error) {
	for i := range nfsStatFiles {
		h, _, err := l.c.Lookup(ctx, l.dir, strconv.Itoa(i))
		if errors.Is(err, nfsclient.ErrNoEnt) && i > 0 {
			break
		}
		if err != nil {
			return nil, err
		}
		files = append(files, h)
	}
	return files, nil
}

func (l *nfsLoad) lookup(ctx context.Context) (nfsCall, error) {
	files, err := l.statFiles(ctx)
	return func(i uint64, _ []byte) error {
		_, _, err := l.c.Lookup(ctx, l.dir, strconv.FormatUint(i%uint64(len(files)), 10))
		return err
	}, err
}

func (l *nfsLoad) getattr(ctx context.Context) (nfsCall, error) {
	files, err := l.statFiles(ctx)
	return func(i uint64, _ []byte) error {
		_, err := l.c.GetAttr(ctx, files[i%uint64(len(files))])
		return err
	}, err
}
