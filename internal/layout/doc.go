// Package layout chooses how stripes are laid out on a cluster's devices, and computes how much
// they hold. It is pure.
//
// A failure domain is a node, or a device if only one node has devices. No domain holds more than
// M shards of a stripe. Within that rule each shard gets a device of its own, unless sharing
// devices allows a wider geometry that stores as much. docs/start/plan.md lists the results.
package layout
