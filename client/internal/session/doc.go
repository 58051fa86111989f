// Package session connects a client to a cluster. It executes commands exactly once, and keeps the
// session and its leases alive. It knows nothing about inodes or caches, and reaches them through
// [Hooks].
//
//	m := session.NewManager(session.NewConn(ctx, cfg), nil, hooks)
//	err := m.Open(ctx)
//	go m.RunHeartbeats()
//	go m.RunWatches()
//	reply, err := m.Submit(ctx, m.Current(), cred, ops)
//
// # Terms
//
// Each command has a sequence number, by which the cluster recognizes a retry. The low-water mark
// is the lowest one in flight, and the floor is the lowest stripe ID that may still be committed.
// Every command carries both, and the cluster refuses anything below them.
//
// A command is withdrawn by an empty one with the same sequence number. The leader does that when
// the command's deadline has passed, and the client when a caller that needs the outcome has given
// up.
//
// The leader starts a new epoch to revoke all read leases of a session. The lease generation is the
// client's own count of such events, including the loss of a session.
//
// An absence (see cfs.ReplayStep) makes commands wait until the session is admitted, and leaves it
// without leases until it has replayed.
//
// # Invariants
//
// Builds with the invariants tag assert that:
//
//  1. A command's sequence number is at or above the low-water mark, by less than MaxOutstanding.
//  2. The floor and the low-water mark never decrease, and only issued numbers are settled.
//  3. Within a lease generation, the session and the epoch are fixed and leases only get longer.
//  4. Read leases need an epoch, and expire no later than exclusive leases.
//  5. No more space is spent than was reserved.
//
// Only Manager.opening is held across requests and hooks. No lock is taken under the others.
package session
