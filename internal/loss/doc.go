// Package loss keeps track of the changes that a client has accepted and could not commit, whether
// it was cut off or its process has crashed. The [Ledger] decides which calls must fail because of
// them. [Describe] and [Text] format the reports that the cluster's status shows.
//
//	ledger.Record(loss.Incident{Inodes: file, Data: true, Closed: true, Writers: writers})
//	err := ledger.Check(loss.CallerOf(ctx), loss.NewName, dir)
//
// # Terms
//
// A [Writer] is the user and the control group of a process that has changed a file.
//
// A [Job] is a process that was running at the time of a loss, with the processes that it has
// started since. Each job gets an error once, so that none can consume another's.
//
// A marker is a new name, such as _SUCCESS, by which a job declares its earlier work complete.
//
// docs/dev/design/client-failures.md has the rules and their reasons.
package loss
