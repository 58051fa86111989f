package main

import "github.com/claudefs/claudefs/cmd/internal/cli"

// mountFlagGroups are the sections in the help of "cfs mount".
var mountFlagGroups = []cli.FlagGroup{
	{Title: "Choose what to mount", Flags: "server cluster-id path options timeout"},
	{Title: "Authenticate", Flags: "token identity-dir tls"},
	{Title: "Choose consistency and durability", Flags: "coherence commit-on-close sync-names ignore-sync lazy-dir-times cache-ttl recovery-dir"},
	{Title: "Cache files on a local disk", Flags: "cache-* write-passthrough"},
	{Title: "Tune memory and throughput", Flags: "*-memory in-flight connections read-ahead max-background"},
	{Title: "Run or replace the daemon", Flags: "foreground bg transport takeover keep-mounted"},
	{Title: "Monitor and debug", Flags: "metrics log-* syslog trace job-pattern"},
}
