// Package clusterfault adapts the process clusters of package cluster to package nemesis.
//
//	nodes := clusterfault.Random(c)
//	faults := []nemesis.Fault{nodes.Kill(), nodes.Partition()}
//	events, err := nemesis.Schedule{Seed: seed, Faults: faults, Duration: time.Minute}.Run(ctx)
//
// The faults must not overlap: a restart waits for the whole cluster, and the end of a partition
// restores all links.
package clusterfault
