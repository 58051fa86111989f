package topology

import (
	"context"
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// maxMaintenance bounds how long a rebuild is held off.
const maxMaintenance = 7 * 24 * time.Hour

// okToStop executes wire.VerbNodeOKToStop.
func (s *Service) okToStop(ctx context.Context, req *Request) (string, error) {
	if control.FindNode(s.log.Map(), req.node) == nil {
		return "", cfs.Errorf("", cfs.NotFound, "the cluster has no node %d", req.node)
	}
	return fmt.Sprintf("node %d is safe to stop", req.node),
		s.checkRemaining(ctx, req, loss{action: fmt.Sprintf("stopping node %d", req.node), stops: req.node})
}

// setMaintenance executes wire.VerbNodeMaintenance.
func (s *Service) setMaintenance(ctx context.Context, req *Request) (string, error) {
	known := control.FindNode(s.log.Map(), req.node)
	switch {
	case known == nil:
		return "", cfs.Errorf("", cfs.NotFound, "the cluster has no node %d", req.node)
	case req.ttlMS > uint64(maxMaintenance.Milliseconds()):
		return "", cfs.Errorf("", cfs.Invalid, "maintenance must not exceed %d days: drain the node instead", maxMaintenance/(24*time.Hour))
	case req.ttlMS == 0:
		return fmt.Sprintf("node %d is not in maintenance any more", req.node), s.recordMaintenance(ctx, *known, 0)
	}
	if _, err := s.okToStop(ctx, req); err != nil {
		return "", err
	}
	until := s.cfg.Now().Add(time.Duration(req.ttlMS) * time.Millisecond)
	if err := s.recordMaintenance(ctx, *known, until.UnixNano()); err != nil {
		return "", err
	}
	if req.node == s.cfg.NodeID {
		s.raft.Yield()
	}
	return fmt.Sprintf("node %d is in maintenance until %s; no rebuild of its data starts before then", req.node, until.UTC().Format(time.RFC3339)), nil
}

func (s *Service) recordMaintenance(ctx context.Context, n cfs.Node, untilNS int64) error {
	n.MaintenanceUntilNS = untilNS
	return control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpSetNode, Node: n})
}

// Maintain is the task that ends expired maintenance, and gives up the leadership if this node was
// elected during its own.
func (s *Service) Maintain(ctx context.Context) error {
	for _, n := range s.log.Map().Nodes {
		if n.MaintenanceUntilNS != 0 && n.MaintenanceUntilNS <= s.cfg.Now().UnixNano() {
			s.cfg.Logger.Info("maintenance has expired", "id", n.ID)
			return s.recordMaintenance(ctx, n, 0)
		}
	}
	if control.InMaintenance(s.log.Map(), s.cfg.NodeID) {
		s.raft.Yield()
	}
	return nil
}
