package perf

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ceiling"
	"github.com/claudefs/claudefs/internal/rawdisk"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
	"github.com/claudefs/claudefs/sdk"
)

// prewriteMarginBytes limits the extra space that is prewritten for partly filled segments.
const prewriteMarginBytes = 128 << 20

// dataCluster is a cluster with default options. In BenchCeiling it lives for one round, so that no
// round pays for the cleaning and restriping that an earlier one has caused.
type dataCluster struct {
	voterSet
	wire counterSource
	// file is the first file that was written. Workloads that do not create a file use it.
	file string
}

// jobClient is a new mount or SDK client that is ready to run one workload.
type jobClient struct {
	pid     int
	metrics string // address of its /metrics, or ""
	run     func() (outcome, error)
	close   func() error
}

// connectFunc returns a client that runs w on the file with the given name.
type connectFunc func(ctx context.Context, w ceilingWorkload, name string) (*jobClient, error)

// prewriteBytes returns how much of each device one round may write.
func (b *ceilingBench) prewriteBytes() int64 {
	files := int64(1)
	if selected(b.cfg.Shapes, ShapeWrite) && selected(b.cfg.Engines, engineMount) && selected(b.cfg.Engines, engineSDK) {
		files = 2
	}
	return prewriteBytes(int64(b.cfg.FileBytes), files)
}

// prewriteBytes returns how much of each device some files of one size may take.
func prewriteBytes(fileBytes, files int64) int64 {
	// A device holds a quarter of each file. A sixteenth is added for headers and uneven placement.
	return files*fileBytes*5/16 + min(prewriteMarginBytes, fileBytes/2)
}

// sdkIdentityDir returns the directory of the SDK client's certificate, or "" without TLS.
func (b *ceilingBench) sdkIdentityDir() string {
	if !b.cfg.TLS {
		return ""
	}
	return filepath.Join(b.scratch, "identity")
}

// startDataCluster starts a cluster below dir, and prewrites the start of each device.
func startDataCluster(ctx context.Context, program, dir string, tls bool, prewrite int64) (*dataCluster, error) {
	c, err := benchutil.Launch(ctx, cluster.Spec{
		Dir: filepath.Join(dir, "cluster"), Binary: program, TLS: tls, Nodes: fileNodes, Devices: fileDevices,
		DeviceSizeBytes: max(cluster.DefaultDeviceSizeBytes, (2*prewrite/deviceUnit+1)*deviceUnit), PrewriteBytes: prewrite,
		Detach: true, // each process is scheduled as a separate group, like a service
	})
	if err != nil {
		return nil, err
	}
	d := &dataCluster{voterSet: voterSet{Cluster: c, tls: tls}}
	d.wire = counterSource{addrs: c.MetricsAddrs(), terms: serverTerms(WireBytes), identityDir: d.identityDir(0)}
	return d, nil
}

func (b *ceilingBench) startCluster(ctx context.Context) (err error) {
	if b.cluster, err = startDataCluster(ctx, b.cfg.Cfs, b.scratch, b.cfg.TLS, b.prewriteBytes()); err != nil || !b.cfg.TLS {
		return err
	}
	return b.cluster.Enrol(ctx, cfs.RoleClient, b.sdkIdentityDir())
}

// stopCluster removes the cluster, if there is one, and waits for the disk to free its files.
func (b *ceilingBench) stopCluster() error {
	if b.cluster == nil {
		return nil
	}
	err := b.cluster.close()
	b.cluster = nil
	return errors.Join(err, os.RemoveAll(b.sdkIdentityDir()), withFile(b.scratch, unix.O_RDONLY, unix.Syncfs))
}

// fileFor returns the name of the file for w. If w needs an existing file and no workload has
// written one in this round, fileFor writes it.
func (b *ceilingBench) fileFor(ctx context.Context, w ceilingWorkload) (string, error) {
	name := fmt.Sprintf("data-%d", b.jobs)
	switch {
	case w.creates() && b.cluster.file != "":
		return name, nil
	case b.cluster.file != "":
		return b.cluster.file, nil
	}
	b.cluster.file = name
	if w.creates() {
		return name, nil
	}
	writer, err := b.connectSDK(ctx, ceilingWorkload{writes: true, sdk: (*sdkLoad).write}, name)
	if err != nil {
		return "", err
	}
	_, err = writer.run()
	return name, errors.Join(err, writer.close())
}

// clusterJob measures one workload on a new client. It starts the cluster if necessary.
func (b *ceilingBench) clusterJob(ctx context.Context, row *Row, w ceilingWorkload, connect connectFunc) (Values, error) {
	if b.cluster == nil {
		if err := b.startCluster(ctx); err != nil {
			return nil, err
		}
	}
	b.jobs++
	name, err := b.fileFor(ctx, w)
	if err != nil {
		return nil, err
	}
	wireBefore, err := b.cluster.wire.read(ctx)
	if err != nil {
		return nil, err
	}
	client, err := connect(ctx, w, name)
	if err != nil {
		return nil, err
	}
	v, doneBytes, err := b.measureClient(ctx, row, client)
	if err = errors.Join(err, client.close()); err != nil || w.writes {
		return v, err
	}
	// The client has disconnected, so this includes all that it has prefetched.
	wireAfter, err := b.cluster.wire.read(ctx)
	if err != nil {
		return nil, err
	}
	wireBytes := wireAfter.totals[WireBytes] - wireBefore.totals[WireBytes]
	if wireBytes < float64(doneBytes) {
		return nil, cfs.Errorf("read "+name, cfs.Invalid, "only %.0f of %d bytes crossed the network: the read was not cold", wireBytes, doneBytes)
	}
	v[WirePerByte] = wireBytes / float64(doneBytes)
	return v, nil
}

