package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/resolver"
)

// severityWarning is the Reason.Severity of a warning.
const severityWarning = string(healthcheck.Warning)

// follows marks the last reason as a consequence, if another reason explains it.
func (h *Health) follows(explained bool) { h.Reasons[len(h.Reasons)-1].Consequence = explained }

// maxReasonsOfAKind limits the reasons of a check that covers each server, device or client.
const maxReasonsOfAKind = 5

// limit runs a check, and replaces all but its most serious reasons with a count. Problems and
// Warnings stay complete. The check must not name paths, which are redacted by means of Reasons.
func (h *Health) limit(topic string, check func()) {
	from := len(h.Reasons)
	check()
	added := h.Reasons[from:]
	if len(added) <= maxReasonsOfAKind+1 {
		return
	}
	slices.SortStableFunc(added, causesFirst)
	rest := added[maxReasonsOfAKind]
	rest.Text = fmt.Sprintf("%d more reports about %s are not shown", len(added)-maxReasonsOfAKind, topic)
	rest.NextStep, rest.Summary = stepAllReasons, ""
	h.Reasons = append(h.Reasons[:from+maxReasonsOfAKind], rest)
}

func causesFirst(a, b Reason) int {
	rank := func(r Reason) int {
		switch {
		case r.Muted:
			return 4
		case r.Severity == severityWarning:
			return 3
		case r.Consequence:
			return 2
		case r.Severity == string(Critical):
			return 0
		}
		return 1
	}
	return cmp.Compare(rank(a), rank(b))
}

// putCausesFirst orders the reasons, and removes the advice of the consequences.
func (h *Health) putCausesFirst() {
	slices.SortStableFunc(h.Reasons, causesFirst)
	for i := range h.Reasons {
		r := &h.Reasons[i]
		if r.Consequence = r.Consequence && i > 0; r.Consequence {
			r.NextStep = ""
		}
	}
}

// unlessNeeded returns step, which may advise to give up hardware, unless some data depends on
// hardware that is down. checkGroups must have run.
func (h *Health) unlessNeeded(step string) string {
	switch {
	case h.UnreadableGroups+h.DoubtfulGroups > h.LostGroups:
		return action(healthcheck.DataUnreadable)
	case h.LostGroups > 0:
		return action(healthcheck.DataLost)
	}
	return step
}

func (v *survey) lacksQuorum() bool {
	up, voters := v.reachableVoters()
	return !v.FromLeader && voters > 0 && up <= voters/2
}

// stepQuorum names the voters to start.
func (v *survey) stepQuorum() string {
	var down []string
	for _, s := range v.servers {
		if s.Node.Voter && resolver.Failed(s.Err) {
			return fmt.Sprintf("This machine cannot resolve %s, so the voters may be running. Check its name servers and /etc/hosts.", s.Node.Addr)
		}
		if s.Node.Voter && s.Err != nil {
			down = append(down, fmt.Sprintf("node %d (%s)", s.Node.ID, s.Node.Addr))
		}
	}
	if v.Map.Version == 0 && len(v.Reply.AwaitedSeeds) > 0 {
		return fmt.Sprintf("The new cluster awaits its seed nodes. Start %s, or check their logs.", strings.Join(down, " and "))
	}
	return fmt.Sprintf(`Start or reconnect %s. If most voters are lost permanently, see "cfs server recover --help".`, strings.Join(down, " and "))
}

// nodeFailed reports whether checkNodes reports a server.
func (v *survey) nodeFailed(id cfs.NodeID) bool {
	return slices.ContainsFunc(v.servers, func(s conn.Inspection) bool {
		return s.Node.ID == id && (s.Err != nil || s.Node.State != cfs.StateUp)
	})
}

// explainsDevice reports whether another reason accounts for the state of a device.
func (v *survey) explainsDevice(d *cfs.Device, report *DeviceReport, clusterFull bool) bool {
	if d.State == cfs.StateUp {
		return d.Full && clusterFull
	}
	return v.nodeFailed(d.ID.Node()) || d.State != cfs.StateOut && report != nil && report.Failed
}

// losesDevices reports whether a device is down, or is leaving with data.
func losesDevices(s *conn.State) bool {
	return slices.ContainsFunc(s.Map.Devices, func(d cfs.Device) bool {
		return d.State == cfs.StateDown || d.Leaving() && s.HoldsData(d.ID)
	})
}
