package optrace

// IsBackground reports whether a kind of request belongs to the cluster's own scans, reclaim or
// monitoring. If an application waits for one, its mount records that wait.
func IsBackground(kind string) bool {
	switch kind {
	case "windows", "relocations", "stripes", "fates", "feed", "scan", "journal", "list_shards", "delete_shards",
		"feed_done", "fill_done", "swap", "relocate", "set_consumer", "map", "usage", "consumers", "sessions", "volumes":
		return true
	}
	return false
}
