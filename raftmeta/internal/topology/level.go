package topology

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/upgrade"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// surveyTimeout bounds the wait for the servers' versions. The leader's control loop is blocked
// meanwhile.
const surveyTimeout = time.Second

// survey asks every member and every node in the map for its version. The result is ordered by ID.
func (s *Service) survey(ctx context.Context) []upgrade.Server {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	addrs := maps.Clone(s.log.Roster().Addrs)
	for _, node := range s.log.Map().Nodes {
		addrs[node.ID] = cmp.Or(node.Addr, addrs[node.ID])
	}
	delete(addrs, s.cfg.NodeID)
	servers := make([]upgrade.Server, len(addrs)+1)
	servers[0] = upgrade.Server{ID: s.cfg.NodeID, Version: version.String(), Levels: cfs.SupportedLevels()}
	var wg sync.WaitGroup
	for i, id := range slices.Collect(maps.Keys(addrs)) {
		wg.Go(func() { servers[i+1] = s.queryVersion(ctx, id, addrs[id]) })
	}
	wg.Wait()
	slices.SortFunc(servers, func(a, hb upgrade.Server) int { return cmp.Compare(a.ID, hb.ID) })
	return servers
}

// queryVersion returns the version from a server's hello. The ping proves that the connection still
// leads to the process that sent the hello.
func (s *Service) queryVersion(ctx context.Context, id cfs.NodeID, addr string) upgrade.Server {
	conn, err := s.cfg.Pool.Conn(ctx, addr)
	if err == nil {
		_, err = conn.Call(ctx, wire.OpPing, &wirepb.Empty{}, nil, nil, nil)
	}
	if err == nil && conn.Peer().NodeID != id {
		err = cfs.Errorf("ping "+addr, cfs.Conflict, "the address belongs to node %d", conn.Peer().NodeID)
	}
	if err != nil {
		return upgrade.Server{ID: id, Err: err}
	}
	return upgrade.Server{ID: id, Version: conn.Peer().Version, Levels: conn.Peer().Levels}
}

// initialLevel returns the operations that move a new cluster to the highest level of its running
// seeds, and give it an identity and automatic redundancy if that level has them. The level goes
// through the log, not into the bootstrap state, because seeds bootstrap independently and may run
// different versions.
func (s *Service) initialLevel(ctx context.Context) []cfs.Op {
	level := cfs.MaxLevel
	for _, server := range s.survey(ctx) {
		if server.Err == nil {
			level = min(level, server.Levels.Max)
		}
	}
	if level <= s.log.Map().Level {
		return nil
	}
	ops := []cfs.Op{{Kind: cfs.OpSetLevel, Level: level}}
	if level >= cfs.LevelLayouts {
		var identity cfs.UUID
		rand.Read(identity[:]) // never fails
		settings := cfs.Settings{Redundancy: cfs.RedundancyNone, AutoRedundancy: true, BufferSharedWrites: level >= cfs.LevelRanges}
		ops = append(ops, cfs.Op{Kind: cfs.OpSetSettings, Settings: settings, Value: identity[:]})
	}
	return append(ops, s.cfg.FirstDataKey(level)...)
}

// finishUpgrade raises the feature level if every server supports the new one.
func (s *Service) finishUpgrade(ctx context.Context) (string, error) {
	current := s.log.Map().Level
	target, blockers := upgrade.Plan(current, s.survey(ctx))
	switch {
	case len(blockers) > 0:
		return "", cfs.Errorf("", cfs.Busy, "cannot raise the feature level from %d to %d: %s", current, target, strings.Join(blockers, "; "))
	case target == current:
		return fmt.Sprintf("the cluster is already at feature level %d", current), nil
	}
	if err := control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpSetLevel, Level: target}); err != nil {
		return "", err
	}
	text := fmt.Sprintf("raised the feature level from %d to %d", current, target)
	if current < cfs.LevelRanges && target >= cfs.LevelRanges {
		text += `; each write to a shared file is still committed at once: see "cfs admin shared-writes set --help"`
	}
	return text, nil
}
