package reconcile

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// EC2 gives notice two minutes before it reclaims a spot instance. That is too short to move a
// drive's data, but long enough to remove a voter, so that the other servers keep their quorum.

// GiveNotice makes the supervisor act as if the provider were about to reclaim an instance.
func (o Operator) GiveNotice(ctx context.Context, id string) error {
	return o.Provider.SetTags(ctx, map[string]string{noticeTag: id})
}

// readNotices records the provider's interruption notices, and an imitated one.
func (w *watcher) readNotices(ctx context.Context, imitated string) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	ids, err := w.Provider.Notices(ctx)
	w.setWarning("notices", describe("spot interruptions will come without notice", err))
	for _, n := range w.Topology.Nodes {
		if inst, ok := w.instance(n.Name); ok && (inst.ID == imitated || slices.Contains(ids, inst.ID)) {
			w.mu.Lock()
			w.noticed[n.Name] = inst.ID
			w.mu.Unlock()
		}
		warning := ""
		if w.hasNotice(n.Name) {
			warning = n.Name + " has an interruption notice"
		}
		w.setWarning("notice "+n.Name, warning)
	}
}

// hasNotice reports whether a node's instance is about to be reclaimed.
func (w *watcher) hasNotice(node string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	inst, ok := w.instances[node]
	return ok && inst.ID == w.noticed[node]
}

// evacuate removes the voters that are about to be reclaimed. It returns nil if no server has a
// notice, and otherwise the state. status may be nil.
func (s *site) evacuate(ctx context.Context, status *admin.Status) error {
	isVoter := func(node string) bool {
		id := s.w.Topology.Number(node)
		return status != nil && slices.ContainsFunc(status.Nodes, func(n admin.Node) bool { return n.ID == id && n.Voter })
	}
	var leaving, lost []string
	survivor, intact := false, 0
	for _, n := range s.w.Topology.Servers(s.name) {
		inst, _ := s.w.instance(n.Name)
		switch _, running := s.w.running(n.Name, topology.ServerService); {
		case s.w.hasNotice(n.Name):
			leaving = append(leaving, n.Name)
		case running:
			survivor = survivor || isVoter(n.Name)
			if inst.ID == s.w.tag(memberTag(n.Name)) {
				intact++
			}
		case inst.ID != s.w.tag(memberTag(n.Name)):
			lost = append(lost, n.Name)
		}
	}
	names, alarm := strings.Join(leaving, " and "), ""
	if len(leaving) > 0 && intact < max(len(s.w.Topology.Servers(s.name))-1, 1) {
		alarm = fmt.Sprintf("%s is about to lose %s, and may lose data: stop writing, and use the other site or a backup", s.name, names)
	}
	s.w.setAlarm(s.name+" notices", alarm)
	if len(leaving) == 0 {
		return nil
	}
	// A lost voter goes first, because the quorum of the remaining ones would depend on it.
	for _, node := range slices.Concat(lost, leaving) {
		if !survivor || !hasLeader(status) || !isVoter(node) {
			continue
		}
		s.w.Log.Warn("removing a voter before an interruption", "node", node)
		if err := s.w.admin(ctx, s.name, nil, nil, "voter", "remove", fmt.Sprint(s.w.Topology.Number(node)), "--wait"); err != nil {
			return fmt.Errorf("remove the voter %s: %w", node, err)
		}
	}
	return fmt.Errorf("waiting for the interruption of %s", names)
}
