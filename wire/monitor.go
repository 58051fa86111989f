package wire

import "time"

// The kinds of a wirepb.Event.
const (
	EventFailure  = "failure"
	EventElection = "election"
	EventCommand  = "command"
	EventChange   = "change" // a start, a return or the progress of a job
	EventClient   = "client" // a client has vanished or returned
)

// EventKinds returns all kinds of events.
func EventKinds() []string {
	return []string{EventFailure, EventElection, EventCommand, EventChange, EventClient}
}

// The kinds of a wirepb.Part or a wirepb.ClientInfo, other than "PROTOCOL gateway".
const (
	PartClient     = "client"
	PartManagement = "management server"
)

// ManagementName starts the Identity.Name of a management server. Its host name follows.
const ManagementName = "cfs mgmt on "

// MaxActivityWindow is how long the leader keeps the clients' reports of their activity.
const MaxActivityWindow = 10 * time.Second
