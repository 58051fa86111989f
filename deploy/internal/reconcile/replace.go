package reconcile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// A lost storage node keeps its name and number. Its replacement follows the procedures for a lost
// data directory and a lost device in docs/operate/recover.md:
//
//  1. The site's loop records the node in the replacing tag, and the instance loop creates it.
//  2. The host's loop removes the old voter, and starts the server with a token.
//  3. The site's loop adds the voter, removes the old device, and waits for the rebuild.
//  4. It records the new instance in the member tag, and clears the replacing tag.

// replace takes the next step for a site's lost nodes. It returns nil if there are none, and
// otherwise the state of the replacement. status may be nil.
func (s *site) replace(ctx context.Context, status *admin.Status) error {
	var lost, survivors []string
	for _, n := range s.w.Topology.Servers(s.name) {
		if inst, _ := s.w.instance(n.Name); inst.ID == s.w.tag(memberTag(n.Name)) {
			survivors = append(survivors, n.Name)
		} else {
			lost = append(lost, n.Name)
		}
	}
	names, node := strings.Join(lost, " and "), s.w.tag(replacingTag(s.name))
	leader := status != nil && hasLeader(status)
	var noQuorum, queued string
	switch {
	case len(lost) > 0 && !leader:
		noQuorum = s.quorumAlarm(names, survivors, status)
	case len(lost) > 1 && node != "":
		queued = fmt.Sprintf("%s has lost %s; only %s is replaced until its data is rebuilt", s.name, names, node)
	}
	s.w.setAlarm(s.name+" quorum", noQuorum)
	s.w.setAlarm(s.name+" losses", queued)

	switch {
	case len(lost) == 0:
		return nil
	case !leader:
		return fmt.Errorf("lost %s, and has no leader", names)
	case node == "":
		node = lost[0]
		s.w.Log.Warn("replacing a lost node", "node", node)
		if err := s.w.setTags(ctx, map[string]string{replacingTag(s.name): node}); err != nil {
			return err
		}
	}
	return fmt.Errorf("replacing %s: %w", node, s.integrate(ctx, node, status))
}

// quorumAlarm returns the alarm of a site without a leader, or "" if enough voters are left to
// elect one. status may be nil.
func (s *site) quorumAlarm(lost string, survivors []string, status *admin.Status) string {
	voters := len(survivors)
	if node := s.w.tag(replacingTag(s.name)); status != nil {
		_, running := s.w.running(node, topology.ServerService)
		id := s.w.Topology.Number(node)
		if running && slices.ContainsFunc(status.Nodes, func(n admin.Node) bool { return n.ID == id && n.Voter }) {
			voters++
		}
	}
	switch {
	case voters > len(s.w.Topology.Servers(s.name))/2:
		return ""
	case len(survivors) == 0:
		return s.name + ` has lost all its servers and their data; "cfs-dev down" and "cfs-dev up" create an empty cluster`
	}
	return fmt.Sprintf("%[1]s has lost %[2]s and has no quorum. Recovery can lose the latest commits. To accept that, run: "+
		"%[3]s stop %[4]s/server && %[3]s exec %[4]s -- cfs server recover --data-dir %[5]s --yes && %[3]s start %[4]s/server",
		s.name, lost, s.w.Command, survivors[0], topology.DataDir)
}

// integrate takes the next of steps 3 and 4, and returns what remains to be done.
func (s *site) integrate(ctx context.Context, node string, status *admin.Status) error {
	inst, _ := s.w.instance(node)
	id := s.w.Topology.Number(node)
	at := slices.IndexFunc(status.Nodes, func(n admin.Node) bool { return n.ID == id })
	if _, ready := s.w.running(node, topology.ServerService); !ready || at < 0 || !hasWorkingDevice(status, id) {
		return errors.New("waiting for the new server")
	}
	if n := status.Nodes[at]; !n.Voter && !n.Learner {
		s.w.Log.Info("adding a voter", "node", node)
		if err := s.w.admin(ctx, s.name, nil, nil, "voter", "add", fmt.Sprint(id)); err != nil {
			return err
		}
	}
	rebuilding := false
	for _, d := range status.Devices {
		if d.Node != id || d.State == cfs.StateUp.String() || d.Report != nil {
			continue
		}
		if !d.Draining {
			s.w.Log.Info("removing a lost device", "node", node, "device", d.ID)
			if err := s.w.admin(ctx, s.name, nil, nil, "device", "remove", d.ID); err != nil {
				return err
			}
		}
		rebuilding = rebuilding || !d.Draining || holdsData(status, d.ID)
	}
	switch {
	case rebuilding:
		return errors.New("rebuilding its data")
	case !status.Nodes[at].Voter:
		return errors.New("waiting for the new voter to catch up")
	}
	if err := s.w.setTags(ctx, map[string]string{memberTag(node): inst.ID, replacingTag(s.name): ""}); err != nil {
		return err
	}
	s.w.Log.Info("replaced a node", "node", node, "instance", inst.ID)
	return errors.New("finished")
}

// hasWorkingDevice reports whether a node responded, and serves a device that is up.
func hasWorkingDevice(s *admin.Status, id cfs.NodeID) bool {
	return slices.ContainsFunc(s.Devices, func(d admin.Device) bool {
		return d.Node == id && d.State == cfs.StateUp.String() && d.Report != nil
	})
}

// holdsData reports whether stripes still count on a device.
func holdsData(s *admin.Status, device string) bool {
	uses := func(slot admin.Slot) bool { return slot.Device == device || slot.Filling && slot.Source == device }
	return slices.ContainsFunc(s.Groups, func(g admin.Group) bool { return g.Stripes > 0 && slices.ContainsFunc(g.Slots, uses) })
}

// admitReplacement is step 2. The host has no certificate, so any voter with its number is an
// earlier replica.
func (h *host) admitReplacement(ctx context.Context) error {
	site, id := h.node.Site, h.w.Topology.Number(h.node.Name)
	status, err := h.w.survey(ctx, site)
	if err != nil {
		return err
	}
	if !hasLeader(status) {
		return fmt.Errorf("%s has no leader", site)
	}
	if slices.ContainsFunc(status.Nodes, func(n admin.Node) bool { return n.ID == id && (n.Voter || n.Learner) }) {
		h.w.Log.Info("removing a lost voter", "node", h.node.Name)
		if err := h.w.admin(ctx, site, nil, nil, "voter", "remove", fmt.Sprint(id), "--wait"); err != nil {
			return err
		}
	}
	token, err := h.w.createToken(ctx, site, "storage")
	if err != nil {
		return err
	}
	return provider.WriteFile(ctx, h, topology.TokenFile, []byte(token))
}
