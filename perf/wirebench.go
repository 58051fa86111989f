package perf

import (
	"context"
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// OpCall is a request and a reply that carry nothing; OpPut and OpGet carry a payload there or back.
const OpCall = "call"

// The engines of a WireConfig.
const (
	EngineWire = "wire"
	EngineTCP  = "tcp" // the same bytes there and back over a connection for each caller
)

const (
	wireAddr = "127.0.0.1:0"
	// frameBytes is what a frame has beside its payload, about.
	frameBytes = wire.HeaderSize + 16
)

// WireJob is one load on a connection.
type WireJob struct {
	Op         string      `json:"op"`    // call, put or get
	BlockBytes units.Bytes `json:"bs"`    // of the payload of put and get
	Depth      int         `json:"depth"` // callers
}

// DefaultWireJobs are those of small requests and of shards.
func DefaultWireJobs() []WireJob {
	return []WireJob{{OpCall, 0, 1}, {OpCall, 0, 64}, {OpPut, 1 << 20, 6}, {OpGet, 1 << 20, 6}, {OpGet, 4 << 10, 16}}
}

// WireConfig is a bench of connections between two ends in this process.
type WireConfig struct {
	Jobs    []WireJob `json:"jobs"`
	Runtime Duration  `json:"runtime"` // of each round
	Rounds  int       `json:"rounds"`

	Progress Progress `json:"-"`
}

// maxCallers bounds those of a connection, which holds more back.
const maxCallers = 128

// check refuses what cannot be run. The kind is Usage.
func (c *WireConfig) check() error {
	if len(c.Jobs) == 0 {
		return cfs.Errorf("jobs", cfs.Usage, "at least one is required")
	}
	for _, j := range c.Jobs {
		least, most := units.Bytes(1), units.Bytes(wire.MaxPayload)
		if j.Op == OpCall {
			least, most = 0, 0
		}
		switch {
		case j.Op != OpCall && j.Op != OpPut && j.Op != OpGet:
			return cfs.Errorf("--op", cfs.Usage, "invalid value %q: want %s, %s or %s", j.Op, OpCall, OpPut, OpGet)
		case j.BlockBytes < least || j.BlockBytes > most:
			return cfs.Errorf("--bs", cfs.Usage, "invalid size %s: a %s takes %s to %s", j.BlockBytes, j.Op, least, most)
		case j.Depth < 1 || j.Depth > maxCallers:
			return cfs.Errorf("--depth", cfs.Usage, "invalid value %d: want 1 to %d", j.Depth, maxCallers)
		}
	}
	return checkTimedRounds(c.Rounds, c.Runtime)
}

// BenchWire has callers share one connection over loopback, both ends in this process, beside
// as many bare TCP connections that carry the same bytes. Rows have the labels op, bs, depth
// and engine (wire or tcp).
func BenchWire(ctx context.Context, cfg WireConfig) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	b := &wireBench{cfg: &cfg, rep: newReport("wire", "loopback, both ends in one process"), data: make([]byte, wire.MaxPayload)}
	defer func() { rep, err = afterCleanup(rep, err, b.close()) }()
	if err := b.open(ctx); err != nil {
		return nil, err
	}
	var turns []turn
	for _, j := range cfg.Jobs {
		labels := Labels{"op": j.Op, "depth": strconv.Itoa(j.Depth)}
		if j.BlockBytes > 0 {
			labels["bs"] = j.BlockBytes.String()
		}
		base := &Row{Labels: labels.with("engine", EngineTCP)}
		row := b.rep.row(labels.with("engine", EngineWire), base)
		row.layers = func(context.Context) (spending, error) { return spending{LayerAllocs: allocations()}, nil }
		b.rep.Rows = append(b.rep.Rows, base)
		turns = append(turns,
			turn{row, func(ctx context.Context) (Values, error) { return b.round(ctx, j) }},
			turn{base, func(ctx context.Context) (Values, error) { return b.bareRound(ctx, j) }})
	}
	return b.rep.runRounds(ctx, cfg.Rounds, turns, cfg.Progress)
}

// wireBench is a WireConfig at work.
type wireBench struct {
	cfg     *WireConfig
	rep     *Report
	data    []byte // what is sent; nobody looks at it
	buffers sync.Pool
	server  *wire.Server
	served  chan error
	conn    *wire.Conn
}

func (b *wireBench) open(ctx context.Context) error {
	ln, err := wire.Listen(wireAddr)
	if err != nil {
		return err
	}
	b.server = wire.NewServer(wire.ServerConfig{Hello: wire.Identity{Name: "cfs-perf"}, Handler: b, Alloc: b.alloc, MaxInFlight: maxCallers})
	b.served = make(chan error, 1)
	go func() { b.served <- b.server.Serve(ln) }()
	b.conn, err = wire.Dial(ctx, ln.Addr().String(), wire.DialConfig{Hello: wire.Identity{Name: "cfs-perf"}})
	return err
}

