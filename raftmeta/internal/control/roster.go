package control

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// Roster is the Raft membership, and the members' addresses.
type Roster struct {
	Members []fsm.Member // sorted by ID
	Addrs   map[cfs.NodeID]string
}

// Find returns a member, or nil.
func (r *Roster) Find(id cfs.NodeID) *fsm.Member {
	for i := range r.Members {
		if r.Members[i].ID == id {
			return &r.Members[i]
		}
	}
	return nil
}

// Voters returns the number of members that are not learners.
func (r *Roster) Voters() int {
	n := 0
	for i := range r.Members {
		if !r.Members[i].Learner {
			n++
		}
	}
	return n
}

// Knows reports whether a node is a member or is in the map. Its certificate is valid only then.
func (r *Roster) Knows(m *cfs.Map, id cfs.NodeID) bool {
	_, peer := r.Addrs[id]
	return peer || r.Find(id) != nil || FindNode(m, id) != nil
}

// FindNode returns a node of the map, or nil.
func FindNode(m *cfs.Map, id cfs.NodeID) *cfs.Node {
	for i := range m.Nodes {
		if m.Nodes[i].ID == id {
			return &m.Nodes[i]
		}
	}
	return nil
}

// InMaintenance reports whether an administrator has announced work on a node.
func InMaintenance(m *cfs.Map, id cfs.NodeID) bool {
	n := FindNode(m, id)
	return n != nil && n.MaintenanceUntilNS != 0
}

// UnknownNode returns the error for a request from a node that is not in the cluster.
func UnknownNode(op string, id cfs.NodeID) error {
	return cfs.Errorf(op, cfs.Denied, "node %d is not in this cluster, or was removed: join it with a token from \"cfs admin token create --role storage\"", id)
}
