package client

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/client/internal/restripe"
	"github.com/claudefs/claudefs/client/internal/stripeio"
)

// Stats counts what the data path of a client has done.
type Stats struct {
	stripes  stripeio.Stats
	restripe restripe.Stats
	activity activity

	inlineBytesFetched, bytesCopied, commits, behindCommands, behindOps atomic.Uint64
	forgetsLate, acquired, filesAcquired                                atomic.Uint64
}

// ShardsFetched is the number of shard ranges that nodes have sent, verified.
func (s *Stats) ShardsFetched() uint64 { return s.stripes.ShardsFetched.Load() }

// ShardsReconstructed is the number of shard ranges computed from others because they
// could not be read; those that were only late are HedgeWins.
func (s *Stats) ShardsReconstructed() uint64 { return s.stripes.ShardsReconstructed.Load() }

// CRCFailures is the number of shard ranges whose checksum did not match.
func (s *Stats) CRCFailures() uint64 { return s.stripes.CRCFailures.Load() }

// RestripedWindows is the number of ranges of files that Restripe has written anew.
func (s *Stats) RestripedWindows() uint64 { return s.restripe.Windows.Load() }

// RestripedBytes is the number of bytes of files in them.
func (s *Stats) RestripedBytes() uint64 { return s.restripe.Bytes.Load() }

// RestripeConflicts is the number of ranges left for later because they, or what they
// lie in, changed at the same time.
func (s *Stats) RestripeConflicts() uint64 { return s.restripe.Conflicts.Load() }

// RestripeFailures is the number of failures that Restripe went on after.
func (s *Stats) RestripeFailures() uint64 { return s.restripe.Failures.Load() }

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
		{"shards_fetched_total", "Shard ranges fetched and verified.", &s.stripes.ShardsFetched},
		{"bytes_fetched_total", "Shard bytes fetched and verified.", &s.stripes.BytesFetched},
		{"inline_bytes_fetched_total", "Inline file bytes received with extents.", &s.inlineBytesFetched},
		{"shards_reconstructed_total", "Unreadable shard ranges that were reconstructed.", &s.stripes.ShardsReconstructed},
		{"crc_failures_total", "Shard ranges whose checksum did not match.", &s.stripes.CRCFailures},
		{"hedges_total", "Hedged reads started because a shard was slow.", &s.stripes.Hedges},
		{"hedge_wins_total", "Hedged reads that finished before the slow shard arrived.", &s.stripes.HedgeWins},
		{"shards_reported_total", "Corrupt or missing shards reported to their nodes.", &s.stripes.ShardsReported},
		{"whole_stripes_total", "Stripes loaded into the stripe cache.", &s.stripes.StripesCached},
		{"bytes_copied_total", "File bytes copied by reference.", &s.bytesCopied},
		{"shards_put_total", "Shards written.", &s.stripes.ShardsPut},
		{"bytes_put_total", "Shard bytes written.", &s.stripes.BytesPut},
		{"put_retries_total", "Stripe writes retried after a failure.", &s.stripes.PutRetries},
		{"restriped_windows_total", "File ranges restriped.", &s.restripe.Windows},
		{"restriped_bytes_total", "File bytes restriped.", &s.restripe.Bytes},
		{"restripe_conflicts_total", "Ranges that restriping skipped because they changed concurrently.", &s.restripe.Conflicts},
		{"restripe_failures_total", "Restriping errors.", &s.restripe.Failures},
		{"forgets_late_total", "Lease recalls acknowledged before the kernel cache was invalidated.", &s.forgetsLate},
		{"directories_acquired_total", "Exclusive leases acquired on existing directories.", &s.acquired},
		{"files_acquired_total", "Exclusive leases acquired on existing files.", &s.filesAcquired},
		{"name_operations_behind_total", "Directory changes queued for write-behind.", &s.behindOps},
		{"name_commands_behind_total", "Commands that committed queued directory changes.", &s.behindCommands},
		{"commits_total", "Commands that committed extents.", &s.commits},
	} {
		reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "claudefs", Subsystem: "client", Name: m.name, Help: m.help},
			func() float64 { return float64(m.v.Load()) }))
	}
}
