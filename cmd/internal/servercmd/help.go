package servercmd

import "github.com/claudefs/claudefs/cmd/internal/cli"

// flagGroups are the sections in the help of "server" and "server join".
var flagGroups = []cli.FlagGroup{
	{Title: "Create or join a cluster", Flags: "cluster-id node-id seed-nodes seed listen advertise networks failure-domain"},
	{Title: "Store data", Flags: "data-dir device device-size max-inline-data force"},
	{Title: "Authenticate and encrypt", Flags: "tls bootstrap-token token master-key-* previous-master-key-*"},
	{Title: "Back up the metadata", Flags: "backup-*"},
	{Title: "Replicate to a second site", Flags: "site-id replication-target"},
	{Title: "Serve NFS", Flags: "export nfs-*"},
	{Title: "Monitor and debug", Flags: "metrics metrics-http log-level trace otlp-* profile"},
	{Title: "Detect failures", Flags: "election-timeout session-* out-after"},
	{Title: "Pace background work", Flags: "repair-stripes peer-connections scrub-rate restripe-* reclaim-interval"},
	{Title: "Limit memory and concurrency", Flags: "*-memory *-cache metadata-files max-connections max-leases queue-depth"},
}
