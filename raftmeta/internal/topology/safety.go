package topology

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
)

// loss is what a request takes away from the cluster.
type loss struct {
	action string     // such as "stopping node 2"
	stops  cfs.NodeID // a node that stops serving, or 0
	leaves cfs.NodeID // a node that stops being a voter, or 0
	ops    []cfs.Op   // the changes to devices
}

// unsafeError says why the cluster cannot afford a loss.
type unsafeError string

func (e unsafeError) Error() string { return string(e) }

// EventText returns the text for the event history. It repeats no text from the request.
func (e unsafeError) EventText() string { return string(e) }

// checkRemaining refuses a loss after which the cluster would lack a quorum, or could not read or
// write data. Nodes in maintenance count as stopped. If the request is forced, it adds a warning to
// the request's result instead.
func (s *Service) checkRemaining(ctx context.Context, req *Request, l loss) error {
	usage, err := s.usage()
	if err != nil {
		return err
	}
	absent := s.absentNodes(ctx, l.stops)
	before := placement.WithStopped(s.log.Map(), func(id cfs.DeviceID) bool { return absent[id.Node()] != "" })
	after := placement.WithStopped(before, func(id cfs.DeviceID) bool { return id.Node() == l.stops })
	for _, op := range l.ops {
		if i := slices.IndexFunc(after.Devices, func(d cfs.Device) bool { return d.ID == op.Device.ID }); i >= 0 {
			after.Devices[i].Draining = op.Device.Draining
		}
	}

	risk, err := s.quorumRisk(ctx, l, absent)
	switch lost := placement.UnreadableBytes(after, usage) - placement.UnreadableBytes(before, usage); {
	case err != nil:
		return err
	case risk != "":
	case lost > 0:
		risk = fmt.Sprintf("make %s of data unreadable", units.Format(lost))
	case layout.Blocked(after) != "" && layout.Blocked(before) == "":
		risk = "block writes: " + layout.Blocked(after)
	default:
		return nil
	}
	for _, id := range slices.Sorted(maps.Keys(absent)) {
		risk += fmt.Sprintf("; node %d is %s", id, absent[id])
	}
	switch {
	case req.verb == wire.VerbNodeOKToStop:
		return cfs.Errorf("", cfs.Invalid, "%s would %s", l.action, risk)
	case !req.force:
		return cfs.Errorf("", cfs.Invalid, "%w; --force overrides this check", unsafeError(l.action+" would "+risk))
	}
	req.warning = fmt.Sprintf("%s will %s", l.action, risk)
	return nil
}

// absentNodes returns the nodes that the cluster cannot count on, with the reasons. It pings them,
// because the map shows a failure only after seconds. The maintenance of subject does not count.
func (s *Service) absentNodes(ctx context.Context, subject cfs.NodeID) map[cfs.NodeID]string {
	absent, m := map[cfs.NodeID]string{}, s.log.Map()
	for _, server := range s.survey(ctx) {
		switch hb := s.lastHeartbeat(server.ID); {
		case hb != nil && slices.Contains(m.Revoked, hb.key):
			absent[server.ID] = "revoked"
		case server.Err != nil:
			absent[server.ID] = "unreachable"
		case server.ID != subject && control.InMaintenance(m, server.ID):
			absent[server.ID] = "in maintenance"
		}
	}
	return absent
}

// quorumRisk returns how a loss would cost the quorum, or "" if it would not.
func (s *Service) quorumRisk(ctx context.Context, l loss, absent map[cfs.NodeID]string) (string, error) {
	if v := s.log.Roster().Find(cmp.Or(l.stops, l.leaves)); v == nil || v.Learner || absent[l.stops] != "" {
		return "", nil
	}
	progress, commit, err := s.raft.Progress(ctx)
	if err != nil {
		return "", err
	}
	// Raft clears Active periodically, so a single sample can miss a reachable voter.
	ctxtime.Sleep(ctx, 3*s.cfg.RaftHeartbeat)
	again, _, err := s.raft.Progress(ctx)
	return quorumShortfall(s.log.Roster(), l.leaves, func(id cfs.NodeID) bool {
		p := again[id]
		p.Active = p.Active || progress[id].Active
		return (id == s.cfg.NodeID || p.current(commit)) && id != l.stops && absent[id] == ""
	}), err
}

// quorumShortfall returns how the voters other than leaves lack a quorum, or "" if they have one.
func quorumShortfall(r *control.Roster, leaves cfs.NodeID, available func(cfs.NodeID) bool) string {
	ready, all := 0, 0
	for _, m := range r.Members {
		if m.Learner || m.ID == leaves {
			continue
		}
		if all++; available(m.ID) {
			ready++
		}
	}
	if ready > all/2 {
		return ""
	}
	return fmt.Sprintf("leave %d of %d voters available and up to date, which is not a quorum", ready, all)
}
