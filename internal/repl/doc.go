// Package repl defines the records of two-site replication and their encoding, which is the same
// in the replicated state, in the Raft log and between the sites.
//
// The namespace is a set of last-write-wins registers. An [Inode] has one for each link, for its
// content, its permissions, its times and each extended attribute. A site writes the registers that
// its users change to its outbox, as [Record] values. The other site merges them by [Step]
// operations, and keeps its position in its [Inbox].
//
// docs/dev/format/replication.md describes the encoding.
package repl
