package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
)

// severityWarning is the Reason.Severity of a warning.
const severityWarning = "warning"

// follows marks the last reason as a consequence, if another reason explains it.
func (h *Health) follows(explained bool) { h.Reasons[len(h.Reasons)-1].Consequence = explained }

// putCausesFirst orders the reasons, and removes the advice of the consequences.
func (h *Health) putCausesFirst() {
	rank := func(r Reason) int {
		switch {
		case r.Severity == severityWarning:
			return 3
		case r.Consequence:
			return 2
		case r.Severity == string(Critical):
			return 0
		}
		return 1
	}
	slices.SortStableFunc(h.Reasons, func(a, b Reason) int { return cmp.Compare(rank(a), rank(b)) })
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
	if h.UnreadableGroups+h.DoubtfulGroups > 0 {
		return stepUnreadable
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
		if s.Node.Voter && s.Err != nil {
			down = append(down, fmt.Sprintf("node %d (%s)", s.Node.ID, s.Node.Addr))
		}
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
func (v *survey) explainsDevice(d *cfs.Device, report *DeviceReport) bool {
	if d.State == cfs.StateUp {
		return d.Full && isFull(v.State)
	}
	return v.nodeFailed(d.ID.Node()) || d.State != cfs.StateOut && report != nil && report.Failed
}

// losesDevices reports whether a device is down, or is leaving with data.
func losesDevices(s *conn.State) bool {
	return slices.ContainsFunc(s.Map.Devices, func(d cfs.Device) bool {
		return d.State == cfs.StateDown || d.Leaving() && s.HoldsData(d.ID)
	})
}
