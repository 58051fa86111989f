// Package snapcache answers queries about one snapshot from memory. Nothing in a snapshot changes,
// so it fetches directories in pages, with the attributes and extents of their files, and takes no
// leases. The caller checks that the snapshot still exists.
//
//	c := snapcache.New(root, 256<<20, send)
//	if c.Covers(q) {
//		a, err := c.Query(ctx, q)
//	}
//
// The cached part of a directory is always its first entries by name. Each miss adds one page, if
// the account has credit and the cache has room, and otherwise sends the query itself.
//
// The credit starts at 32 MiB. Pages cost their size, and each read file earns its own. A client
// that reads a small part of a data set therefore fetches at most twice that part, plus the start.
//
// A full cache evicts only directories whose files have been read, or that are idle. Random reads
// of a larger data set keep hitting the same part of it, and fetch no page in vain.
package snapcache
