package admin

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxBusyDirs limits the directories in a Load.
	maxBusyDirs = 10
	// maxPathDepth limits the components of a path that is looked up; each takes two queries.
	maxPathDepth = 32
)

// Load is the cluster's activity during an interval.
type Load struct {
	Seconds float64     `json:"seconds"`
	Leader  cfs.NodeID  `json:"leader"` // 0 if there is none
	Ops     []OpStats   `json:"ops"`    // summed over all servers, the most frequent first
	Stages  []OpStats   `json:"stages"` // of commits at the leader
	Dirs    []BusyDir   `json:"dirs"`   // over about the last minute, the busiest first
	Failed  []NodeError `json:"silent"`

	Total OpStats `json:"total"` // of the Ops that are not Background
	// The throughput counts the shards that servers read and write, including parity and repairs.
	ReadBytesPerSecond  float64 `json:"read_bytes_per_second"`
	WriteBytesPerSecond float64 `json:"write_bytes_per_second"`
}

// OpStats holds the rate and latency of one kind of operation or one commit stage. Quantiles are
// estimates from a histogram: within a tenth if the servers send fine counts, and otherwise within
// a half.
type OpStats struct {
	Name      string  `json:"name"`
	PerSecond float64 `json:"per_second"`
	MeanNS    int64   `json:"mean_ns"`
	P50NS     int64   `json:"p50_ns"`
	P99NS     int64   `json:"p99_ns"`
	// Background is set for the cluster's own scans, reclaim and monitoring.
	Background bool `json:"background,omitempty"`
}

// BusyDir is a directory with many lookups and changes.
type BusyDir struct {
	Ino  cfs.Ino `json:"ino"`
	Path string  `json:"path,omitempty"` // empty if a few queries did not find it
	Ops  uint64  `json:"ops"`
}

// Top yields the cluster's load for one interval after another. An error, such as the end of ctx,
// is the last item.
func (c *Client) Top(ctx context.Context, interval time.Duration) iter.Seq2[*Load, error] {
	return func(yield func(*Load, error) bool) {
		var paths map[cfs.Ino]string
		for load, err := range c.Loads(ctx, interval) {
			if err == nil {
				paths = c.resolvePaths(ctx, load.Dirs, paths)
			}
			if !yield(load, err) {
				return
			}
		}
	}
}

// Loads is like [Client.Top], but does not look up the paths of the busy directories. It sends no
// namespace query, so it suits continuous monitoring.
func (c *Client) Loads(ctx context.Context, interval time.Duration) iter.Seq2[*Load, error] {
	return func(yield func(*Load, error) bool) {
		if interval <= 0 {
			yield(nil, cfs.Errorf("", cfs.Usage, "invalid interval %v: want a positive duration", interval))
			return
		}
		last, err := c.sampleCounters(ctx)
		for err == nil {
			if err = conn.Sleep(ctx, interval); err != nil {
				break
			}
			var now *counterSample
			if now, err = c.sampleCounters(ctx); err != nil {
				break
			}
			if !yield(newLoad(last, now), nil) {
				return
			}
			last = now
		}
		yield(nil, err)
	}
}

// counterSample holds the servers' counters at one time.
type counterSample struct {
	at      time.Time
	leader  cfs.NodeID
	servers map[cfs.NodeID]*wirepb.TopReply
	failed  []NodeError
}

func (c *Client) sampleCounters(ctx context.Context) (*counterSample, error) {
	s, err := c.conn().BriefState(ctx)
	if err != nil {
		return nil, err
	}
	servers, failed, err := callAll(s.Map.Nodes, func(n cfs.Node) (*wirepb.TopReply, error) {
		reply := &wirepb.TopReply{}
		return reply, c.conn().Call(ctx, n.Addr, wire.OpTop, &wirepb.Empty{}, reply)
	})
	return &counterSample{at: time.Now(), leader: cfs.NodeID(s.Reply.LeaderId), servers: servers, failed: failed}, err
}

// counterDeltas returns the growth of a server's counters between two samples, by name.
func counterDeltas(old, now []*wirepb.OpStats) map[string]top.Figures {
	deltas := map[string]top.Figures{}
	for _, o := range now {
		deltas[o.Name] = top.Figures{Count: o.Count, TotalNS: o.TotalNs, Buckets: o.Buckets, Fine: o.Fine}
	}
	for _, o := range old {
		deltas[o.Name] = deltas[o.Name].Since(top.Figures{Count: o.Count, TotalNS: o.TotalNs, Buckets: o.Buckets, Fine: o.Fine})
	}
	return deltas
}

