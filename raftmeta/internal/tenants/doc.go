// Package tenants is the leader's service for grants and rate limits.
//
// A grant confines the clients whose certificates name it to some volumes. The leader passes each
// request of such a client through the grant's [Gate], before it grants or recalls any lease:
//
//	gate, err := service.Gate(peer.Grant)
//	answer, err := gate.Query(ctx, q, execute)
//
// The state machine checks commands again. Stores check the tickets that a gate adds to extents.
//
// A ticket opens a whole stripe. A stripe is mixed if it may have bytes from outside the grant, and
// then gets no ticket: its extents are isolated first, which copies them into a new stripe.
package tenants
