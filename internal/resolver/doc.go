// Package resolver resolves host names for all of a process's connections, so that the failure of a
// name server does not become a failure of the cluster.
//
//	conn, err := resolver.Dial(ctx, new(net.Dialer), "tcp", "storage-1:9400")
//
// It adds three things to the system's resolver:
//
//   - A lookup outlives its caller, so a caller with a short deadline gets the answer on a retry.
//   - If a lookup is slow or fails, the caller gets the name's last good answer.
//   - If a name server is silent, the next one is asked after half a second instead of five.
//
// Every use of a name asks again, so a changed address takes effect as soon as a name server
// reports it. Answers are kept in memory only.
package resolver
