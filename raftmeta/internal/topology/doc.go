// Package topology is the leader's service that maintains the cluster map and the Raft membership:
// nodes, devices, placement groups, jobs, voters, the minimum redundancy and the feature level.
//
// Servers report their devices in heartbeats, which only the current leader knows. A node is alive
// until it has been silent for half of Config.NodeTimeout. It is then suspect, and down after the
// full timeout. A device that stays down for Config.OutAfter is marked out, and a job rebuilds its
// shards. Package placement plans the jobs and groups; this package proposes the plans.
//
// The leader creates one Service for each term:
//
//	s := topology.New(log, raft, cfg)
//	go loop.Run(s.UpdateNodes, s.RaiseRedundancy, s.Maintain, s.MarkOut, s.Place, s.PromoteLearners)
//	err := s.Heartbeat(message, peer)
//
// # Concurrency
//
// Those tasks, Execute and DiscountStall must run in the control loop, so that the nodes,
// devices and jobs that they have read are current when they propose a change. The other methods
// are safe for concurrent use. Service.mu is a leaf. It is never held during a proposal, or for a
// loop over the map's devices or groups, so a heartbeat does not wait for planning.
package topology
