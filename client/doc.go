// Package client is the file system client on which every front end is built. It holds a session
// with the cluster, caches metadata under leases, and buffers and commits writes.
//
//	c, err := client.New(ctx, client.Config{Servers: []string{"storage-1:9400"}, TLS: tls})
//	if err != nil {
//		return err
//	}
//	defer c.Close(ctx)
//	attr, err := c.Create(ctx, cred, cfs.RootIno, "f", cfs.ModeRegular|0o644, 0, "", true)
//	if err != nil {
//		return err
//	}
//	f := c.OpenNew(attr, os.O_WRONLY)
//	_, err = f.Write(ctx, data, 0)
//	return errors.Join(err, f.Sync(ctx), f.Close(ctx))
//
// The API works with inode numbers and checks neither permissions nor open modes: the kernel does
// that for package fuse, and package vfs for gateways. Package sdk adds paths.
//
// # Terms
//
// A session is the cluster's record of this client. Leases, locks and uncommitted data belong to it
// and are lost if it expires; the client then opens a new one.
//
// A command is a batch of operations that the Raft leader applies atomically and exactly once. A
// query is a linearizable read.
//
// A read lease lets the client cache an answer until the leader recalls it. An exclusive lease also
// lets it buffer changes to the inode.
//
// Closed data is what was written to a file before a Flush or Close.
//
// A chunk is a contiguous run of dirty data. It is sealed, then put (written as stripes by package
// stripeio, or kept inline if it is small), then committed by a command. Package dirty has its
// states and invariants. The inode adds the lock, the memory, the goroutines and the requests.
//
// An [Observer] is a cache above the client, such as the kernel's. A [Recorder] keeps a list of the
// uncommitted changes and the locks for a process that replaces this one after a crash.
//
// docs/dev/glossary.md maps the older identifiers to standard terms.
//
// # Structure
//
//	internal/coherence    the state machine of an inode, and its rights
//	internal/dirty        a file's uncommitted data and attribute changes, and its next commit
//	internal/commitqueue  the order and batching of commits
//	internal/session      connections, commands, heartbeats, lease expiry, space reservations
//	internal/metacache    attributes, entries and listings under leases
//	internal/prefetch     prediction of the metadata and leases that programs need next
//	internal/stripeio     erasure-coded reads and writes
//	internal/locks        fcntl and flock locks
//	internal/restripe     background restriping
//
// docs/dev/client.md has the table of states and rights, and docs/dev/code-index.md lists the files.
//
// # Coherence
//
// Attributes, directory entries (absent ones too), listings, link targets, small extended
// attributes and extents are served from memory only under a lease. Before another client changes
// them, the leader recalls the lease and waits for the acknowledgement. All read leases expire
// together, 1.5 s after the last confirmed heartbeat was sent, or when the leader starts a new
// lease epoch. Expiry is measured with CLOCK_BOOTTIME, after the cache lookup. A response that a
// recall has overtaken is used once and not cached.
//
// While one of this client's commands is in flight, the items that it changes bypass the cache,
// because other clients may see the change first. A canceled command may still take effect, so its
// items bypass the cache until a later command has fenced it.
//
// The client gets an exclusive lease on each inode that it creates, and on an uncontended directory
// that it changes, and on existing files if it changes many (fileleases.go).
// Changes to such an inode stay in memory until a recall, fsync, 50 ms after
// close, 5 s, or memory pressure. The lease of a closed file is returned after 5 s without use. No
// create, link, rename or unlink is committed before earlier closed data.
//
// With [Config.WriteBehind], creates, links, removals, renames and attribute changes in an exclusively
// leased directory are applied in memory and committed in order by a queue. Any other command or
// query that names a queued inode waits for the queue, and so does the return of the lease, so
// every client sees the changes as complete. If they are lost, the inode's handles and
// [Client.SyncDir] report it.
//
// The observer may keep an answer for the time that [Client.LeasedAttr] or [Client.LeasedName]
// returns. On a recall, the client invalidates the observer, commits dirty data and then
// acknowledges. Before it returns a lease voluntarily, it stops granting such times for keepMost.
// It does not use a new epoch until the observer has dropped everything from the old one.
//
// The leader must know which files are open, so an open is a query. Closes are not reported: the
// leader asks when it needs to know. A file can therefore be reopened without a request while its
// leases hold.
//
// A file is write-shared if several clients have it open and at least one can write. Write then
// commits before it returns, unless a range lease covers it. An unleased append commits on the
// condition that the file still ends at its offset, and moves otherwise. [Client.SetLock] also
// commits dirty data and revalidates the inode.
//
// # Outages
//
// After an outage of 10 s, others no longer wait for the session's leases. The client then replays
// what it has buffered, and loses only what conflicts with their changes (replay.go). If they have
// taken a lock or broken a claim, it first drops the changes of that user (userfence.go). If the
// front end has not named the user, the session ends instead; see also [Client.WatchLocks].
//
// Every handle of a file that has lost a lock fails writes with EIO until it is closed, and the
// owner's next request fails once. Data that was stored through a mapping before a fence or in an
// earlier session is not written either; see [Origin].
//
// On a mount, a job that has lost a change can make no further one; see package loss. With
// [Config.WriteBehind], neither can a program that uses the client as a library, until it calls
// [Client.ClearLosses].
//
// # Context values
//
// These values change what a call does. Add no further one: use an argument or a type.
//
//	value               meaning                                without it
//	OriginKey           the descriptor behind a change         the handle that is called
//	Unclaimed           a Create stands for a plain open       an exclusive Create is a claim
//	Unheard             no caller will see the error           an error counts as reported
//	WithInodeExemption  quotas do not refuse new inodes        they do
//	loss.CallerKey      the user and the job that call         one unknown job calls
//	expiry.Enforce      a change has a deadline at the leader  it waits through any outage
//	expiry.Settle       a canceled call waits for its outcome  it returns, the outcome unknown
//	expiry.Stable       a write waits for its commit           it may stay buffered
//	optrace.Key         the trace that times the call          the call is not traced
//
// # Lock order
//
//	inode.order (held across requests)
//	  writeBehind.mu
//	    inodeTable shard
//	      inode.mu
//	        the commit queue
//	          one cache shard
//	        all other mutexes
//
// Only the holder of writeBehind.mu may lock several inodes, a directory before its entries.
//
// inode.order serializes appends, truncation and allocation with the inode's writes. Three more locks
// are held across requests, and are taken with no other held: Dir.mu, fileLeases.serial, and
// budget.refilling, which lets one writer fetch the free space of a volume. Packages session and
// locks have one each.
//
// # Deadlock freedom
//
// A recall of a read lease is served from memory, and waits only for the observer, for at most
// [ForgetTimeout]. The observer may wait for pages under I/O, so it runs on its own goroutine with
// no lock held, and a read never waits for a command: it does not register an inode again that the
// leader knows to be open. The exception is a file whose creation or removal is still queued.
// Returning an exclusive lease needs puts, and commands on inodes that this session has leased, for
// which the leader recalls no exclusive lease. So no work that another client waits for depends on
// another client. A commit never waits for the queue except as one of its entries, because the
// queue may be waiting for that commit.
package client
