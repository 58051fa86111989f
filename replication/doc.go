// Package replication keeps the namespaces of two sites equal. docs/operate/replication.md is the
// manual.
//
// A server creates one [Service], runs it during each of its terms as the Raft leader, and passes
// it the requests of administrators:
//
//	s := replication.New(cfg)
//	go s.Lead(ctx, leadership)
//	reply, err := s.Serve(ctx, request)
//
// The service joins several parts. Package link connects to the other site, the peer, through the
// conduit. Package stream has the source, which serves this site's changes, and the applier, which
// merges the peer's. Package idmap translates owners, and package policy merges quotas and grants.
//
// All durable state is in the site's state machine. Commands only replace the stored configuration.
// One goroutine then starts and stops the link and the streams to match it.
//
// The sites also exchange a report of their state: as the hello of each connection, and then every
// second. Status, metrics and the clock alarm are computed from both reports.
package replication
