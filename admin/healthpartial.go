package admin

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// checkReplicas reports the voters that are up, but that the cluster cannot count on.
func (h *Health) checkReplicas(v *survey) {
	if v.Reply.MetadataFull {
		h.report(healthcheck.MetadataFull, "writes blocked: the metadata disks are full")
	}
	for _, server := range v.servers {
		switch id, r := server.Node.ID, server.Reply; {
		case server.Node.State != cfs.StateUp || server.Err != nil: // checkNodes reports it.
		case r.GetReplicaDamage() != "":
			h.report(healthcheck.ReplicaDamaged, "the metadata replica of node %d is damaged: %s", id, printable.Error(errors.New(r.ReplicaDamage)))
		case r.GetMetadataDiskFull():
			h.report(healthcheck.MetadataDiskFull, "the metadata disk of node %d is full", id)
			h.follows(v.Reply.MetadataFull)
		case slices.Contains(v.Reply.StalledVoters, uint32(id)):
			h.report(healthcheck.VoterStalled, "voter %d is not storing the Raft log, and counts as lost", id)
		case r.GetMetadataDiskLow():
			h.report(healthcheck.MetadataDiskLow, "the metadata disk of node %d is nearly full", id)
		}
	}
}

// checkLinks reports the servers and clients that cannot reach a server that is up, and the clients
// that hold up others. One client's trouble does not change the state of the cluster.
func (h *Health) checkLinks(v *survey) {
	up := func(ids []uint32) (nodes []string) {
		for _, id := range ids {
			if n, _ := v.Node(cfs.NodeID(id)); n.State == cfs.StateUp && !v.assumedUp[n.ID] {
				nodes = append(nodes, fmt.Sprint("node ", id))
			}
		}
		return nodes
	}
	for _, server := range v.servers {
		if nodes := up(server.Reply.GetUnreachable()); len(nodes) > 0 {
			h.report(healthcheck.LinkDown, "node %d cannot reach %s", server.Node.ID, strings.Join(nodes, ", "))
		}
	}
	for _, f := range v.Reply.SessionFaults {
		client := fmt.Sprintf("client %s (session %d)", printable.Quote(string(f.Name)), f.Session)
		if nodes := up(f.Unreachable); len(nodes) > 0 {
			h.report(healthcheck.ClientLinkDown, "%s cannot reach %s", client, strings.Join(nodes, ", "))
		}
		if f.OverdueIno != 0 {
			h.report(healthcheck.ClientSlow, "%s is holding up a recall of inode %d", client, f.OverdueIno).NextStep = stepSlowClient(f.Session)
		}
		if f.StoppedJobs > 0 {
			h.report(healthcheck.ClientJobsStopped, "%s has stopped %s after a loss", client, units.Count(uint64(f.StoppedJobs), "job"))
		}
	}
}

// checkLosses warns of the clients that have recently lost changes.
func (h *Health) checkLosses(v *survey) {
	for _, l := range v.Reply.Losses {
		text, summary := loss.Describe(string(l.Client), l)
		h.report(healthcheck.ClientLostChanges, "%s", text).Summary = summary
	}
}

// checkMappedFiles warns of the files that several clients write through mappings without locks.
func (h *Health) checkMappedFiles(v *survey) {
	for _, f := range v.Reply.MappedFiles {
		text, summary := loss.DescribeMapped(f)
		h.report(healthcheck.UnsafeSharedMapping, "%s", text).Summary = summary
	}
}

// checkFaultInjection warns of servers whose I/O and clock a test can disturb.
func (h *Health) checkFaultInjection(v *survey) {
	for _, server := range v.servers {
		if server.Reply.GetFaultInjection() {
			h.report(healthcheck.FaultInjection, "fault injection is enabled on node %d", server.Node.ID)
		}
	}
}
