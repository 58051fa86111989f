// Package handover carries a mount's open files from one daemon to the next.
// docs/dev/format/takeover.md describes the formats, which later releases must read.
//
// In a takeover, the old daemon pauses and encodes a [State]. The new one calls [Decode] and
// [State.Reopen], and loses nothing.
//
// A daemon that crashes can encode nothing, so a recoverable mount keeps a [Log] up to date in a
// file in memory. It has the handles, and the client's uncommitted changes and locks. The successor
// calls [ReadLog] and [Snapshot.Recover], which reclaims the locks and turns the changes into
// the ledger. A handle that has lost writes or locks has no client file, and fails with EIO.
//
// If the mount itself has ended, a [Trail] passes the log to the next one, which calls
// [Snapshot.Inherit] for the losses alone.
//
// A takeover and a recovery result in a [Mount], from which package fuse restores its handles.
//
// Log.mu is a leaf: the client calls the log with its own mutexes held. So does the ledger.
package handover
