// Package contact keeps a gateway from running a request that its client has given up. The client
// may have repeated it at another gateway and gone on to make newer changes.
//
//	m := contact.Start(c, log)
//	defer m.Close()
//
//	conn := m.Accept(serverCtx, closeSocket) // for each connection
//	defer conn.End()
//
//	if err := contact.Check(conn); err != nil { // for each request
//		return err // The client must retry.
//	}
//	ctx, cancel := contact.WithDeadline(conn, lastByte) // if it is a change
//	defer cancel()
//
// A request counts as abandoned when its connection ends, when its deadline passes, and when the
// gateway loses contact with the cluster. Its context then ends, so package client stops sending
// its commands. The leader enforces the deadline for those that were sent; see package expiry.
//
// # Losing contact
//
// The gateway has lost contact if it has had no evidence of a leader for [MaxSilence]. The cause
// may be the network, an outage of the cluster, or a pause of the process or its machine. Until
// contact is back, the contexts of all connections are canceled, including those of new ones. Then
// these connections are closed, because their sockets may hold requests of any age.
//
// Monitor.mu is a leaf lock.
package contact