// bytesBetween returns the shard bytes that a server transferred for op between two samples.
func bytesBetween(old, now *wirepb.TopReply, op wire.Op) uint64 {
	count := func(r *wirepb.TopReply) uint64 {
		if i := slices.IndexFunc(r.Ops, func(o *wirepb.OpStats) bool { return o.Name == op.String() }); i >= 0 {
			return r.Ops[i].Bytes
		}
		return 0
	}
	before, after := count(old), count(now)
	if now.UptimeMs < old.UptimeMs || after < before { // The server has restarted.
		return after
	}
	return after - before
}

func newOpStats(name string, f top.Figures, seconds float64) OpStats {
	return OpStats{
		Name: name, PerSecond: float64(f.Count) / seconds, Background: optrace.IsBackground(name),
		MeanNS: int64(f.Mean()), P50NS: int64(f.Quantile(0.5)), P99NS: int64(f.Quantile(0.99)),
	}
}

// newLoad returns the activity between two samples. It omits servers that are missing from either.
func newLoad(last, now *counterSample) *Load {
	l := &Load{Seconds: now.at.Sub(last.at).Seconds(), Leader: now.leader, Ops: []OpStats{}, Stages: []OpStats{}, Dirs: []BusyDir{}, Failed: now.failed}
	add := func(to *[]OpStats, name string, f top.Figures) {
		if f.Count > 0 {
			*to = append(*to, newOpStats(name, f, l.Seconds))
		}
	}
	sums := map[string]top.Figures{}
	for id, r := range now.servers {
		old := last.servers[id]
		if old == nil {
			continue
		}
		for name, f := range counterDeltas(old.Ops, r.Ops) {
			sums[name] = sums[name].Plus(f)
		}
		l.ReadBytesPerSecond += float64(bytesBetween(old, r, wire.OpGetShard)) / l.Seconds
		l.WriteBytesPerSecond += float64(bytesBetween(old, r, wire.OpPutShard)) / l.Seconds
		if id == now.leader {
			stages := counterDeltas(old.Stages, r.Stages)
			for _, o := range r.Stages { // Keep the leader's order.
				add(&l.Stages, o.Name, stages[o.Name])
			}
		}
	}
	var total top.Figures
	for name, f := range sums {
		add(&l.Ops, name, f)
		if !optrace.IsBackground(name) {
			total = total.Plus(f)
		}
	}
	l.Total = newOpStats("total", total, l.Seconds)
	slices.SortFunc(l.Ops, func(a, b OpStats) int {
		return cmp.Or(cmp.Compare(b.PerSecond, a.PerSecond), cmp.Compare(a.Name, b.Name))
	})
	dirs := now.servers[now.leader].GetDirs()
	for _, d := range dirs[:min(len(dirs), maxBusyDirs)] {
		l.Dirs = append(l.Dirs, BusyDir{Ino: cfs.Ino(d.Ino), Ops: d.Ops})
	}
	return l
}

// resolvePaths sets the paths of dirs, taking them from cached if possible. It returns the cache
// for the next call, which holds only these directories.
func (c *Client) resolvePaths(ctx context.Context, dirs []BusyDir, cached map[cfs.Ino]string) map[cfs.Ino]string {
	paths := map[cfs.Ino]string{}
	for i, d := range dirs {
		path, ok := cached[d.Ino]
		if !ok {
			path = c.dirPath(ctx, d.Ino)
		}
		dirs[i].Path, paths[d.Ino] = path, path
	}
	return paths
}

// dirPath returns a directory's path, or "" if it is not found. It searches only the first page of
// each ancestor's entries.
func (c *Client) dirPath(ctx context.Context, ino cfs.Ino) string {
	var names []string
	for range maxPathDepth {
		if ino == cfs.RootIno {
			slices.Reverse(names)
			return "/" + strings.Join(names, "/")
		}
		a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryReadDir, Dir: ino, Limit: 1})
		if err != nil || a.Dir.Ino == 0 {
			break
		}
		parent := a.Dir.Ino
		if a, err = c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryReadDir, Dir: parent}); err != nil {
			break
		}
		i := slices.IndexFunc(a.Entries, func(e cfs.Dirent) bool { return e.Ino == ino })
		if i < 0 {
			break
		}
		names, ino = append(names, a.Entries[i].Name), parent
	}
	return ""
}
