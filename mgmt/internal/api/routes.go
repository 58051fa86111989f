package api

import "github.com/claudefs/claudefs/admin"

// Routes returns all routes. No two have the same path.
func Routes() []Route {
	return append(serverRoutes(), clusterRoutes()...)
}

// serverRoutes returns the routes that concern cfs mgmt itself.
func serverRoutes() []Route {
	return []Route{
		raw("/healthz", Public, "Report that this server runs, whatever the state of the cluster.", "text/plain; charset=utf-8", healthz),
		raw("/metrics", Reader, "Get this server's metrics, for Prometheus.", metricsType, serveMetrics),
		raw(Prefix+"openapi.json", Public, "Get this document.", jsonType, serveOpenAPI),

		post("login", Public, "Exchange a token for a session cookie.", login),
		post("logout", Public, "End the session of the cookie.", logout),
		get("whoami", User, "Describe the caller.", whoami),
		get("tokens", Owner, "List the tokens.", listTokens),
		change("tokens/create", Owner, "Create a token. Its secret is returned only once.", createToken),
		change("tokens/revoke", Owner, "Delete a token and end its sessions.", revokeToken),
		get("audit", Admin, "Read the audit log.", readAudit),
	}
}

// clusterRoutes returns the routes that concern the cluster and its files.
func clusterRoutes() []Route {
	return []Route{
		get("health", Reader, "Get the cluster's health and the next steps. It succeeds even if no server responds.", health),
		get("health/checks", Reader, "List all health checks, with their runbooks, states and mutes.", onCluster(listChecks)),
		change("health/mute", Admin, "Hide the warnings of a check, and silence its alert.", onCluster(muteCheck)),
		change("health/unmute", Admin, "End the mute of a check.", onCluster(unmuteCheck)),
		get("status", Reader, "Get the cluster's health, space, nodes, devices and jobs.", onCluster(status)),
		get("space", Reader, "Get what holds the space on the devices, and what each action would free.", onCluster(space)),
		get("load", Reader, "Get the throughput, operation rate and latency of the last ten minutes.", loadHistory),
		get("top", Reader, "Measure the load for one second, with the busiest directories.", onCluster(top)),
		get("clients", Reader, "List the clients and the active users, with their rates.", onCluster(listClients)),
		get("events", Reader, "Get the history of failures, elections and, for administrators, commands.", onCluster(listEvents)),
		get("traces", Reader, "Get the slowest operations, with their spans.", onCluster(traces)),

		change("devices/add", Admin, "Format and add a device. Rebalancing continues as a job.", onCluster(addDevice)),
		change("devices/remove", Admin, "Drain a device. The data moves as a job.", onCluster(removeDevice)),
		change("devices/replace", Admin, "Add a device to the same server, then drain the old one.", onCluster(replaceDevice)),
		change("nodes/drain", Admin, "Drain all devices of a server.", onCluster(drainNode)),
		change("nodes/remove", Admin, "Delete a server that is drained, stopped and not a voter.", onCluster(removeNode)),
		get("jobs", Reader, "List each device's most recent job.", onCluster(listJobs)),
		change("jobs/pause", Admin, "Pause a device's job.", onCluster(changeJob((*admin.Client).PauseJob))),
		change("jobs/resume", Admin, "Resume a device's job.", onCluster(changeJob((*admin.Client).ResumeJob))),
		change("jobs/cancel", Admin, "Cancel a device's job.", onCluster(changeJob((*admin.Client).CancelJob))),
		change("jobs/rebalance", Admin, "Start to move data from fuller devices to a device.", onCluster(changeJob((*admin.Client).Rebalance))),
		change("jobs/rate", Admin, "Limit the rate of a device's job.", onCluster(setJobRate)),
		change("scrub", Admin, "Start to verify and repair the shards of one device or of all.", onCluster(scrub)),

		get("volumes", Reader, "List the volumes with their usage and quotas.", onCluster(listVolumes)),
		change("volumes/create", Admin, "Make a directory a volume. An existing tree is converted in the background.", onCluster(createVolume)),
		change("volumes/set", Admin, "Change a volume's quota.", onCluster(setQuota)),
		change("volumes/remove", Admin, "Make a volume an ordinary directory. Its files stay.", onCluster(removeVolume)),
		get("snapshots", Reader, "List the snapshots.", onCluster(listSnapshots)),
		change("snapshots/create", Admin, "Take a snapshot of a directory.", onCluster(createSnapshot)),
		change("snapshots/delete", Admin, "Delete a snapshot.", onCluster(deleteSnapshot)),
		get("schedules", Reader, "List the snapshot schedules.", onCluster(listSchedules)),
		change("schedules/set", Admin, "Add or replace a snapshot schedule.", onCluster(setSchedule)),
		change("schedules/remove", Admin, "Remove a snapshot schedule. Its snapshots stay.", onCluster(removeSchedule)),

		get("grants", Reader, "List the grants.", onCluster(listGrants)),
		change("grants/create", Admin, "Create a grant. It must visit all files of its directories within 90 s.", onCluster(createGrant)),
		change("grants/set", Admin, "Change a grant's directories or rate limits.", onCluster(setGrant)),
		change("grants/remove", Admin, "Delete a grant and its tokens, and cut its clients off.", onCluster(removeGrant)),
		get("limits", Reader, "List the rate limits of single clients.", onCluster(listLimits)),
		change("limits/set", Admin, "Change a client's rate limits. Setting both to 0 removes the entry.", onCluster(setLimit)),
		get("quotas", Reader, "List the usage and quotas of a volume's users and groups.", onCluster(listOwners)),
		change("quotas/set", Admin, "Set a user's or group's quota. Existing files are counted in the background.", onCluster(setOwnerQuota)),
		change("quotas/remove", Admin, "Remove a user's or group's quota, so that the default applies.", onCluster(removeOwnerQuota)),

		get("replication", Reader, "Get the state of replication with the other site.", onCluster(replicationStatus)),
		get("replication/conflicts", Reader, "List the most recent conflicts between the sites.", onCluster(listConflicts)),
		change("replication/pause", Admin, "Pause replication in both directions.", onCluster(pauseReplication)),
		change("replication/resume", Admin, "Resume replication.", onCluster(resumeReplication)),

		get("index", User, "Get the state and the lag of the index.", indexStatus),
		post("query", User, "Run SQL over the files that the caller could list.", runQuery),
		get("report", User, "Run a ready report over the files that the caller could list.", runReport),
		get("deleted", Admin, "List the removals, replacements and renames at or below a path.", onCluster(listDeleted)),
	}
}
