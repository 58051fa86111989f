// Package config is the part of the state machine that describes the cluster: Raft members, nodes,
// devices, placement groups, jobs, settings, credentials and data keys. It does not depend on the
// namespace.
//
//	ed := config.Editor{Reader: config.Reader{View: v}, Writer: w}
//	kind := ed.Apply(&cfs.Op{Kind: cfs.OpSetNode, Node: node})
//	m := ed.Map()
//
// Its state is in the transaction's rows. Each change that shows in the cluster map gives the map a
// new version, except for the progress of jobs and of the delete feed.
//
// Package placement plans changes to the groups, and Apply validates each plan: it must be based on
// the current map, and a slot may only start a backfill from the device that has its shards, cancel
// that backfill, or complete it.
package config
