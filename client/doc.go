// Package client is the part of ClaudeFS that runs where files are used: it
// speaks wire to the servers, holds a session and its leases, caches under them, stripes
// what is written and puts together what is read. Every front end (FUSE now; gateways later)
// stands on it.
//
// # Reading order
//
//	client.go     Client: configuration and session
//	command.go    how a command reaches the leader exactly once
//	lease.go      heartbeats, Watches, and until when what is in memory may be answered
//	recall.go     how leases are given back
//	observer.go   what keeps answers above the client (a kernel), and is told first
//	layout.go     the cluster's map, and which group takes the next stripe
//	cache.go      attributes, names and values under leases; listing.go directories, whole or in part
//	dirpage.go    pages of a listing; dirstream.go by cookie; dir.go by name
//	statahead.go  attribute prefetch; predict.go the order in which listed entries are visited
//	change.go     what a command of our own does to them
//	namespace.go  what does not concern file data
//	behind.go     the queue of what is done to directories and committed behind; make.go what is made or set so, unmake.go removed, move.go renamed;
//	              ride.go the commits that go with them; lostnames.go what was lost of them; acquire.go which directories of others are owned for that
//	table.go      the inodes that are open, owned or not committed
//	removal.go    an open against the end of what is opened; hold.go the cluster is told of ends
//	inode.go      the state that all handles of one inode share; extents.go where its bytes are
//	ahead.go      files that are opened without a question: again, or in turn; walk.go directories that are listed before their turn
//	share.go      what is written to a file that other clients have open too
//	atime.go      the times of readings
//	own.go        exclusive leases: what is kept back, and when it is given up
//	chunk.go      the buffers that writes gather in; allocation.go st_blocks of a dirty file
//	file.go       handles: read, write, sync
//	space.go      the space reservation that every write draws on
//	fence.go      writes that are rejected after a session has expired
//	writer.go     chunk -> stripe -> shards
//	commit.go     commits; combine.go batches background commits; closed.go schedules closed files
//	restripe.go   what is worth it is written anew in the background; restripe_window.go
//	              is how one range of a file is
//	reader.go     extents -> shards -> bytes
//	shard.go      one shard from its device, or from K others
//	stripe.go     what the reads of one stripe share, so that nothing is fetched twice
//	hedge.go      when a shard is late: K others race it
//	whole.go      whole stripes in memory: for small reads that come back, and for sequential readers while a device is lost
//	report.go     damaged and missing shards, told to their owners
//	copy.go       copies by reference
//	locks.go      fcntl and flock
//
// # Lock order
//
// behind.making, a shard of the inode table, then inode.mu, then behind.mu, then the locks of a cache's shard, acquiring, leases, combiner,
// layout, memory, credit, closedFiles, removals, lostNames and lockTable, which call nothing; of the cache's shards one at a time. Of a read's locks, hedge.mu comes before stripeRead.mu, and that
// before layout's. Who has behind.making alone locks several inodes: a directory before what is in it. No lock is held across a network call, but four: lockOwner.turn puts the
// lock commands of an owner in sequence, and is taken alone; inode.order puts
// appends, and the operations that need an inode without dirty data (truncate, allocate), in
// sequence with its writes and flushes, and is taken before inode.mu; Client.mapping and
// Client.opening let one goroutine ask for the
// map or replace a lost session. The last three are waited for with a context.
//
// # Memory of reads
//
// Whole blocks are read straight into the caller's memory. A fetch or hedge that loses is
// cancelled, and the read waits until it has returned: wire touches nothing of a call
// after that, so that what comes late goes nowhere.
//
// # Coherence
//
// An attribute, a name (absent ones too), a listing, a target, a small extended attribute and
// extents are answered from memory only under a lease: the leader tells before another changes it, and
// waits for the acknowledgement. All read leases of the session lapse together, 1.5 s after
// the last confirmed heartbeat was sent, by a clock that goes on while the machine sleeps; it is read after
// the answer was found. They are void, too, when the leader names a new epoch. An answer that a
// recall has overtaken is used once and not kept. While a command of our own is on its way, what it
// changes is not answered from memory: others may see it before we hear that it is done.
//
// What this client creates it owns, and so it does a directory that it changes while it knows all its names: nobody else sees or changes it without asking. The changes that follow
// stay in memory until another client needs them, or until fsync, 20 ms after close, 5 s, memory pressure
// or the end of the mount. The names of a directory that is owned are answered from memory;
// without Config.WriteBehind to make and remove them is durable when the call returns. The lease of a closed file is returned
// after 5 s without use.
//
// With WriteBehind what is made in an owned directory is made in memory, under an inode number that the session has got
// ahead, as names are removed and moved there and the directory's own attributes are set, and committed in order by a queue that waits a moment at most, for more. Its loss with this process is what POSIX allows before
// fsync: of the file, or of the directory (Dir.Sync). Everybody else sees it as done: whoever asks for the directory has it
// surrendered, which comes after the queue, as does every other command or query of this client that names what
// is pending. What the cluster refuses, or the end of the session takes, its handles tell, and the next Dir.Sync.
//
// What is above the client may keep an answer for as long as LeasedAttr or LeasedName says, and is told (Observer) when a lease is recalled,
// when all are void, and before an exclusive lease is surrendered: invalidate, drain, commit, acknowledge. What is given up
// without being asked is not leased above for keepMost before, so that nobody need be told. A new epoch is not used before the
// observer has forgotten what was kept under the old one: its use tells the leader that nothing is.
//
// An open for reading is a question too, as the leader is to know what is open here. It is told of no close: so a file that was open goes
// on being so to it until it asks, and is opened again from memory if its leases say that nothing has changed. What is opened in the
// order of a listing is opened ahead, many files with one question. What this client owns nobody else can take the name of, so that the
// leader is told with its surrender.
//
// Who opens a file for writing is told whether other clients have it open, and who has it open is told when another opens it, where one of
// them may write. The leader finds out by asking those who have had it open: a close is told to nobody. While a
// file is so shared each write is committed before it returns, and recalls what others have read; an append is committed on condition that the file ends where
// it was put, and else moved. To be alone is a lease like the others: it lapses, and is asked for anew.
//
// A command that was given up may be carried out later. Until a later one has made that impossible, what it would
// change is not answered from memory, and then it is asked for anew.
//
// Locks are such points too: SetLock commits, and what is known of the inode is then as new as the lock.
//
// # Locks and sessions
//
// Locks belong to the session and end with it. Every handle that was open on a file with locks then
// fails all writes with EIO until it is closed, and the owner's next lock fails once. Data that was
// stored through a mapping is not written in a later session either (see [Origin]).
//
// # What waits for what
//
// Read leases and open marks are given back from memory: nothing of it waits for the cluster. The observer may wait for pages
// under I/O, on a goroutine of its own and with no lock held. Reads therefore wait for no command: an inode that the leader knows to be open
// is not registered again by them, which would wait for one that takes its name. The exception is a file that itself, or whose removal, is pending: what is
// not known of it is asked for when the queue has got there, which may wait for others to give read leases back. Whatever else it waits for,
// the acknowledgement goes after ForgetTimeout. To give up an exclusive lease takes puts and a command on
// an inode that this session owns, for which the leader recalls nothing of anybody. So nothing that
// others wait for waits for others.
package client
