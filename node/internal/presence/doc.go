// Package presence tracks who uses the cluster, from the heartbeats that the leader accepts.
//
//	table.Heartbeat(m, peer, now) // for each heartbeat
//	roster.Update(table.Sightings(now), listeningSince, now, history.Add) // periodically
//
// A [Table] has each session's address, version and recent activity. It is soft state.
//
// A part is a client, a gateway or a management server, identified by a name that outlasts its
// sessions. A part has vanished if it is silent and has not closed its session. A [Roster] lists
// the parts. The voters copy it, so that a new leader misses a gateway that died with the old one.
//
// The package does no I/O. Its types are safe for concurrent use, and their zero values are empty.
package presence
