// Package clustertime derives one wall-clock time from the clocks of a cluster's voters.
//
// Every Raft frame carries its sender's clock. The leader passes those to a Clock, stamps commands
// with Clock.Now, and reports a Reading in its status:
//
//	clock.Hear(sender, frame.ClockNs)
//	if r := clock.Read(); r.Distrust() == nil {
//		deleteOlderThan(r.Time.Add(-age))
//	}
//
// A clock is confirmed if most voters' clocks, including itself, are within Tolerance of it. The
// cluster's time is the first of these that exists:
//
//  1. the leader's own clock, if that is confirmed
//  2. the earliest confirmed clock
//  3. the earliest clock that is not behind the state, whose time never falls by itself
//  4. the latest clock
//
// Leases, timeouts and deadlines use the monotonic clock, and never this time.
package clustertime
