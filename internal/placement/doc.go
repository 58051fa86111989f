// Package placement decides which devices hold which stripes. It is pure: each function takes the
// cluster map and the usage of its groups, and returns changes for the leader to propose.
//
// A placement group is a list of slots, one for each shard of its stripes. Clients choose among
// the writable groups at random. A slot moves as a whole: it is "filling" on its new device until
// that has copied or rebuilt every shard.
//
// The leader calls these functions in turn, and again after their inputs have changed:
//
//	PlanJobs         starts and ends rebuild, drain and rebalance jobs
//	PlanGroups       moves the slots of leaving devices, and chooses the writable groups
//	PlanRebalance    moves slots to emptier devices, and out of crowded failure domains
//	DroppableGroups  removes empty groups
//
// A small cluster without failure domains has one writable group for each position on a ring of
// its devices (ring.go). Any other cluster has many small groups on pseudo-random devices
// (scatter.go). docs/dev/services.md describes both.
//
// Groups are spread over as many labelled failure domains as their capacities allow (spread.go).
// The weakest groups get new devices first (urgency.go). The rebuild of a device that may still
// return leaves users a reserve of free space (reserve.go).
//
// # Invariants
//
// Builds with package invariants enabled check every plan of PlanGroups and PlanRebalance:
//
//  1. A plan changes each group at most once, and keeps its geometry and key. A group has one slot
//     for each shard.
//  2. No shard is forgotten: a slot stays on the device that has its shards, or fills from it.
//  3. A group that the plan creates or makes writable has no filling slot, and no device that is
//     down or leaving.
//  4. A move puts at most M slots of a group on one node, unless a node already had as many.
//  5. The planner's totals for each device equal the sums over its slots.
package placement
