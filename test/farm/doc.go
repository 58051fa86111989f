// Package farm checks that the leader's work for an operation does not grow with the cluster.
//
// Servers and clients are the real ones, on the simulator's clock, network and disks. Only the
// drives are modelled: each is a small device that reports 30 TB. The real planner places modelled
// data on them, of which the metadata has each group's usage but no stripes. A rebuild therefore
// plans and commits like a real one, and copies only the files that the test has written.
//
// "make farm" runs TestFarm at full size. The other tests count on small clusters.
package farm
