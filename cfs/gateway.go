package cfs

// Gateway is a running protocol gateway, as it has announced itself to the leader.
type Gateway struct {
	Session     SessionID
	Name        string // of the session
	Protocol    string // such as "nfs"
	Addr        string // HOST:PORT at which its clients reach it
	MetricsAddr string // HOST:PORT of its metrics; empty if it serves none
	// AtConnectionLimit is set if the gateway has recently reached its limit of connections.
	AtConnectionLimit bool
}
