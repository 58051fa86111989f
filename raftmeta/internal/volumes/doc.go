// Package volumes is the leader's service for volumes, snapshots and snapshot schedules.
//
// A volume is a directory tree with its own usage counters and quota. Making an existing tree a
// volume, or removing one, is a conversion, which the state machine does in steps. A schedule takes
// one snapshot of a directory in each interval, and keeps the newest ones. It spares an older
// one for a limited time while that is mounted.
//
// The leader creates one Service for each term:
//
//	s := volumes.New(log, cfg)
//	go s.Run(ctx)                   // runs the schedules
//	reply, err := s.Serve(ctx, cmd) // executes an administrator's request
//
// Both wait for clients to commit their dirty data, so neither may run in the control loop.
package volumes
