package client

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/internal/stripeio"
)

// Stats counts what the data path of a client has done.
type Stats struct {
	stripes stripeio.Stats

	inlineBytesFetched, bytesCopied, commits, behindCommands, behindOps   atomic.Uint64
	restripedWindows, restripedBytes, restripeConflicts, restripeFailures atomic.Uint64
	forgetsLate, acquired                                                 atomic.Uint64
}

// ShardsFetched is the number of shard ranges that nodes have sent, verified.
func (s *Stats) ShardsFetched() uint64 { return s.stripes.ShardsFetched.Load() }

// ShardsReconstructed is the number of shard ranges computed from others because they
// could not be read; those that were only late are HedgeWins.
func (s *Stats) ShardsReconstructed() uint64 { return s.stripes.ShardsReconstructed.Load() }

// CRCFailures is the number of shard ranges whose checksum did not match.
func (s *Stats) CRCFailures() uint64 { return s.stripes.CRCFailures.Load() }

// RestripedWindows is the number of ranges of files that Restripe has written anew.
func (s *Stats) RestripedWindows() uint64 { return s.restripedWindows.Load() }

// RestripedBytes is the number of bytes of files in them.
func (s *Stats) RestripedBytes() uint64 { return s.restripedBytes.Load() }

// RestripeConflicts is the number of ranges left for later because they, or what they
// lie in, changed at the same time.
func (s *Stats) RestripeConflicts() uint64 { return s.restripeConflicts.Load() }

// RestripeFailures is the number of failures that Restripe went on after.
func (s *Stats) RestripeFailures() uint64 { return s.restripeFailures.Load() }

// Hedges is the number of reconstructions that began because a shard was late.
func (s *Stats) Hedges() uint64 { return s.stripes.Hedges.Load() }

// HedgeWins is the number of hedges that were done before the shard came.
func (s *Stats) HedgeWins() uint64 { return s.stripes.HedgeWins.Load() }

// ShardsReported is the number of damaged or missing shards that nodes were told of.
func (s *Stats) ShardsReported() uint64 { return s.stripes.ShardsReported.Load() }

// BytesFetched is the number of bytes of shards that nodes have sent, verified.
func (s *Stats) BytesFetched() uint64 { return s.stripes.BytesFetched.Load() }

// Stats are the client's counters.
func (c *Client) Stats() *Stats { return &c.stats }

// Register exports the counters.
func (s *Stats) Register(reg prometheus.Registerer) {
	for _, m := range []struct {
		name, help string
		v          *atomic.Uint64
	}{
		{"shards_fetched_total", "Shard ranges that nodes have sent, verified.", &s.stripes.ShardsFetched},
		{"bytes_fetched_total", "Bytes of shards that nodes have sent, verified.", &s.stripes.BytesFetched},
		{"inline_bytes_fetched_total", "File bytes that came with extents.", &s.inlineBytesFetched},
		{"shards_reconstructed_total", "Shard ranges computed from others because they could not be read.", &s.stripes.ShardsReconstructed},
		{"crc_failures_total", "Shard ranges whose checksum did not match.", &s.stripes.CRCFailures},
		{"hedges_total", "Reconstructions begun because a shard was late.", &s.stripes.Hedges},
		{"hedge_wins_total", "Hedges that were done before the shard came.", &s.stripes.HedgeWins},
		{"shards_reported_total", "Damaged or missing shards that nodes were told of.", &s.stripes.ShardsReported},
		{"whole_stripes_total", "Stripes fetched whole: small reads came back to them, or a data shard cannot be read.", &s.stripes.StripesCached},
		{"bytes_copied_total", "File bytes copied by reference.", &s.bytesCopied},
		{"shards_put_total", "Shards put.", &s.stripes.ShardsPut},
		{"bytes_put_total", "Bytes of shards put.", &s.stripes.BytesPut},
		{"put_retries_total", "Stripes put again after a failure.", &s.stripes.PutRetries},
		{"restriped_windows_total", "Ranges of files written anew.", &s.restripedWindows},
		{"restriped_bytes_total", "Bytes of files written anew.", &s.restripedBytes},
		{"restripe_conflicts_total", "Ranges left for later because they changed at the same time.", &s.restripeConflicts},
		{"restripe_failures_total", "Failures that restriping went on after.", &s.restripeFailures},
		{"forgets_late_total", "Recalls acknowledged before what is above the client had forgotten all.", &s.forgetsLate},
		{"directories_acquired_total", "Directories of others that this client has owned for a while.", &s.acquired},
		{"name_operations_behind_total", "Operations on names that were done in memory first.", &s.behindOps},
		{"name_commands_behind_total", "Commands that committed them.", &s.behindCommands},
		{"commits_total", "Commands that committed extents.", &s.commits},
	} {
		reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "claudefs", Subsystem: "client", Name: m.name, Help: m.help},
			func() float64 { return float64(m.v.Load()) }))
	}
}
