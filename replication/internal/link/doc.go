// Package link connects a site to its peer through the conduit, and carries calls in both
// directions. It knows nothing of Raft or of the content of the calls.
//
// A site keeps its keys and its peer's identity in a [Trust], which the caller stores durably.
// Pairing takes these steps, each of which can be repeated after a crash:
//
//  1. Each site adds its conduit token with [Trust.WithConduit].
//  2. The inviting site calls [Trust.Invite], and the joining site passes the token to
//     [Trust.Join].
//  3. Both run a [Link]. Its handshake calls Config.Pair on the inviting site, which spends the
//     token, and then on the joining site.
//
// A Link has one lane for changes, and several for bulk data. Each is a TCP connection of its own
// with an end-to-end TLS session inside, so bulk data does not delay changes, and several cores
// share its encryption. The lanes fail together, and the Link then reconnects. A call that fails
// with cfs.Unavailable may have been executed.
//
// [Link.Close] waits for the functions in Config, so they must not call it.
//
// Reading order: trust.go, link.go, session.go, handshake.go, lanes.go, lane.go, frame.go.
// docs/dev/format/link.md describes the bytes.
package link
