// Package mapdelta sends the cluster map to many clients and servers cheaply.
//
// A large map has thousands of rows, and few of them change from one version to the next. Each
// replica shows every version to an [Encoder], so a new leader knows the recent history too. The
// encoder gives a peer only the rows that have changed since the version that the peer has, and
// [Fetch] completes the map there. A response therefore costs the leader nothing that grows with
// the cluster.
//
// A version number does not identify a map across a recovery or a restore. A delta carries a
// checksum of the layout, and Fetch asks for the whole map if its result has another one.
package mapdelta
