package sim

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	tookFallback  = "took a snapshot to keep until this site has caught up"
	bufferedWrite = "buffered a write under a range lease"
	lostWrite     = "a shared write was lost"
	packedFile    = "found a packed file"
	auditedStripe = "read a whole stripe with a ticket"
	repackedFile  = "found a repacked file"

	queuedInSharedDir = "queued a change in a shared directory"
	sweptDirectory    = "removed a directory without waiting for the leader"
	leasedOldFiles    = "leased existing files in a batch"
	raisedLevel       = "raised the level under load"
	mappingFollowed   = "a mapping followed another mount's write"
	readLargeFile     = "read a file of several stripes"
	crossedGateway    = "read through one front end what another wrote"
	gaveUpGateway     = "gave up at one gateway, and went on at another"
	crossedGrant      = "a confined client found a file of the other site"
	orderedAfterKill  = "found closed data before the names of a killed mount"
	orderedSnapshot   = "found closed data before the names in a snapshot"

	replayedChange = "a mount replayed a change after an outage"
	lostToConflict = "a mount lost a change to a conflict during an outage"
	lostDependent  = "a mount dropped a change of names that followed lost data"
	stoppedJob     = "a job that ignored its errors was stopped after a loss"
	droppedStores  = "a job that wrote through a mapping into a full cluster was stopped"
	fencedMount    = "a mount was fenced during an outage"
	fencedUser     = "a user was fenced during an outage, and the mount kept its session"
)

// rarePaths are log messages that a long search must reach. If it misses one, its faults or
// workloads have stopped working.
var rarePaths = []string{
	"backfill complete",
	"backup complete",
	"device marked out because it has been down too long",
	"expiring session",
	"lasting fault",
	"metadata disk has free space again",
	"power cut during a sync",
	"promoting a learner that has caught up",
	"rebuilt the metadata store",
	"rejoined the voters",
	"resuming session",
	"resolved a conflict between the sites",
	"rotated the data key",
	"shard repaired",
	"snapshot installed",
	"the cluster is full",
	tookFallback,
	bufferedWrite,
	lostWrite,
	packedFile,
	repackedFile,
	queuedInSharedDir,
	leasedOldFiles,
	sweptDirectory,
	auditedStripe,
	raisedLevel,
	mappingFollowed,
	readLargeFile,
	crossedGateway,
	gaveUpGateway,
	crossedGrant,
	orderedAfterKill,
	orderedSnapshot,
	replayedChange,
	lostToConflict,
	lostDependent,
	fencedMount,
	fencedUser,
	stoppedJob,
	droppedStores,

	"usable during a sync",
}

// coverage records the rarePaths that a run reaches.
type coverage struct {
	mu        sync.Mutex
	paths     []string
	fallbacks atomic.Uint64 // counts tookFallback
}

// wantReached checks that the run has reached some of the rarePaths.
func (r *run) wantReached(paths ...string) {
	r.t.Helper()
	r.reached.mu.Lock()
	defer r.reached.mu.Unlock()
	for _, path := range paths {
		if !slices.Contains(r.reached.paths, path) {
			r.violated("the run did not reach %q", path)
		}
	}
}

func (c *coverage) watch(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(c, log.Handler()))
}

func (c *coverage) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (c *coverage) WithAttrs([]slog.Attr) slog.Handler               { return c }
func (c *coverage) WithGroup(string) slog.Handler                    { return c }

func (c *coverage) Handle(_ context.Context, r slog.Record) error {
	if r.Message == tookFallback {
		c.fallbacks.Add(1)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(rarePaths, r.Message) && !slices.Contains(c.paths, r.Message) {
		c.paths = append(c.paths, r.Message)
	}
	return nil
}
