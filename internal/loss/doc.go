// Package loss keeps track of the changes that a client has accepted and could not commit, whether
// it was cut off or its process has crashed.
//
// There is one rule: a job that has lost a change can change nothing more, until it ends or the
// loss is cleared. If it ends before any of its calls has failed, the stop passes to its user. The
// [Ledger] has those stops, and the files that have lost data.
//
//	ledger.Record(loss.Incident{Kind: loss.Data, Inodes: file, Writers: writers, Cause: cause})
//	err := ledger.Check(loss.CallerOf(ctx))
//
// [Describe] and [Text] format the reports that the cluster's status shows.
//
// # Terms
//
// A [Writer] is the user and the control group of a process that has changed a file.
//
// A step is a process that another user's shell has run, as with sudo. It belongs to that shell's
// job.
//
// A [Stop] is a Writer and the time of its loss. Its [JobKind] says which processes belong to it.
//
// The origin of a process is the nearest of its ancestors, itself included, that was running at
// the time of a loss.
//
// docs/dev/design/client-failures.md has the rules and their reasons.
package loss
