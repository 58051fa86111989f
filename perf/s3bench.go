package perf

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ports"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/internal/verify/s3client"
)

const (
	// engineVersitygw is the peer of engineGateway in BenchS3.
	engineVersitygw = "versitygw"
	// maxS3Depth bounds S3Config.Depth, below the gateway's limit of requests in flight.
	maxS3Depth = 128
	// maxS3ObjectBytes is the largest object that one PUT can store.
	maxS3ObjectBytes = 5 << 30
	// maxS3Parts is S3's limit on the parts of an object.
	maxS3Parts = 10000
)

// S3Config configures BenchS3.
type S3Config struct {
	Cfs       string // path of the cfs binary; cfs-s3 must be in the same directory
	Versitygw string // path of versitygw; empty leaves it out
	Dir       string // a directory on the disk to measure

	ObjectBytes units.Bytes // of a large object
	Depth       int         // requests in flight, and the number of large objects
	Keys        int         // in the large directory; 0 leaves the listings out
	Parts       int         // of the multipart upload
	Runtime     Duration    // of each small workload
	Rounds      int
	Seed        uint64

	Progress Progress
}

func (c *S3Config) check() error {
	switch {
	case c.ObjectBytes < largeBytes || c.ObjectBytes > maxS3ObjectBytes || c.ObjectBytes%largeBytes != 0:
		return cfs.Errorf("--object", cfs.Usage, "invalid size %s: want a multiple of 1MiB up to 5GiB", c.ObjectBytes)
	case c.Depth < 1 || c.Depth > maxS3Depth:
		return cfs.Errorf("--depth", cfs.Usage, "invalid value %d: want 1 to %d", c.Depth, maxS3Depth)
	case c.Keys != 0 && c.Keys < s3PageKeys:
		return cfs.Errorf("--keys", cfs.Usage, "invalid value %d: want 0, or at least %d", c.Keys, s3PageKeys)
	case c.Parts < 1 || c.Parts > maxS3Parts:
		return cfs.Errorf("--parts", cfs.Usage, "invalid value %d: want 1 to %d", c.Parts, maxS3Parts)
	case time.Duration(c.Runtime) < time.Millisecond:
		return cfs.Errorf("--runtime", cfs.Usage, "must be at least 1ms")
	}
	if _, err := cluster.S3Binary(c.Cfs); err != nil {
		return err
	}
	if c.Versitygw != "" {
		if _, err := exec.LookPath(c.Versitygw); err != nil {
			return cfs.E("--versitygw", cfs.NotFound, err)
		}
		if err := CanMount(); err != nil {
			return err
		}
	}
	return checkRounds(c.Rounds)
}

// BenchS3 measures the S3 gateway beside versitygw's POSIX backend on a mount. Each round has a new
// cluster, and each workload a new server, so reads are cold. Rows have the labels op and engine.
func BenchS3(ctx context.Context, cfg S3Config) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	const engines = 2
	b := &s3Bench{cfg: cfg}
	if err := b.open(cfg.Cfs, cfg.Dir, "--object", int64(cfg.ObjectBytes)*int64(cfg.Depth), engines); err != nil {
		return nil, err
	}
	defer func() {
		if err = errors.Join(err, b.close()); err != nil {
			rep = nil
		}
	}()
	rep = newReport("s3", fmt.Sprintf("S3 with %d requests in flight, objects of %s on %d nodes in %s", cfg.Depth, cfg.ObjectBytes, fileNodes, cfg.Dir))
	if err := interleave(ctx, cfg.Rounds, b.withNewCluster(b.turns(rep)), cfg.Progress); err != nil {
		return nil, err
	}
	if large, ok := rep.find(Labels{"op": opListLarge}); ok {
		small, _ := rep.find(Labels{"op": opListSmall})
		ratio, _ := large.ratio(small, P50)
		rep.note("a page from a directory of %d keys takes %.2f times as long as one from %d keys", cfg.Keys, ratio, s3PageKeys)
	}
	return rep.finish(), nil
}

