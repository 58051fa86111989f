// Package hostwatch measures a server's machine for the health checks.
//
// The checks look for a part that is much slower than its peers, so the figures must not rise with
// load. None of them includes time in a queue, and each is the best of several windows:
//
//   - a drive's busy time for each unit of work;
//   - the fastest read that had the server to itself;
//   - the fastest round trip to each of two other servers.
//
// A server runs one [Monitor], brackets its shard requests with Begin and End, and sends Report
// with its inspection.
package hostwatch
