package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// stepGrace is how much longer than its duration a server may take for a step.
const stepGrace = 4 * time.Second

// servers runs steps on the servers that take part.
type servers struct {
	Config
	pool  *wire.Pool
	nodes []admin.Node
}

// outcome is one server's response to a step.
type outcome struct {
	*wirepb.BenchReply
	err error
}

func measureServers(ctx context.Context, cfg Config) ([]*Row, error) {
	dial := wire.DialConfig{Hello: wire.Identity{Name: cfg.Client.Name, Admin: true}, TLS: cfg.Client.TLS, Network: cfg.Client.Network}
	s := &servers{Config: cfg, pool: wire.NewPool(dial, 1), nodes: cfg.Status.Nodes}
	defer s.pool.Close()
	drives, err := s.measureDrives(ctx)
	if err != nil {
		return nil, err
	}
	syncs := s.measureSyncs(ctx)
	return slices.Concat(drives, syncs, networkRows(s.nodes, s.measureStreams(ctx))), nil
}

// step sends each server its request, all at once.
func (s *servers) step(ctx context.Context, request func(i int) *wirepb.Bench) []outcome {
	ctx, cancel := context.WithTimeout(ctx, s.Step+stepGrace)
	defer cancel()
	outcomes := make([]outcome, len(s.nodes))
	var group sync.WaitGroup
	for i, n := range s.nodes {
		group.Go(func() {
			req, reply := request(i), &wirepb.BenchReply{}
			req.DurationMs = uint32(s.Step.Milliseconds())
			_, err := s.pool.Call(ctx, n.Addr, wire.OpBench, req, nil, reply, nil)
			if remote, ok := errors.AsType[*wire.RemoteError](err); ok {
				err = cfs.E("", remote.Kind, remote) // The row names the server.
			}
			outcomes[i] = outcome{reply, err}
		})
	}
	group.Wait()
	return outcomes
}

func describe(err error) string {
	if err == nil {
		return ""
	}
	return printable.Error(err)
}

// measureDrives is the first step. A server that fails it takes no part in the others.
func (s *servers) measureDrives(ctx context.Context) (rows []*Row, err error) {
	s.Progress("reading the drives")
	var responded []admin.Node
	speeds := map[string]*wirepb.DriveSpeed{}
	for i, o := range s.step(ctx, func(int) *wirepb.Bench { return &wirepb.Bench{Step: &wirepb.Bench_Drives{}} }) {
		n := s.nodes[i]
		switch cfs.KindOf(o.err) {
		case cfs.Denied, cfs.Busy:
			return nil, o.err
		case cfs.Unsupported:
			o.err = fmt.Errorf("version %s has no benchmark: upgrade the server", n.Version)
		}
		if o.err != nil {
			rows = append(rows, &Row{Kind: Drive, Name: fmt.Sprint("node ", n.ID), Node: n.ID, Detail: n.Addr, Error: describe(o.err)})
			continue
		}
		responded = append(responded, n)
		for _, d := range o.Drives {
			speeds[cfs.DeviceID(d.Id).String()] = d
		}
		for _, d := range s.Status.Devices {
			if d.Node == n.ID && !d.Removed() {
				speed := cmp.Or(speeds[d.ID], &wirepb.DriveSpeed{Error: []byte("the drive is not in service")})
				rows = append(rows, &Row{Kind: Drive, Name: "drive " + d.ID, Node: n.ID, Detail: string(speed.Path),
					BytesPerSecond: speed.BytesPerSecond, Empty: speed.Empty, Error: string(speed.Error)})
			}
		}
	}
	s.nodes = responded
	return rows, nil
}

func (s *servers) measureSyncs(ctx context.Context) (rows []*Row) {
	s.Progress("syncing the metadata disks")
	for i, o := range s.step(ctx, func(int) *wirepb.Bench { return &wirepb.Bench{Step: &wirepb.Bench_Sync{}} }) {
		n := s.nodes[i]
		row := &Row{Kind: Sync, Name: fmt.Sprint("metadata disk of node ", n.ID), Node: n.ID, LatencyNS: o.SyncNs, Error: describe(o.err)}
		if !n.Voter {
			row.Detail = nonVoter
		}
		rows = append(rows, row)
	}
	return rows
}

// stream is a transfer from one server to another.
type stream struct {
	from, to cfs.NodeID
	outcome
}

// offsets returns, for each round, the distance in the ring of n servers from a receiver to its
// sender. The rounds cover both directions, near and far servers, and all pairs of up to seven.
func offsets(n int) (all []int) {
	for _, d := range []int{1, max(2, n/4), n / 2} {
		if 0 < d && d < n {
			all = append(all, d, n-d)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// measureStreams runs rounds in which each server sends one stream and receives one.
func (s *servers) measureStreams(ctx context.Context) (streams []stream) {
	rounds := offsets(len(s.nodes))
	for round, offset := range rounds {
		s.Progress(fmt.Sprintf("streaming between the servers, round %d of %d", round+1, len(rounds)))
		sender := func(i int) cfs.NodeID { return s.nodes[(i+offset)%len(s.nodes)].ID }
		request := func(i int) *wirepb.Bench {
			return &wirepb.Bench{Step: &wirepb.Bench_ReceiveFrom{ReceiveFrom: uint32(sender(i))}}
		}
		for i, o := range s.step(ctx, request) {
			streams = append(streams, stream{sender(i), s.nodes[i].ID, o})
		}
	}
	return streams
}

// networkRows returns a row for each server's link and for each path. A stream is as slow as its
// slower end, so only a server's best streams describe its own link.
func networkRows(nodes []admin.Node, streams []stream) (rows []*Row) {
	if len(streams) == 0 {
		return nil
	}
	in, out, byEnds := map[cfs.NodeID]uint64{}, map[cfs.NodeID]uint64{}, map[[2]cfs.NodeID]*Row{}
	var paths []*Row
	interfaces := map[cfs.NodeID]string{}
	for _, s := range streams {
		interfaces[s.to] = cmp.Or(interfaces[s.to], string(s.Interfaces))
		in[s.to], out[s.from] = max(in[s.to], s.BytesPerSecond), max(out[s.from], s.BytesPerSecond)
		ends := [2]cfs.NodeID{min(s.from, s.to), max(s.from, s.to)}
		if byEnds[ends] == nil {
			byEnds[ends] = &Row{Kind: Path, Name: fmt.Sprintf("link between nodes %d and %d", ends[0], ends[1]),
				Node: ends[0], Peer: ends[1], BytesPerSecond: s.BytesPerSecond}
			paths = append(paths, byEnds[ends])
		}
		path := byEnds[ends]
		path.BytesPerSecond, path.Error = min(path.BytesPerSecond, s.BytesPerSecond), cmp.Or(path.Error, describe(s.err))
	}
	for _, n := range nodes {
		row := &Row{Kind: Network, Name: fmt.Sprint("link of node ", n.ID), Node: n.ID, BytesPerSecond: min(in[n.ID], out[n.ID])}
		row.Detail = cmp.Or(interfaces[n.ID], n.Addr) // An older server names none.
		if row.BytesPerSecond == 0 {
			row.Error = "its streams failed"
		}
		rows = append(rows, row)
	}
	return append(rows, paths...)
}