// s3Bench is the state of a running BenchS3.
type s3Bench struct {
	roundClusters
	cfg S3Config
}

// s3Server is a running server.
type s3Server struct {
	client *s3client.Client
	pids   []int
	stop   func() error
}

// turns adds the rows to rep, and returns the turns of one round.
func (b *s3Bench) turns(rep *Report) (turns []turn) {
	for _, w := range s3Workloads(&b.cfg) {
		add := func(engine string, base *Row, start func(context.Context) (s3Server, error)) *Row {
			row := rep.row(Labels{"op": w.name, "engine": engine}, base)
			row.compare = []Metric{BytesPerSecond, IOPS}
			turns = append(turns, turn{row, func(ctx context.Context) (Values, error) {
				s, err := start(ctx)
				if err != nil {
					return nil, err
				}
				v, err := b.job(ctx, s, w, engine)
				s.client.Close()
				return v, errors.Join(err, s.stop())
			}})
			return row
		}
		var base *Row
		if b.cfg.Versitygw != "" && !w.gatewayOnly {
			base = add(engineVersitygw, nil, b.startVersitygw)
		}
		add(engineGateway, base, b.startGateway)
	}
	return turns
}

// job runs a workload in the bucket of one engine.
func (b *s3Bench) job(ctx context.Context, s s3Server, w s3Workload, engine string) (Values, error) {
	load := &s3Load{cfg: &b.cfg, server: s, servers: b.cluster.Addrs(), bucket: "/" + engine, block: make([]byte, largeBytes)}
	fill(load.block, b.cfg.Seed)
	v, err := w.run(load, ctx)
	if err != nil {
		return nil, err
	}
	return v, addPeakMemory(v, s.pids)
}

func (b *s3Bench) startGateway(ctx context.Context) (s s3Server, err error) {
	id, secret, err := b.cluster.CreateAccessKey(ctx, 0, 0)
	if err != nil {
		return s, err
	}
	g := b.cluster.Gateway(engineGateway)
	if g == nil {
		g, err = b.cluster.StartS3(ctx, engineGateway, "")
	} else {
		err = g.Start(ctx)
	}
	if err != nil {
		return s, err
	}
	return s3Server{s3client.New(g.Addr, id, secret), []int{g.Process.PID}, func() error { g.Stop(); return nil }}, nil
}

// startVersitygw runs versitygw on a new mount with default settings, so its PUT is not durable.
func (b *s3Bench) startVersitygw(ctx context.Context) (s s3Server, err error) {
	r, err := ports.Reserve()
	if err != nil {
		return s, cfs.E("find a free port", cfs.KindOf(err), err)
	}
	r.Release() // versitygw may bind in a way that conflicts with the reservation.
	m, err := b.cluster.Mount(ctx, "mnt")
	if err != nil {
		return s, err
	}
	log, err := os.Create(filepath.Join(b.scratch, "versitygw.log"))
	if err != nil {
		return s, err
	}
	defer log.Close()
	id, secret := rand.Text(), rand.Text()
	cmd := exec.Command(b.cfg.Versitygw, "--port", r.Addr, "--keep-alive", "--quiet", "posix", m.Point)
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"ROOT_ACCESS_KEY=" + id, "ROOT_SECRET_KEY=" + secret}, log, log
	c := s3client.New(r.Addr, id, secret)
	stop, err := startPeer(ctx, cmd, m, func() bool {
		_, err := c.Do(ctx, s3client.Request{Method: http.MethodGet, Path: "/"})
		return err == nil
	})
	if err != nil {
		return s, cfs.Errorf("start versitygw", cfs.KindOf(err), "%w; its log ends with:\n%s", err, cluster.Tail(log.Name(), 4))
	}
	return s3Server{c, []int{cmd.Process.Pid, m.Process.PID}, stop}, nil
}
