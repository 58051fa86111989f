package demo

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/sdk"
)

const (
	// interruptGrace is how long a step may take to notice that it is cancelled.
	interruptGrace = 3 * time.Second
	// abortGrace is how long it may take when its mount has been taken away.
	abortGrace = 20 * time.Second
	// stopTimeout bounds the orderly stop at the end.
	stopTimeout = 90 * time.Second

	// bigName is the large file in the mount, and cacheDirName the cache in the demo's directory.
	bigName      = "big"
	cacheDirName = "cache"
)

// demo is one run.
type demo struct {
	opt     Options
	out     *printer
	dir     string
	tools   tools
	sizes   sizes
	noMount string // why the demo uses the SDK, or ""

	cl     *cluster.Cluster
	mount  *cluster.Mount
	client *sdk.Client // instead of mount
	files  fileSystem
	point  string // the root of the cluster in files
	tree   []entry
	want   manifest
	rates  rates
	dead   int // the node that was killed

	bigSum [sha256.Size]byte // of the file bigName
}

// Run runs the demo: nil only if every byte was right. Without opt.Keep nothing
// is left behind, whatever happens.
func Run(ctx context.Context, opt Options) (err error) {
	if err := opt.check(); err != nil {
		return err
	}
	d := &demo{opt: opt, out: &printer{w: opt.Out, terminal: opt.Terminal}, tools: findTools(ctx)}
	if d.dir, err = makeDir(opt.Dir); err != nil {
		return err
	}
	if err := d.chooseFrontEnd(); err != nil {
		return errors.Join(err, d.cleanUp(ctx, false))
	}
	steps := d.steps()
	d.out.steps = len(steps)
	for _, s := range steps {
		d.out.step(s.title)
		if err = d.runStep(ctx, s.run); err != nil {
			break
		}
	}
	if err == nil {
		err = d.report(ctx)
	}
	if err != nil {
		d.explain(err)
	}
	err = errors.Join(err, os.RemoveAll(filepath.Join(d.dir, localDirName)))
	if opt.Keep && d.mount != nil && d.cl.Dir() == d.dir && ctx.Err() == nil {
		return errors.Join(err, d.keep(ctx))
	}
	return errors.Join(err, d.cleanUp(ctx, err == nil))
}

// step is one part of the demo.
type step struct {
	enabled bool
	title   string
	run     func(context.Context) error
}

// steps returns the steps of this run, in order.
func (d *demo) steps() []step {
	const always = true
	long, mount := !d.opt.Quick, d.noMount == ""
	hasGo := d.tools.goCommand != ""
	return slices.DeleteFunc([]step{
		{always, "Check this machine", d.look},
		{long, "Measure the disk with fio: direct, 1 MiB, queue depth 8", d.fioRates},
		{long && mount, "Measure writes to sparse device files, in a separate cluster", d.freshRate},
		{always, fmt.Sprintf("Start %d nodes of %d devices of %s", d.opt.Nodes, d.opt.Devices, units.Format(d.opt.DeviceSizeBytes)), d.start},
		{always, "Copy a tree of small files into the cluster", d.copyTree},
		{long, "Verify the tree with empty caches, byte for byte", d.verify},
		{long && mount && hasGo, "Build a Go program inside the mount and run it", d.build},
		{always, "Measure sequential throughput, alternating with the local disk", d.sequentialRates},
		{always, "Write a large file, and check its SHA-256 with empty caches", d.bigFile},
		{mount, "Read it twice through a cache directory", d.passthrough},
		{always, "Read it over NFS", d.readOverNFS},
		{always, "Take a snapshot, delete the file and restore it", d.restoreFromSnapshot},
		{always, "Create and close files from one thread", d.createRate},
		{long, "Fsync every file and directory", d.syncAll},
		{always, "Kill the leader with SIGKILL under load", d.killOne},
		{always, "Verify every byte with empty caches while that node is down", d.verifyDegraded},
		{long, "Write more while it is down", d.writeDegraded},
		{always, "Restart it and fsync everything", d.restartOne},
		{long && mount, "Kill every process at once, start the cluster, mount and verify everything", d.killAll},
		{long && !mount, "Verify everything with empty caches", d.verify},
	}, func(s step) bool { return !s.enabled })
}

// runStep runs a step so that a cancelled context ends it even if it waits for
// a mount that does not answer: then the mount is taken away.
func (d *demo) runStep(ctx context.Context, run func(context.Context) error) error {
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	d.out.result("interrupted: cleaning up")
	for _, grace := range []time.Duration{interruptGrace, abortGrace} {
		select {
		case <-done:
			return cfs.Errorf("demo", cfs.Canceled, "interrupted")
		case <-time.After(grace):
		}
		if m := d.mount; m != nil { // no step that starts or stops the cluster outlasts its context for long
			m.Kill()
		}
	}
	return cfs.Errorf("demo", cfs.Canceled, "interrupted")
}

func (d *demo) look(context.Context) error {
	var err error
	d.sizes, err = planSizes(d.dir, &d.opt)
	if err != nil {
		return err
	}
	d.out.result("working in %s; %s of each device is prewritten for the measurements", d.dir, units.Format(d.sizes.prewriteBytes))
	if d.noMount != "" {
		d.out.result("%s: using the Go SDK instead of a mount, without passthrough and eBPF", d.noMount)
	}
	if d.tools.goCommand == "" {
		d.out.result("Go is not installed: the tree is generated, and nothing is built in the mount")
	}
	return os.Mkdir(filepath.Join(d.dir, localDirName), 0o700)
}

