// Package object implements the S3 operations on objects and multipart uploads. The methods of
// [Store] have the signatures of versitygw's Backend, and act as the caller that keyspace.WithCred
// has put into their context. They keep the strings that they are given, so those must not point
// into reused buffers.
//
// Every write fills an unnamed file, from a request body or by reference from other files. One
// metadata command then gives the file its name, digest and metadata. So a write is atomic and
// durable, and one that fails leaves nothing behind, even if the gateway crashes.
//
// No lock orders different gateways. A write checks its conditions against the key's current
// inode and takes its permissions from it. Its command fails unless the key still names that inode.
// A request that loses such a race, or whose directory is pruned under it, starts over.
package object
