// Package stripeio reads and writes erasure-coded stripes on the storage nodes. It needs only the
// cluster map and a connection pool, and knows nothing of inodes, leases or sessions.
//
//	maps := &stripeio.MapCache{Fetch: fetchMap}
//	if err := maps.Refresh(ctx); err != nil {
//		return err
//	}
//	c := stripeio.New(ctx, stripeio.Config{Maps: maps, Pool: pool})
//	defer c.Close()
//	extent, epoch, err := c.Put(ctx, ids, buf, n) // The caller commits the extent under the epoch.
//	err = c.Read(ctx, []cfs.Extent{extent}, 0, p, false)
//
// # Terms
//
// A stripe has K data shards and M parity shards, one on each device of a placement group. It never
// changes after it is written. A part is a block-aligned range of one shard, the unit of a fetch. A
// hedge is a reconstruction from K other shards that races with a slow fetch.
//
// A packed extent is a short one that shares its stripe with other files, or with other ranges of
// its file. It is fetched, prefetched and reconstructed without the rest of the stripe. A span is a
// run of wanted extents that are adjacent in their stripe, and takes one fetch for each shard.
//
// A stream is a sequential reader of a file (streams.go). Its window is the range after its latest
// read that is loaded into the cache (readahead.go).
//
// # Batches
//
// A Batch fetches the parts of many small reads with one vectored get for each server, and never
// blocks. It handles only success: a read that fails or is late goes back to its caller, which uses
// Read for the hedges, reconstructions and retries.
//
// # Bad networks
//
// Requests time out on lack of progress. A window limits the bytes in flight, and budgets limit
// hedges and retries (congestion.go). An unreachable node is probed in the background (links.go),
// and meanwhile stripes go to groups without it.
//
// # Encryption
//
// A stripe in an encrypted group is encrypted before it is encoded, with AES-256-CTR under a key
// derived from the group's key and the stripe's ID. Put takes a new ID for every attempt, so each
// key encrypts one plain text. Everything below Read, including the cache, handles cipher text.
//
// # Buffers
//
// Whole blocks are received directly into the caller's buffer. A fetch or hedge that loses its race
// is canceled, and Read waits for it to return, so nothing writes to the buffer after Read returns.
// All other buffers come from Config.Buffers.
//
// # Lock order
//
//	keyCache.fetching (held across a request)
//	  MapCache.refreshing (held across a request)
//	    MapCache.mu
//	Streams.mu
//	  streamLoads.mu
//	    stripeCache.mu
//	hedge.mu
//	  stripeRead.mu
//	    deviceSet.mu, slowDevices.mu, links.mu
//
// The other locks are leaves.
package stripeio
