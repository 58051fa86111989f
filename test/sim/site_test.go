package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
)

// site is a cluster and its clients.
type site struct {
	*run
	*testcluster.Cluster
	name string
	// steady mounts are never cut off for long, so they must keep their sessions and their data.
	steady []*mount
	// fragile is the mount that crashes and is cut off.
	fragile  atomic.Pointer[mount]
	spare    []*mount // replace it after a crash
	mounts   []*mount // all of them
	outage   *outage  // prepared for the fault of that name, or nil
	audit    *spaceAudit
	upgraded atomic.Bool // it has left the level of its plan
	disks    fullDisks

	clockJumps [8]atomic.Int64 // by node ID
	farClock   atomic.Bool     // a fault has stepped a server's clock by more than the tolerance
	rowTimes   [8]atomic.Int64 // by node ID; see plan.RowTime
	// weakServer has the one device that faults may damage, so that no data is beyond repair.
	weakServer *testcluster.Server
	snapshots  map[string]tree
	backup     *restorePoint // the latest, or nil
	rolledBack bool          // by a restore or a recovery

	mu       sync.Mutex
	claimed  map[*testcluster.Server]bool // a fault or a command may stop and start it
	lastBlip time.Time
}

func newSite(r *run, name string, l layout) *site {
	s := &site{run: r, name: name, claimed: map[*testcluster.Server]bool{}, snapshots: map[string]tree{}}
	opt := testcluster.Options{World: r.world, Name: name, Servers: l.Servers, Devices: l.Devices, DeviceBytes: r.DeviceBytes, TLS: r.TLS, Networks: r.Networks, Configure: s.configure}
	if first := len(r.sites) == 0; first && r.has("fill") || !first && r.SmallPeer {
		opt.DeviceBytes = l.smallDeviceBytes()
	}
	s.setRowTime(r.RowTime)
	s.Cluster = testcluster.New(r.t, opt)
	if r.WriteThrough && cmp.Or(r.Level, cfs.MaxLevel) >= cfs.LevelRanges {
		r.must(s.Admin.SetSharedWrites(within(callTimeout), "immediate"))
	}
	if r.has("change voters") {
		_, err := s.Join(within(callTimeout))
		r.must(err)
	}
	s.weakServer = pick(r.rng, s.Servers...)
	s.audit = startSpaceAudit(s)
	return s
}

func (s *site) configure(cfg *node.Config) {
	// The defaults depend on the real machine's memory.
	cfg.MaxLeases, cfg.MaxConnections, cfg.MetadataCacheBytes = cmp.Or(s.MaxLeases, 1<<18), cmp.Or(s.MaxConnections, 256), 256<<20
	cfg.Machine = s.Hardware
	cfg.Ballast = s.Ballast
	cfg.OutAfter, cfg.Timeouts.SessionLimit = s.OutAfter, sessionLimit
	cfg.ClockJump = func() time.Duration { return s.ClockOffset + time.Duration(s.clockJumps[cfg.NodeID].Load()) }
	cfg.ApplyDelay = func(rows int) time.Duration { return time.Duration(int64(rows) * s.rowTimes[cfg.NodeID].Load()) }
	if s.Level != 0 {
		cfg.Levels = cfs.LevelRange{Min: cfs.LevelBase, Max: s.Level}
	}
	if s.Encrypt {
		key, err := masterkey.Parse(fmt.Appendf(nil, "%x", content(uint64(s.name[0]), 0, 32)))
		s.must(err)
		cfg.MasterKeys = masterkey.NewRing(key)
	}
	if s.Restripe {
		enableRestriper(cfg)
	}
	if s.Scrub {
		cfg.ScrubBytesPerSecond, cfg.ReclaimInterval = 16<<20, 2*time.Second
	}
	if s.ShortLog {
		cfg.RaftCompactEntries, cfg.RaftSegmentBytes = 64, 128<<10
	}
}

func enableRestriper(cfg *node.Config) {
	cfg.RestripeBytesPerSecond, cfg.RestripeAge = 16<<20, 3*time.Second
}

func (s *site) mountAll() {
	for range cmp.Or(s.Mounts, 4) - 1 {
		s.steady = append(s.steady, s.newMount())
	}
	s.fragile.Store(s.newMount())
	if s.has("client crash") || s.Lasting == "client crash" {
		s.spare = []*mount{s.newMount(), s.newMount()}
	}
}

func (s *site) anyMount(rng *rand.Rand) *mount {
	if i := rng.IntN(len(s.steady) + 1); i < len(s.steady) {
		return s.steady[i]
	}
	return s.fragile.Load()
}

// put writes and syncs a file in the root directory.
func (s *site) put(name string, data []byte) {
	s.t.Helper()
	s.must(s.steady[0].writeFile(within(callTimeout), cfs.RootIno, name, 0, data))
}

// remove durably unlinks a file in the root directory.
func (s *site) remove(name string) {
	s.t.Helper()
	err := s.steady[0].Unlink(within(callTimeout), root, cfs.RootIno, name)
	s.must(err)
	s.must(s.steady[0].SyncDir(within(callTimeout), cfs.RootIno))
}

// anyServer returns the leader half of the time, if there is one.
func (s *site) anyServer(rng *rand.Rand) *testcluster.Server {
	if rng.IntN(2) == 0 {
		if leader, err := s.Leader(within(50 * time.Millisecond)); err == nil {
			return leader
		}
	}
	return pick(rng, s.Servers...)
}

// claim reserves the right to stop and start servers. It returns nil if one is reserved already.
func (s *site) claim(servers ...*testcluster.Server) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(servers, func(v *testcluster.Server) bool { return s.claimed[v] }) {
		return nil
	}
	for _, v := range servers {
		s.claimed[v] = true
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, v := range servers {
			delete(s.claimed, v)
		}
	}
}

func firstDevice(v *testcluster.Server) cfs.DeviceID { return cfs.MakeDeviceID(v.Config.NodeID, 0) }

func machines(servers ...*testcluster.Server) (list []*simhost.Machine) {
	for _, v := range servers {
		list = append(list, v.Machine)
	}
	return list
}

// leader returns the leader and the other servers.
func (s *site) leader() (*testcluster.Server, []*testcluster.Server) {
	leader, err := s.Leader(within(callTimeout))
	s.must(err)
	return leader, slices.DeleteFunc(slices.Clone(s.Servers), func(v *testcluster.Server) bool { return v == leader })
}
