// Package prefetch predicts the metadata and leases that a client's programs need next.
//
//	var p prefetch.Prefetcher
//	queries := p.Missed(lookup)       // an event
//	for len(queries) > 0 {
//		q, result := queries[0], send(queries[0])
//		queries = append(queries[1:], p.Answered(q, result, now)...)
//	}
//
// Events go in, and queries come out. The package does no I/O, reads no clock, and caches nothing:
// a wrong prediction costs a request, and never correctness. Times are nanoseconds of any
// monotonic clock.
//
// # Strategies
//
//	the program                            what is fetched ahead              file
//	looks up entries in a sorted order     their attributes                   ordered.go
//	looks up numbered names                the names, present or absent       numbered.go
//	opens files in the order of a listing  their opens and extents            listed.go
//	opens most files that it looks up      the open, with the lookup          recent.go
//	opens a data set's files shuffled      all opens of their directories     shuffled.go
//	walks a tree                           the next directories' listings     walk.go
//	removes a tree                         those, and their exclusive leases  sweep.go
//	removes another client's new files     the recall of their leases         foreign.go
//	changes one file after another         their exclusive leases             changes.go
//
// All strategies share one history for each directory. The histories share one memory budget, and
// the least recently used is dropped first.
//
// # Locks
//
// A lookup or an open that hits the cache takes only the lock of one slot or shard. The other
// events also take Prefetcher.mu.
//
//	Prefetcher.mu
//	  fileShard.mu
//	  recentSlot.mu
package prefetch
