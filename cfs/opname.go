package cfs

// queryNames are the queries as people and metrics see them.
var queryNames = [queryKindEnd]string{
	QueryLookup: "lookup", QueryGetAttr: "getattr", QueryReadDir: "readdir", QueryReadlink: "readlink", QueryGetXattr: "getxattr",
	QueryListXattr: "listxattr", QueryExtents: "extents", QueryStatfs: "statfs", QueryMap: "map", QueryFeed: "feed", QueryStripes: "stripes",
	QueryFates: "fates", QueryWindows: "windows", QueryUsage: "usage", QueryLock: "getlock", QueryJournal: "journal",
	QueryConsumers: "consumers", QuerySessions: "sessions", QueryTokens: "tokens", QueryEnrolled: "enrolled",
	QueryVolumes: "volumes", QuerySnapshots: "snapshots", QuerySchedules: "schedules", QueryBackups: "backups", QueryScan: "scan",
	QueryRelocations: "relocations", QueryInodes: "inodes", QueryLookupFold: "lookupfold",
	QueryRetain: "retain", QueryLeaseRange: "leaserange", QueryRevoked: "revoked", QueryGrants: "grants", QueryOwnerQuotas: "ownerquotas",
	QueryGroupRows: "grouprows", QueryService: "servicerecords",
}

// String is the query's name, "unknown" for none of this version.
func (k QueryKind) String() string {
	if !k.Valid() {
		return "unknown"
	}
	return queryNames[k]
}
