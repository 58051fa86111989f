// Package metacache caches metadata under leases: attributes, directory entries, listings, link
// targets, extended attributes and open state. It does no I/O and reads no clock, so the caller
// checks after each hit that its leases have not expired.
//
//	g := metacache.Grant{Clock: cache.Clock(), LeaseGen: leaseGen} // before the request
//	attr := fetch(ino)
//	cache.PutAttr(&attr, g)
//	attr, ok := cache.Attr(ino, leaseGen)
//
// # Terms
//
// The lease generation changes whenever all read leases end. Generation 0 means no lease. The clock
// counts invalidations and changes. A [Grant] has both as of the time that a request was sent.
//
// Keys are hashed to slots, which record the clock of their last recall and change. A recall thus
// needs no entry to act on, and a response that arrives after it is recognized as stale. A
// collision only causes a miss.
//
// A [Change] is a command of this client that is in flight. The leader does not recall a client's
// leases for its own commands, and other clients may see the result first, so the affected keys
// miss until the change ends.
//
// Each shard has a mutex, under which no other lock is taken.
package metacache
