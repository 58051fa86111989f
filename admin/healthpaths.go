package admin

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire"
)

// checkPaths warns of the addresses that have failed while their servers are reachable at others.
// Those that the most servers miss come first, because that is where the fault is.
func (h *Health) checkPaths(v *survey) {
	reporters := map[wire.FailedPath][]cfs.NodeID{}
	for _, server := range v.servers {
		for _, network := range server.Reply.GetMissingNetworks() {
			h.report(healthcheck.PathDown, "node %d has no address in the network %s", server.Node.ID, printable.Quote(network))
		}
		for _, p := range server.Reply.GetFailedPaths() {
			if path := (wire.FailedPath{Node: cfs.NodeID(p.Node), Addr: p.Addr}); !v.nodeFailed(path.Node) {
				reporters[path] = append(reporters[path], server.Node.ID)
			}
		}
	}
	for _, path := range slices.SortedFunc(maps.Keys(reporters), func(a, b wire.FailedPath) int {
		return cmp.Or(len(reporters[b])-len(reporters[a]), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Addr, b.Addr))
	}) {
		h.report(healthcheck.PathDown, "%s cannot reach node %d at %s", describeNodes(reporters[path]), path.Node, printable.Quote(path.Addr))
	}
	for _, f := range v.Reply.SessionFaults {
		var addrs []string
		for _, p := range f.FailedPaths {
			// The fault is the server's if others have seen it too.
			if path := (wire.FailedPath{Node: cfs.NodeID(p.Node), Addr: p.Addr}); reporters[path] == nil && !v.nodeFailed(path.Node) {
				addrs = append(addrs, printable.Quote(p.Addr))
			}
		}
		if len(addrs) > 0 {
			h.report(healthcheck.PathDown, "client %s (session %d) cannot reach the servers at %s", printable.Quote(string(f.Name)), f.Session, strings.Join(addrs, ", "))
		}
	}
}
