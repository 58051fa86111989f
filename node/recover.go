package node

import (
	"errors"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/wire"
)

// Survivor is the locked data directory of a stopped server that has a replica.
type Survivor struct {
	ClusterID  string
	NodeID     cfs.NodeID
	TLS        bool
	Level      cfs.Level // the feature level before the recovery
	Recoveries uint32    // the number of the last recovery that the server has seen
	// MasterKeys must be set before Recover if the replica is encrypted.
	MasterKeys *MasterKeys

	dir *dataDir
}

// OpenSurvivor locks a data directory for Survivor.Recover and changes nothing in it. The error is
// of kind Busy if a server is running there, and NotFound if there is no replica.
func OpenSurvivor(dataDir string) (*Survivor, error) {
	op := "recover " + dataDir
	s, err := peekState(dataDir)
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, cfs.Errorf(op, cfs.NotFound, "not a server's data directory: %s is missing", stateFile)
	}
	cfg := Config{
		DataDir: dataDir, ClusterID: s.ClusterID, NodeID: s.NodeID, Site: s.Site, Listen: s.Listen, Advertise: s.Advertise,
		TLS: s.TLS == tlsOn || pki.Exists(filepath.Join(dataDir, IdentityDir)),
	}
	dir, err := openDataDir(&cfg)
	if cfs.KindOf(err) == cfs.Busy {
		return nil, cfs.Errorf(op, cfs.Busy, "the server is running: stop it first")
	}
	if err != nil {
		return nil, err
	}
	found, err := raftmeta.HasState(dir.file(raftDir))
	if err == nil && !found {
		err = cfs.Errorf(op, cfs.NotFound, "node %d has no metadata replica: recover from a voter", cfg.NodeID)
	}
	if err != nil {
		return nil, errors.Join(err, dir.close())
	}
	return &Survivor{
		ClusterID: cfg.ClusterID, NodeID: cfg.NodeID, TLS: cfg.TLS,
		Level: dir.state.level(), Recoveries: dir.state.Recoveries, dir: dir,
	}, nil
}

// Recover makes the replica the cluster's only voter; see raftmeta.Recover.
func (s *Survivor) Recover(opts raftmeta.RecoverOptions, log *slog.Logger) (*raftmeta.Recovered, error) {
	done, err := raftmeta.Recover(raftmeta.Config{
		ClusterID: s.ClusterID, NodeID: s.NodeID, Dir: filepath.Join(s.dir.path, raftDir),
		Seeds: s.dir.state.Seeds, Recoveries: s.dir.state.Recoveries, OnLevel: s.dir.enterLevel, Logger: log,
		MasterKeys: s.MasterKeys,
	}, opts)
	if err != nil {
		return nil, err
	}
	// If a crash comes first, the next start takes the count from the replica. It then waits a few
	// seconds for the former voters.
	return done, s.dir.change(func(st *state) bool {
		st.Recoveries, st.Replica, st.Servers = done.Recoveries, true, nil
		return true
	})
}

// Close unlocks the directory.
func (s *Survivor) Close() error { return s.dir.close() }

// clusterIdentity returns the identity of this server's cluster, or zero if it is unknown. The
// replica and the devices take precedence over the leader's map, because another cluster can take
// over the leader's address.
func (n *Node) clusterIdentity() cfs.UUID {
	var none cfs.UUID
	if raft := n.raft.raft.Load(); raft != nil && raft.Map().Identity != none {
		return raft.Map().Identity
	}
	for _, c := range slices.Concat(n.devices.admitted(), n.devices.pending()) {
		if bound := c.identity(); bound != none {
			return bound
		}
	}
	return n.raft.Map().Identity
}

// noteHello records the recovery count in a hello, if the peer belongs to the cluster with the
// identity own. Cluster names are not unique, and a wrong count would stop this server for good. If
// own is unknown, only a certificate shows that the peer belongs.
func (n *Node) noteHello(own cfs.UUID, peer *wire.Peer) error {
	belongs := peer.ClusterIdentity == own
	if own == (cfs.UUID{}) {
		belongs = n.cfg.TLS
	}
	if !belongs {
		return nil
	}
	return n.noteRecoveries(peer.Recoveries)
}

// noteRecoveries records the cluster's recovery count, and stops a replica from before the last
// recovery. It fails if that replica is a voter's: such a server must not serve any longer. The
// count is durable, so a later start is refused even if no recovered server can be reached.
func (n *Node) noteRecoveries(count uint32) error {
	if count <= n.recoveries.Load() {
		return nil
	}
	err := n.dir.changeOrUndo(func(s *state) bool {
		if count <= s.Recoveries {
			return false
		}
		s.Recoveries = count
		return true
	})
	if err != nil {
		return err
	}
	if raft := n.raft.raft.Load(); raft != nil {
		if err := raft.NoteRecoveries(count); errors.Is(err, raftmeta.ErrSuperseded) {
			return n.explainSuperseded(err)
		}
	}
	// The server announces the count only now, when no older replica can answer in its name.
	n.recoveries.Store(n.dir.recoveries())
	return nil
}

// recoveries returns the highest recovery count that the server has seen.
func (d *dataDir) recoveries() uint32 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.state.Recoveries
}

// checkServer decides whether this server may take answers from the peer of conn. A former voter
// that still leads its old majority would otherwise have live shards deleted.
func (n *Node) checkServer(conn *wire.Conn) error {
	peer := conn.Peer()
	if peer.Recoveries < n.recoveries.Load() {
		conn.Close() // The peer may have caught up since its hello.
		return cfs.Errorf("server "+peer.Addr, cfs.Unavailable, "it has missed the cluster's last recovery")
	}
	return n.noteHello(n.clusterIdentity(), peer)
}

// explainSuperseded adds the steps for rejoining to raftmeta.ErrSuperseded. It returns any other
// error unchanged.
func (n *Node) explainSuperseded(err error) error {
	if !errors.Is(err, raftmeta.ErrSuperseded) {
		return err
	}
	token := ""
	if n.cfg.TLS {
		token = ` and --token (from "cfs admin token create --role storage")`
	}
	return cfs.Errorf("", cfs.Conflict, `node %d is no longer a voter: %w. To rejoin, move %s aside `+
		`(keep it: it may hold the only copy of the last commits), `+
		`start the server with an empty data directory (except for device.cfs, if it has one), the same flags and devices%s, then run "cfs admin voter add %d"`,
		n.cfg.NodeID, raftmeta.ErrSuperseded, n.cfg.DataDir, token, n.cfg.NodeID)
}
