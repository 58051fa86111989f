package topology

import (
	"context"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Request is an administrator's change of the topology.
type Request struct {
	verb   wire.Verb
	device cfs.DeviceID
	node   cfs.NodeID
	other  cfs.NodeID // the replacement of node
	rate   uint64     // bytes per second
	force  bool
	text   string
	ttlMS  uint64

	warning string // to add to the result
}

// ParseRequest validates a message. It returns cfs.Unsupported for a verb that Execute lacks.
func ParseRequest(m *wirepb.Admin) (*Request, error) {
	if m.Node > math.MaxUint16 || m.Other > math.MaxUint16 {
		return nil, cfs.Errorf("admin", cfs.BadRequest, "node ID %d or %d is out of range", m.Node, m.Other)
	}
	v := wire.Verb(m.Verb)
	req := &Request{verb: v, device: cfs.DeviceID(m.Device), node: cfs.NodeID(m.Node), other: cfs.NodeID(m.Other),
		rate: m.RateBytes, force: m.Force, text: m.Text, ttlMS: m.TtlMs}
	ofDevice := v >= wire.VerbDeviceRemove && v <= wire.VerbJobRate || v == wire.VerbJobRebalance
	ofCluster := v == wire.VerbUpgradeFinish || v == wire.VerbRedundancySet || v == wire.VerbReclaimRelease || v == wire.VerbSharedWritesSet
	stops := v == wire.VerbRevoke || v == wire.VerbNodeOKToStop || v == wire.VerbNodeMaintenance
	if !stops && !ofDevice && !ofCluster && !req.ChangesMembership() {
		return nil, cfs.Errorf("", cfs.Unsupported, "the leader does not support admin verb %d", m.Verb)
	}
	return req, nil
}

// ChangesMembership reports whether the request applies to a voter or to a whole node.
func (req *Request) ChangesMembership() bool {
	return req.verb >= wire.VerbNodeDrain && req.verb <= wire.VerbVoterReplace
}

// NeedsSync reports whether the request is complete only when every client has the new map and has
// committed its dirty data. The caller must wait for that outside the control loop.
func (req *Request) NeedsSync() bool { return req.verb == wire.VerbSharedWritesSet }

// Execute executes a request, and describes the result for the administrator.
func (s *Service) Execute(ctx context.Context, req *Request) (string, error) {
	text, err := s.execute(ctx, req)
	if req.warning != "" {
		text += "; warning: " + req.warning
	}
	return text, err
}

func (s *Service) execute(ctx context.Context, req *Request) (string, error) {
	m, r := s.log.Map(), s.log.Roster()
	switch req.verb {
	case wire.VerbVoterAdd:
		return s.addVoter(ctx, m, r, req.node, 0)
	case wire.VerbVoterReplace:
		if v := r.Find(req.node); v == nil || v.Learner {
			return "", cfs.Errorf("", cfs.NotFound, "node %d is not a voter", req.node)
		}
		return s.addVoter(ctx, m, r, req.other, req.node)
	case wire.VerbVoterRemove:
		return s.removeVoter(ctx, req, r)
	case wire.VerbNodeDrain:
		return s.drainNode(ctx, req, m)
	case wire.VerbNodeRemove:
		return s.removeNode(ctx, req, m, r)
	case wire.VerbNodeOKToStop:
		return s.okToStop(ctx, req)
	case wire.VerbNodeMaintenance:
		return s.setMaintenance(ctx, req)
	case wire.VerbRevoke:
		return s.revoke(ctx, req)
	case wire.VerbUpgradeFinish:
		return s.finishUpgrade(ctx)
	case wire.VerbRedundancySet:
		return s.setRedundancy(ctx, req.text)
	case wire.VerbSharedWritesSet:
		return s.setSharedWrites(ctx, req.text)
	case wire.VerbReclaimRelease:
		return s.releaseReclaim(ctx)
	}
	return s.changeDevice(ctx, req)
}
