// Package ratelimit holds clients to their rate limits.
//
// A client paces its applications with a [Bucket], so none of its requests waits at a server and
// its write-back is never late. It reports each bucket's demand to the leader, which divides a
// limit among the sessions with [FairShare]. Servers have buckets too, for clients that do not
// cooperate.
package ratelimit
