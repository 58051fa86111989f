// Package relay implements the protocol between a site and the conduit. Package conduit is its
// server, and package link its client. docs/dev/format/link.md describes the bytes.
//
// The conduit has one [Secret], from which it derives its own key and a key for every site name. A
// [Token] gives a site its key and the conduit's public key, so both ends authenticate each other
// and the conduit stores nothing. Certificates are self-signed, and only their key and name count.
//
// A site calls [Open] once for each [Lane]. The resulting [Stream] is a gRPC stream on a TCP
// connection of its own, which the conduit joins to the other site's stream of the same lane.
package relay
