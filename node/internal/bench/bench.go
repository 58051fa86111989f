// Package bench is a server's side of "cfs admin bench". [Server.Serve] handles wire.OpBench: it
// runs one step for the requested time. Every step bounds the queue that it builds, so that Raft's
// messages and syncs are not held up.
package bench

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxDuration bounds a step, and so the load that outlives a caller who has vanished.
	maxDuration = time.Minute
	// driveGrace is how long a drive may take for its last reads.
	driveGrace = 2 * time.Second
	// maxSyncs is the number of syncs whose median is reported.
	maxSyncs = 101
	syncFile = "bench.tmp"

	// A stream has one request in flight on each of a path's connections. Their size follows the
	// link's speed, so that each takes less than maxChunkTime.
	connections   = 8
	minChunkBytes = 4 << 10
	maxChunkBytes = 1 << 20
	maxChunkTime  = 40 * time.Millisecond
)

// zeros is the payload of all streams.
var zeros [maxChunkBytes]byte

// Drive is a drive in service.
type Drive struct {
	Path string
	Log  *nvme.Log
}

// Server runs one step at a time. Its exported fields must be set.
type Server struct {
	DataDir string
	Drives  func() []Drive
	Map     func() *cfs.Map
	Dial    wire.DialConfig

	running atomic.Bool
}

// Serve handles wire.OpBench.
func (s *Server) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var req wirepb.Bench
	if err := r.Decode(&req); err != nil {
		return wire.Response{}, err
	}
	d := time.Duration(req.DurationMs) * time.Millisecond
	switch n := req.GetSendBytes(); {
	case n > maxChunkBytes:
		return wire.Response{}, cfs.Errorf("", cfs.BadRequest, "%d bytes exceed the limit of %d", n, maxChunkBytes)
	case n > 0:
		return wire.Response{Payload: [][]byte{zeros[:n]}}, nil
	case d == 0 || d > maxDuration:
		return wire.Response{}, cfs.Errorf("", cfs.BadRequest, "invalid duration %v: want 1ms to %v", d, maxDuration)
	}
	if !s.running.CompareAndSwap(false, true) {
		return wire.Response{}, cfs.Errorf("", cfs.Busy, "another benchmark is running")
	}
	defer s.running.Store(false)
	var err error
	reply := &wirepb.BenchReply{}
	switch step := req.Step.(type) {
	case *wirepb.Bench_Drives:
		reply.Drives = s.readDrives(ctx, d)
	case *wirepb.Bench_Sync:
		reply.SyncNs, err = s.timeSyncs(ctx, d)
	case *wirepb.Bench_ReceiveFrom:
		err = s.receive(ctx, step.ReceiveFrom, d, reply)
	default:
		err = cfs.Errorf("", cfs.Unsupported, "unknown step")
	}
	return wire.Response{Body: reply}, err
}

// readDrives reads all drives at once, as clients do, so a shared bus shows in the result.
func (s *Server) readDrives(ctx context.Context, d time.Duration) []*wirepb.DriveSpeed {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	drives := s.Drives()
	speeds := make([]*wirepb.DriveSpeed, len(drives))
	var group sync.WaitGroup
	for i, drive := range drives {
		group.Go(func() {
			speeds[i] = readDrive(ctx, drive.Log, d+driveGrace)
			speeds[i].Id, speeds[i].Path = uint32(drive.Log.Superblock().Device), []byte(drive.Path)
		})
	}
	group.Wait()
	return speeds
}

func readDrive(ctx context.Context, log *nvme.Log, limit time.Duration) *wirepb.DriveSpeed {
	silent := &wirepb.DriveSpeed{Error: []byte("the drive does not respond")}
	if log.Silent() > driveGrace { // Reads cannot be cancelled, so each run would leave more behind.
		return silent
	}
	done := make(chan *wirepb.DriveSpeed, 1)
	go func() {
		if rate, empty, err := log.ReadSpeed(ctx); err != nil {
			done <- &wirepb.DriveSpeed{Error: []byte(err.Error())}
		} else {
			done <- &wirepb.DriveSpeed{BytesPerSecond: rate, Empty: empty}
		}
	}()
	select {
	case speed := <-done:
		return speed
	case <-time.After(limit):
		return silent
	}
}

// timeSyncs returns the median time to overwrite and sync a block, as the Raft log does.
func (s *Server) timeSyncs(ctx context.Context, d time.Duration) (medianNS uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	path := filepath.Join(s.DataDir, syncFile)
	f, err := hostfs.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := hostfs.Remove(path); err != nil { // Now, so that a crash leaves nothing behind.
		return 0, err
	}
	var times []time.Duration
	for len(times) < maxSyncs {
		began := time.Now()
		if _, err := f.WriteAt(zeros[:cfs.BlockSize], 0); err != nil {
			return 0, err
		}
		if err := hostfs.SyncData(f); err != nil {
			return 0, err
		}
		took := time.Since(began)
		times = append(times, took)
		if ctxtime.Sleep(ctx, took) != nil { // The Raft log gets the disk for half of the time.
			break
		}
	}
	slices.Sort(times)
	return uint64(max(times[(len(times)-1)/2], 1)), nil
}

// receive streams from another server over the paths that shards take, and records the result.
func (s *Server) receive(ctx context.Context, from uint32, d time.Duration, reply *wirepb.BenchReply) error {
	nodes := s.Map().Nodes
	at := slices.IndexFunc(nodes, func(n cfs.Node) bool { return uint32(n.ID) == from })
	if at < 0 {
		return cfs.Errorf("", cfs.NotFound, "the cluster has no node %d", from)
	}
	pool := wire.NewPool(s.Dial, 1)
	defer pool.Close()
	paths, err := pool.DataPaths(ctx, nodes[at].Addr)
	if err != nil {
		return err
	}
	var group sync.WaitGroup
	var sum atomic.Uint64
	errs := make([]error, connections*len(paths))
	for i := range errs {
		group.Go(func() {
			rate, err := s.receiveOne(ctx, paths[i%len(paths)].Remote, d)
			sum.Add(rate)
			errs[i] = err
		})
	}
	group.Wait()
	reply.BytesPerSecond, reply.Interfaces = sum.Load(), []byte(wire.DescribeInterfaces(paths))
	return cmp.Or(errs...)
}

// receiveOne runs one connection of a stream. It is a new one, so no other request waits behind it.
func (s *Server) receiveOne(ctx context.Context, addr string, d time.Duration) (bytesPerSecond uint64, err error) {
	conn, err := wire.Dial(ctx, addr, s.Dial)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	buf, chunk, total, began := make([]byte, maxChunkBytes), uint32(minChunkBytes), 0, time.Now()
	for time.Since(began) < d {
		sent := time.Now()
		n, err := conn.Call(ctx, wire.OpBench, &wirepb.Bench{Step: &wirepb.Bench_SendBytes{SendBytes: chunk}}, nil, nil, buf[:chunk])
		if err != nil {
			return 0, err
		}
		total += n
		if took := time.Since(sent); took > maxChunkTime {
			chunk = max(chunk/2, minChunkBytes)
		} else if took < maxChunkTime/2 {
			chunk = min(chunk*2, maxChunkBytes)
		}
	}
	return uint64(float64(total) / time.Since(began).Seconds()), nil
}