// freshRate measures a write to device files that have never been written to.
func (d *demo) freshRate(ctx context.Context) (err error) {
	spec := d.opt.spec(filepath.Join(d.dir, "fresh"))
	spec.PrewriteBytes = 0
	if d.cl, err = cluster.Start(ctx, spec); err != nil {
		return err
	}
	if d.mount, err = d.cl.Mount(ctx, MountName); err != nil {
		return err
	}
	rate, err := seqWrite(ctx, osFS{}, filepath.Join(d.mount.Point, "fresh"), d.sizes.rateBytes)
	if err != nil {
		return err
	}
	d.out.result("%s at %s", units.Format(d.sizes.rateBytes), megabytes(rate))
	if err := d.cl.Remove(ctx); err != nil {
		return err
	}
	d.cl, d.mount = nil, nil
	return nil
}

func (d *demo) start(ctx context.Context) (err error) {
	spec := d.opt.spec(d.dir)
	spec.PrewriteBytes = d.sizes.prewriteBytes
	spec.Detach = d.opt.Keep
	d.out.progress("prewriting %s of each device", units.Format(spec.PrewriteBytes))
	begun := time.Now()
	if d.cl, err = cluster.Start(ctx, spec); err != nil {
		return err
	}
	if err := d.connect(ctx); err != nil {
		return err
	}
	leader, err := d.cl.WaitLeader(ctx)
	if err != nil {
		return err
	}
	d.out.result("usable after %s, led by node %d, through %s, with %s", seconds(time.Since(begun)), leader, d.frontEnd(), d.security())
	return nil
}

// security says how connections are made.
func (d *demo) security() string {
	if d.opt.TLS {
		return "TLS"
	}
	return "no TLS"
}

// bigFile writes the big file and checks its sum through a new mount.
func (d *demo) bigFile(ctx context.Context) error {
	const rel = bigName
	path := filepath.Join(d.point, rel)
	sum, err := writePattern(d.files, path, 2, d.sizes.bigBytes)
	if err != nil {
		return err
	}
	e := entry{rel: rel, mode: 0o644 &^ umask(), size: d.sizes.bigBytes, sum: sum}
	big := manifest{}
	big.add(e)
	fetched, err := d.throughNewMount(ctx, &big, func() error {
		return e.verify(d.files, path, &[2][]byte{make([]byte, ioBytes), nil})
	})
	if err != nil {
		return err
	}
	d.want.add(e)
	d.bigSum = sum
	d.out.result("%s, SHA-256 %x matches", units.Format(e.size), sum[:8])
	d.printFetched(fetched)
	return nil
}

func (d *demo) syncAll(ctx context.Context) error {
	begun := time.Now()
	if err := d.want.syncAll(ctx, d.files, d.point); err != nil {
		return err
	}
	d.out.result("%s paths in %s", count(len(d.want.entries)), seconds(time.Since(begun)))
	return nil
}

// explain says where a failure may have come from: the ends of the logs.
func (d *demo) explain(err error) {
	if d.cl == nil || errors.Is(err, cfs.Canceled) {
		return
	}
	for n := range d.cl.Nodes() {
		d.out.result("last log lines of node %d (running: %v):", n+1, d.cl.Alive(n+1))
		d.out.text(cluster.Tail(d.cl.LogPath(n+1), 5) + "\n")
	}
	if d.mount != nil {
		d.out.result("last log lines of the mount:")
		d.out.text(cluster.Tail(d.mount.LogPath(), 5) + "\n")
	}
}

// keep starts the management server, publishes the cluster and prints how to use it.
func (d *demo) keep(ctx context.Context) error {
	s := &cluster.Sites{A: d.cl}
	err := errors.Join(startMgmt(ctx, d.cl), grantAccess(ctx, s, d.opt, "/"), publish(ctx, s, d.opt.TLS))
	d.out.text("\nThe cluster keeps running.\n" + instructions(s, d.opt.Binary, d.noMount))
	return err
}

// cleanUp leaves nothing behind: in order where all went well, by force otherwise.
func (d *demo) cleanUp(ctx context.Context, orderly bool) error {
	var err error
	if d.cl != nil {
		ctx, cancel := context.WithTimeout(ctx, stopTimeout)
		defer cancel()
		if orderly {
			err = errors.Join(d.closeClient(ctx), d.cl.Remove(ctx))
		} else {
			// A client that has no time to commit logs an error for each dirty file.
			defer time.AfterFunc(2*time.Second, cancel).Stop()
			_ = d.closeClient(ctx) // Its data is discarded with the cluster.
			err = d.cl.Destroy()
		}
	}
	// What is below the directory now is what failed to go, or somebody else's: it stays.
	os.RemoveAll(filepath.Join(d.dir, sdkIdentityDir))
	os.Remove(filepath.Join(d.dir, "fresh"))
	os.RemoveAll(filepath.Join(d.dir, cacheDirName))
	if _, linkErr := os.Readlink(d.dir); linkErr == nil {
		return err // The symbolic link is the user's.
	}
	if rerr := os.Remove(d.dir); rerr != nil && !errors.Is(rerr, os.ErrNotExist) && err == nil {
		err = cfs.E("remove "+d.dir, cfs.KindOf(rerr), rerr)
	}
	return err
}
