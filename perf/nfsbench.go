package perf

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/sdk"
)

// The engines of BenchNFS, beside engineSDK.
const (
	engineGateway = "gateway"
	engineGanesha = "ganesha"
)

// maxNFSDepth bounds NFSConfig.Depth. Each call in flight has a buffer of 1 MiB.
const maxNFSDepth = 128

// NFSConfig configures BenchNFS.
type NFSConfig struct {
	Cfs     string // path of the cfs binary
	Ganesha string // path of ganesha.nfsd; empty leaves NFS-Ganesha out
	Dir     string // a directory on the disk to measure

	FileBytes units.Bytes
	Depth     int      // NFS calls in flight
	Runtime   Duration // of each small workload
	Rounds    int
	Seed      uint64

	Progress Progress
}

func (c *NFSConfig) check() error {
	switch {
	case c.FileBytes < minFileBytes || c.FileBytes%largeBytes != 0:
		return cfs.Errorf("--file", cfs.Usage, "invalid size %s: want a multiple of 1MiB from %s", c.FileBytes, units.Bytes(minFileBytes))
	case c.Depth < 1 || c.Depth > maxNFSDepth:
		return cfs.Errorf("--depth", cfs.Usage, "invalid value %d: want 1 to %d", c.Depth, maxNFSDepth)
	case time.Duration(c.Runtime) < time.Millisecond:
		return cfs.Errorf("--runtime", cfs.Usage, "must be at least 1ms")
	}
	if c.Ganesha != "" {
		if _, err := exec.LookPath(c.Ganesha); err != nil {
			return cfs.E("--ganesha", cfs.NotFound, err)
		}
		if err := CanMount(); err != nil {
			return err
		}
	}
	return checkRounds(c.Rounds)
}

// BenchNFS measures the NFS gateway with a user-space NFSv3 client, beside NFS-Ganesha and the SDK.
// Each round has a new cluster, and each workload a new server, so reads are cold. Rows have the
// labels op and engine.
func BenchNFS(ctx context.Context, cfg NFSConfig) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	const engines = 3
	b := &nfsBench{cfg: cfg}
	if err := b.open(cfg.Cfs, cfg.Dir, "--file", int64(cfg.FileBytes), engines); err != nil {
		return nil, err
	}
	defer func() {
		if err = errors.Join(err, b.close()); err != nil {
			rep = nil
		}
	}()
	rep = newReport("nfs", fmt.Sprintf("NFSv3 with %d calls in flight, a file of %s on %d nodes in %s", cfg.Depth, cfg.FileBytes, fileNodes, cfg.Dir))
	if err := interleave(ctx, cfg.Rounds, b.withNewCluster(b.turns(rep)), cfg.Progress); err != nil {
		return nil, err
	}
	for _, op := range []string{ShapeWrite, ShapeRead} {
		gateway, _ := rep.find(Labels{"op": op, "engine": engineGateway})
		base, _ := rep.find(Labels{"op": op, "engine": engineSDK})
		ratio, _ := gateway.ratio(base, BytesPerSecond)
		rep.note("%s: the gateway has %.2f times the rate of the SDK", op, ratio)
	}
	return rep.finish(), nil
}

// nfsBench is the state of a running BenchNFS.
type nfsBench struct {
	roundClusters
	cfg NFSConfig
}

// nfsServer is a running server.
type nfsServer struct {
	addr, mountAddr string // HOST:PORT of NFS and of MOUNT
	path            string // of the export
	pids            []int
	stop            func() error
}

// turns adds the rows to rep, and returns the turns of one round.
func (b *nfsBench) turns(rep *Report) []turn {
	var turns []turn
	for _, w := range nfsWorkloads {
		var base *Row
		if w.sdk != nil {
			base = rep.row(Labels{"op": w.name, "engine": engineSDK}, nil)
			turns = append(turns, turn{base, func(ctx context.Context) (Values, error) { return b.sdkJob(ctx, w) }})
		}
		add := func(engine string, ratioTo *Row, start func(context.Context) (nfsServer, error)) *Row {
			row := rep.row(Labels{"op": w.name, "engine": engine}, ratioTo)
			row.compare = []Metric{BytesPerSecond, IOPS}
			turns = append(turns, turn{row, func(ctx context.Context) (Values, error) {
				s, err := start(ctx)
				if err != nil {
					return nil, err
				}
				v, err := b.nfsJob(ctx, s, w, engine)
				return v, errors.Join(err, s.stop())
			}})
			return row
		}
		if b.cfg.Ganesha != "" {
			base = add(engineGanesha, nil, b.startGanesha)
		}
		add(engineGateway, base, b.startGateway)
	}
	return turns
}

func (b *nfsBench) startGateway(ctx context.Context) (s nfsServer, err error) {
	g := b.cluster.NFSGateway(engineGateway)
	if g == nil {
		g, err = b.cluster.StartNFS(ctx, engineGateway, "", "--export", "/(no_root_squash)")
	} else {
		err = g.Start(ctx)
	}
	if err != nil {
		return s, err
	}
	stop := func() error {
		g.Stop()
		return nil
	}
	return nfsServer{addr: g.Addr, mountAddr: g.Addr, path: "/", pids: []int{g.Process.PID}, stop: stop}, nil
}

// nfsJob runs a workload on the files of one engine.
func (b *nfsBench) nfsJob(ctx context.Context, s nfsServer, w nfsWorkload, engine string) (Values, error) {
	load, err := dialNFSLoad(ctx, s, &b.cfg, engine)
	if err != nil {
		return nil, err
	}
	defer load.c.Close()
	call, err := w.prepare(load, ctx)
	if err != nil {
		return nil, err
	}
	_, cpuBefore, err := cpuTimes(os.Getpid(), s.pids)
	if err != nil {
		return nil, err
	}
	start := time.Now()
	calls, err := load.run(w, call)
	if err != nil {
		return nil, err
	}
	seconds := time.Since(start).Seconds()
	_, cpuAfter, err := cpuTimes(os.Getpid(), s.pids)
	if err != nil {
		return nil, err
	}
	v := Values{IOPS: calls / seconds, ServerCPU: micros(cpuAfter-cpuBefore) / calls}
	if bytes := calls * largeBytes; w.large() {
		v = Values{BytesPerSecond: bytes / seconds, ServerCorePerGB: (cpuAfter - cpuBefore).Seconds() / bytes * 1e9}
	}
	return v, addPeakMemory(v, s.pids)
}

func (b *nfsBench) sdkJob(ctx context.Context, w nfsWorkload) (_ Values, err error) {
	c, err := sdk.Dial(ctx, sdk.Config{Servers: b.cluster.Addrs(), DisableTLS: true, User: &sdk.User{}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close(ctx)) }()
	load := newSDKLoad(&CeilingConfig{FileBytes: b.cfg.FileBytes}, ceilingWorkload{}, b.cfg.Seed)
	open := c.Open
	if w.name == ShapeWrite {
		open = c.Create
	}
	if load.file, err = open(ctx, engineSDK); err != nil {
		return nil, err
	}
	start := time.Now()
	err = w.sdk(load)
	v := Values{BytesPerSecond: float64(load.sizeBytes) / time.Since(start).Seconds()}
	return v, errors.Join(err, load.file.Close())
}