func (b *wireBench) close() error {
	var err error
	if b.conn != nil {
		err = b.conn.Close()
	}
	if b.server != nil {
		err = errors.Join(err, b.server.Close(), <-b.served)
	}
	return err
}

// Serve answers as a server does that has nothing to do.
func (b *wireBench) Serve(_ context.Context, r *wire.Request) (wire.Response, error) {
	if r.Op != wire.OpGetShard {
		return wire.Response{}, nil
	}
	var get wirepb.GetShard
	if err := r.Decode(&get); err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Payload: [][]byte{b.data[:min(int(get.Len), len(b.data))]}}, nil
}

// payload is memory that the server reads into, again and again.
type payload struct {
	memory []byte
	used   int
	free   *sync.Pool
}

// Bytes is the part that a frame needs.
func (p *payload) Bytes() []byte { return p.memory[:p.used] }

// Release gives it back.
func (p *payload) Release() { p.free.Put(p) }

func (b *wireBench) alloc(_ context.Context, _ wire.Op, n int) (wire.Buffer, error) {
	p, _ := b.buffers.Get().(*payload)
	if p == nil || len(p.memory) < n {
		p = &payload{memory: make([]byte, n), free: &b.buffers}
	}
	p.used = n
	return p, nil
}

// round has callers share the connection.
func (b *wireBench) round(ctx context.Context, j WireJob) (Values, error) {
	var steps []step
	for i := range j.Depth {
		steps = append(steps, b.callStep(ctx, j, uint64(i)))
	}
	return drive(ctx, steps, int(j.BlockBytes), time.Duration(b.cfg.Runtime))
}

func (b *wireBench) callStep(ctx context.Context, j WireJob, caller uint64) step {
	n := int(j.BlockBytes)
	switch j.Op {
	case OpPut:
		req, sent := &wirepb.PutShard{Device: 1}, [][]byte{b.data[:n]}
		return func() (int, error) {
			_, err := b.conn.Call(ctx, wire.OpPutShard, req, sent, nil, nil)
			return 1, err
		}
	case OpGet:
		req, into := &wirepb.GetShard{Len: uint32(n)}, make([]byte, n)
		return func() (int, error) {
			got, err := b.conn.Call(ctx, wire.OpGetShard, req, nil, nil, into)
			if err == nil && got != n {
				err = cfs.Errorf("get", cfs.Corrupt, "got %d bytes, want %d", got, n)
			}
			return 1, err
		}
	}
	req := &wirepb.Query{Kind: 1, Ino: caller}
	return func() (int, error) {
		_, err := b.conn.Call(ctx, wire.OpQuery, req, nil, nil, nil)
		return 1, err
	}
}

// bareRound has each caller send and receive as many bytes on a connection of its own.
func (b *wireBench) bareRound(ctx context.Context, j WireJob) (v Values, err error) {
	there, back := frameBytes, frameBytes
	switch j.Op {
	case OpPut:
		there += int(j.BlockBytes)
	case OpGet:
		back += int(j.BlockBytes)
	}
	ln, err := net.Listen("tcp", wireAddr)
	if err != nil {
		return nil, cfs.E("listen", cfs.KindOf(err), err)
	}
	var conns []net.Conn
	var echoes sync.WaitGroup
	defer func() {
		for _, c := range conns {
			err = errors.Join(err, c.Close())
		}
		err = errors.Join(err, ln.Close())
		echoes.Wait()
	}()
	var steps []step
	for range j.Depth {
		near, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			return nil, cfs.E("connect", cfs.KindOf(err), err)
		}
		conns = append(conns, near)
		far, err := ln.Accept()
		if err != nil {
			return nil, cfs.E("accept", cfs.KindOf(err), err)
		}
		echoes.Go(func() {
			defer far.Close()
			// It ends with the connection.
			for e := newExchange(far, back, there); ; {
				if _, err := e.answer(); err != nil {
					return
				}
			}
		})
		steps = append(steps, newExchange(near, there, back).ask)
	}
	return drive(ctx, steps, int(j.BlockBytes), time.Duration(b.cfg.Runtime))
}

// exchange is one end of a bare connection.
type exchange struct {
	conn    net.Conn
	out, in []byte
}

func newExchange(conn net.Conn, outBytes, inBytes int) *exchange {
	return &exchange{conn, make([]byte, outBytes), make([]byte, inBytes)}
}

func (e *exchange) ask() (int, error) {
	if _, err := e.conn.Write(e.out); err != nil {
		return 0, cfs.E("send", cfs.KindOf(err), err)
	}
	if _, err := io.ReadFull(e.conn, e.in); err != nil {
		return 0, cfs.E("receive", cfs.KindOf(err), err)
	}
	return 1, nil
}

func (e *exchange) answer() (int, error) {
	if _, err := io.ReadFull(e.conn, e.in); err != nil {
		return 0, err
	}
	return e.conn.Write(e.out)
}