// measureClient runs the client's workload, and adds the time of each layer to row.
func (b *ceilingBench) measureClient(ctx context.Context, row *Row, client *jobClient) (v Values, doneBytes int64, err error) {
	before := b.cluster.layersWith(ctx, client)
	err = b.profile(row, append(b.cluster.serverPIDs(), client.pid), func() (err error) {
		v, err = b.cluster.measure(ctx, client.pid, client.metrics, func() (outcome, error) {
			done, err := client.run()
			doneBytes = done.bytes
			return done, err
		})
		return err
	})
	row.spend(before, b.cluster.layersWith(ctx, client))
	return v, doneBytes, err
}

// layersWith returns the time that each layer has spent so far, or nil if the client has no
// metrics: the servers' shares alone would be misleading.
func (c *dataCluster) layersWith(ctx context.Context, client *jobClient) spending {
	if client.metrics == "" {
		return nil
	}
	s := spending{}
	s.add(ctx, client.metrics, c.wire.identityDir, mountSums)
	for _, addr := range c.wire.addrs {
		s.add(ctx, addr, c.wire.identityDir, serverSums)
	}
	return s
}

// connectMount mounts the cluster with default options. The workload is a fio job.
func (b *ceilingBench) connectMount(ctx context.Context, w ceilingWorkload, name string) (*jobClient, error) {
	m, err := b.cluster.Mount(ctx, "mnt")
	if err != nil {
		return nil, err
	}
	args := append(strings.Fields(w.fio),
		"--name="+w.name, "--filename="+strings.ReplaceAll(filepath.Join(m.Point, name), ":", `\:`), "--fallocate=none",
		fmt.Sprintf("--size=%d", int64(b.cfg.FileBytes)), "--output-format=json", "--bs=1m")
	if w.small {
		// Without --time_based, fio uses each block at most once.
		args = append(args, "--bs=4k", fmt.Sprintf("--runtime=%dms", time.Duration(b.cfg.Runtime).Milliseconds()),
			fmt.Sprintf("--randseed=%d", b.cfg.Seed+b.jobs))
	}
	if w.threads > 0 {
		part := int64(b.cfg.FileBytes) / int64(w.threads)
		args = append(args, "--thread", "--group_reporting", fmt.Sprintf("--numjobs=%d", w.threads),
			fmt.Sprintf("--size=%d", part), fmt.Sprintf("--offset_increment=%d", part))
	}
	return &jobClient{
		pid: m.Process.PID, metrics: m.Metrics,
		run:   func() (outcome, error) { return b.runFio(ctx, w, args) },
		close: func() error { return m.Unmount(context.WithoutCancel(ctx)) },
	}, nil
}

func (b *ceilingBench) runFio(ctx context.Context, w ceilingWorkload, args []string) (outcome, error) {
	var stderr strings.Builder
	cmd := rawdisk.Command(ctx, b.fio, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if ctx.Err() != nil {
		return outcome{}, cfs.E("run fio", cfs.Canceled, context.Cause(ctx))
	}
	if err != nil {
		return outcome{}, cfs.Errorf("run fio", cfs.IO, "%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	direction := Read
	if w.writes {
		direction = Write
	}
	res, err := rawdisk.Parse(out, direction)
	if err != nil {
		return outcome{}, err
	}
	seconds := float64(res.Ops) / res.OpsPerSecond
	done := w.outcome(ceiling.Result{Bytes: res.Ops * w.blockBytes(), Elapsed: time.Duration(seconds * float64(time.Second))})
	done.appCPU = res.CPU
	return done, nil
}

// connectSDK opens the file through a new SDK client in this process.
func (b *ceilingBench) connectSDK(ctx context.Context, w ceilingWorkload, name string) (*jobClient, error) {
	dialCtx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	c, err := sdk.Dial(dialCtx, sdk.Config{
		Servers: b.cluster.Addrs(), IdentityDir: b.sdkIdentityDir(), DisableTLS: !b.cfg.TLS,
		User: &sdk.User{}, Logger: slog.New(slog.DiscardHandler), // root owns the root directory
	})
	if err != nil {
		return nil, err
	}
	disconnect := func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), benchutil.TeardownGrace)
		defer cancel()
		return c.Close(ctx)
	}
	open := c.Open
	if w.creates() {
		open = c.Create
	}
	load := newSDKLoad(b.cfg, w, b.cfg.Seed+b.jobs)
	if load.file, err = open(ctx, name); err != nil {
		return nil, errors.Join(err, disconnect())
	}
	run := func() (outcome, error) {
		start := time.Now()
		err := w.sdk(load)
		return w.outcome(ceiling.Result{Bytes: load.doneBytes.Load(), Elapsed: time.Since(start)}), err
	}
	return &jobClient{pid: os.Getpid(), run: run, close: func() error { return errors.Join(load.file.Close(), disconnect()) }}, nil
}
