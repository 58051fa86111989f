package ceiling

import (
	"context"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// streamsPerDevice is the number of connections that share a device in a large transfer.
const streamsPerDevice = 2

// Result is the work that a workload has done.
type Result struct {
	Bytes   int64 // of file data, without parity and replicas
	Elapsed time.Duration
}

// Write writes all devices in 1 MiB shards and flushes them. Four of six shards count as data.
func (c *Cluster) Write(ctx context.Context) (Result, error) {
	result, err := c.transfer(ctx, opWrite)
	result.Bytes = result.Bytes * dataShards / totalShards
	return result, err
}

// Read reads all devices in 1 MiB shards.
func (c *Cluster) Read(ctx context.Context) (Result, error) { return c.transfer(ctx, opRead) }

// RandomRead reads random blocks for the given time, with depth blocks in flight. If that is more
// than one for each node, each node gets its share in one request.
func (c *Cluster) RandomRead(ctx context.Context, depth int, length time.Duration) (Result, error) {
	if depth <= nodeCount {
		return c.run(ctx, c.addrs, depth, c.randomBlocks(opRead, length))
	}
	workers := max(nodeCount, (depth+maxBatchReads-1)/maxBatchReads)
	return c.run(ctx, c.addrs, workers, func(w *worker) error {
		batch := make([]request, (depth+w.index)/workers)
		for start := time.Now(); ; {
			for i := range batch {
				batch[i] = c.randomBlock(opRead)
			}
			if err := w.readBatch(batch); err != nil || time.Since(start) >= length {
				return err
			}
		}
	})
}

// Commit writes random blocks for the given time, one after the other. Each is acknowledged when
// it is durable on the leader and on one follower.
func (c *Cluster) Commit(ctx context.Context, length time.Duration) (Result, error) {
	return c.run(ctx, c.addrs[nodeCount-1:], 1, c.randomBlocks(opCommit, length))
}

func (c *Cluster) transfer(ctx context.Context, op opcode) (Result, error) {
	span := c.deviceBytes / streamsPerDevice
	return c.run(ctx, c.addrs, totalShards*streamsPerDevice, func(w *worker) error {
		device, start := byte(w.index/nodeCount%devicesPerNode), int64(w.index/totalShards)*span
		for offset := start; offset < start+span; offset += shardBytes {
			if err := w.call(request{op, device, shardBytes, offset}); err != nil {
				return err
			}
		}
		if op == opRead {
			return nil
		}
		return w.call(request{op: opWriteSync, device: device})
	})
}

func (c *Cluster) randomBlocks(op opcode, length time.Duration) func(*worker) error {
	return func(w *worker) error {
		for start := time.Now(); ; {
			if err := w.call(c.randomBlock(op)); err != nil || time.Since(start) >= length {
				return err
			}
		}
	}
}

func (c *Cluster) randomBlock(op opcode) request {
	return request{op, byte(rand.IntN(devicesPerNode)), BlockBytes, rand.Int64N(c.deviceBytes/BlockBytes) * BlockBytes}
}

// run connects n workers to addrs in round-robin order, and times work on all of them in parallel.
func (c *Cluster) run(ctx context.Context, addrs []string, n int, work func(*worker) error) (Result, error) {
	var total atomic.Int64
	workers := make([]*worker, n)
	for i := range workers {
		conn, err := dial(ctx, addrs[i%len(addrs)], c.tls)
		if err != nil {
			return Result{}, err
		}
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		buf, err := newBuffer()
		if err != nil {
			return Result{}, err
		}
		defer buf.free()
		workers[i] = &worker{index: i, conn: conn, buf: buf, table: crc32.MakeTable(crc32.Castagnoli)}
		// This waits until the node has set the connection up, which is not timed.
		if err := workers[i].call(request{op: opWrite}); err != nil {
			return Result{}, err
		}
	}
	var group errgroup.Group
	start := time.Now()
	for _, w := range workers {
		group.Go(func() error {
			err := work(w)
			total.Add(w.bytes)
			return err
		})
	}
	err := group.Wait()
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return Result{total.Load(), time.Since(start)}, err
}

// worker is one connection with one request in flight.
type worker struct {
	index int
	conn  net.Conn
	buf   buffer
	table *crc32.Table
	sum   uint32 // of all payloads; only the cost of computing it matters
	bytes int64
}

// call sends r and waits for the reply. It checksums the data that it sends or receives.
func (w *worker) call(r request) error {
	data, reply := w.buf.payload(r.length), w.buf.header()[:1]
	if r.op == opRead {
		reply = data
	} else {
		w.sum = crc32.Update(w.sum, w.table, data)
	}
	if err := w.buf.send(w.conn, r); err != nil {
		return err
	}
	if _, err := io.ReadFull(w.conn, reply); err != nil {
		return err
	}
	if r.op == opRead {
		w.sum = crc32.Update(w.sum, w.table, data)
	}
	w.bytes += int64(r.length)
	return nil
}

// readBatch reads blocks with one request, and checksums them.
func (w *worker) readBatch(batch []request) error {
	data := w.buf.payload(uint32(len(batch)) * BlockBytes)
	for i, r := range batch {
		r.encode(data[i*headerBytes:])
	}
	if err := w.buf.send(w.conn, request{op: opReadBatch, length: uint32(len(batch)) * headerBytes}); err != nil {
		return err
	}
	if _, err := io.ReadFull(w.conn, data); err != nil {
		return err
	}
	w.sum = crc32.Update(w.sum, w.table, data)
	w.bytes += int64(len(data))
	return nil
}
