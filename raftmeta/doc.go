// Package raftmeta is the metadata service of one server: the shell around
// go.etcd.io/raft/v3 that turns package fsm, which is pure, into a replicated,
// durable and linearizable namespace. Every voter runs one Node.
//
// # Shape
//
// One goroutine, the loop (loop.go), owns the Raft state and the log. It takes all waiting inputs
// (messages, proposals, reads, ticks), hands them to Raft, and handles what Raft makes ready
// (ready.go): one write and one fdatasync for all new entries, and messages to the other voters,
// before that sync on the leader and after it on a follower. Commits therefore batch by themselves.
//
// Committed entries wait in a backlog (backlog.go). The apply thread (applythread.go) executes them
// in runs of bounded work, each with one batch of the state store (apply.go), while the loop goes on
// sending heartbeats. During a sync, it executes entries whose batch stays invisible until they are
// committed.
//
// The state store has no log of its own: the Raft log is replayed over
// the applied index that the store holds, and is truncated (compact.go) only
// below an applied index that has been flushed.
//
//	entry.go     an entry's bytes
//	propose.go   commands: checks, waiting, answering; admit.go queues them first
//	reaper.go    deletions and migrations in the background
//	read.go      queries: a view of the store, of a node that leads for certain: by a round of ReadIndex, or since the last one (leaderlease.go)
//	leases.go    commands wait for other sessions' leases (package lease), behind.go says of what
//	grant.go     queries get leases, and ask those who own what they see
//	retain.go    leases for the pages that a client has kept from an earlier epoch
//	recall.go    recalls on their way to sessions, and their answers
//	sync.go      making every session commit, for snapshots and backups
//	peer.go      messages to and from the other voters
//	retention.go the compacted log on disk, for members that lag
//	snapshot.go  the whole state to a voter that the log no longer helps
//	current.go   which state directory is the valid one, across crashes
//	leaderstate.go the soft state and the services of one term; sessions.go follows the sessions
//	servicelog.go the node as the services see it; confchange.go changes the Raft membership
//	services.go  requests for the services; admin.go dispatches the administrator's verbs
//	sessionkeeper.go when a silent session ends; sessiontable.go has the timers
//	replaykeeper.go the return of an absent session; losslog.go has what clients could not commit
//	top.go       what a node has done, for people who look at it
//	locks.go     waits for locks, and whether they would ever end
//	members.go   who votes, and changes of that
//	standing.go  whether this replica's directory is trusted
//	recover.go   recovery from one replica, and the fence against replicas from before it
//	space.go     a disk that is full or slow; reserve.go says what may still be committed
//	damage.go    a corrupt store, which rebuild.go replaces with a copy
//	peerhealth.go which voters can append, and which can take over
//	serve.go     requests from the wire
//	servemap.go  the cluster map for clients
//	open.go      start: recovery and its checks
//	bulk.go      a large namespace made as the voters' state, to be measured
//
// # Services
//
// Features that need no access to Raft are packages below internal. Each reaches the node only
// through control.Log or what it declares itself, and is tested without a cluster.
//
//	control     that interface, and the control loop, which runs the leader's periodic tasks
//	topology    node liveness, devices, placement groups, jobs, voters, the feature level
//	auth        enrolment, tokens, access keys, data keys, authorization by role
//	volumes     volumes, snapshots and their schedules
//	backups     metadata backups
//	journal     readers and consumers of the change journal
//	statecheck  consistency checks of a replica
//	diskmon     the metadata disk's free space, reserve and latency
//	nameindex   case-insensitive lookups
//	deletefeed  each server's part of the delete feed
//	admission   the order in which commands enter the log
//	scanbudget  the pace of background scans
//
// To add a background job, create its service in leaderState.createServices, and list its periodic
// step in leaderState.tasks. If it waits for clients or runs for long, start a goroutine for it in
// startLeading instead. Its context ends with the term.
//
// # Who waits for whom
//
// The loop waits for the apply thread for at most applyPatience, unless the membership changes, a
// snapshot replaces the state (running queries finish first), or the thread hangs. It writes messages to
// the other voters' sockets itself, as one-way frames, which never wait for the
// peer; a connection's reader puts those that come into the loop's inbox, and
// drops what has no room there. Handlers wait for the
// loop through channels with room for one answer, so the loop never blocks on
// a handler. Services propose as clients do, and never hold a lock that the Raft loop takes while
// they do. Only the control loop changes nodes, devices and jobs, also for an administrator.
// Lock order: lockWaits.turn, then a view of the state, then lockWaits.mu; the loop
// takes lockWaits.mu only briefly. It waits for leases.mu only when sessions or absences begin or
// end. Otherwise it and the heartbeats leave their work to deferredWork if that lock is busy.
// sessionTable.mu is a leaf, which may be taken under leases.mu or ledger.mu.
//
// # Session invariants
//
// A session is suspended when it times out, and a heartbeat resumes it. It is fenced once the
// leader has decided to end it. Builds with package invariants enabled check every change:
//
//  1. After each batch of log entries, the leader's session, key and lease tables have exactly the
//     sessions of the state.
//  2. Unless it is fenced, a session is suspended only if it was past its timeout in two
//     consecutive rounds of the control loop, with no heartbeat between them.
//  3. A fenced session stays fenced for the rest of the term.
//  4. A fenced session is neither renewed nor resumed.
//
// # Membership
//
// The members (voters, and learners that become voters) are rows of the state, changed by
// Raft's own entries, one member at a time; Raft's membership is that of the rows at the applied
// index, after a start too. A cluster begins with its seeds, at log index 1: whoever has no state is
// before that, and is given one by a snapshot, never entries alone. A learner that has caught up is
// made a voter by the control loop, and the voter that it replaces goes after that. The leader
// hands its leadership over before it goes itself. A replica that is removed ends with ErrRemoved,
// when it applies that, or asks where it stands (it does wherever it hears of no leader). A voter that was off
// during a change follows whoever leads since, and votes for it: requests are taken from any server, which says in
// its messages where it is reached, and answers only from members.
//
// Each start of a replica has a name, which the leader records if the name recorded before is one that
// the directory knows (standing.go). So these are refused, as Conflict:
//
//   - an empty directory of a member whose start the leader has recorded: by any leader; before there is one it
//     does not vote, unless every seed says that the cluster is being made;
//   - a copy of a directory from before its last start: by any leader;
//   - a copy from when this node was the only voter, where the server remembers others (Config.Known) and one of them
//     answers within alonePatience;
//   - a copy from since its last start: by the leader that had its acknowledgements, or because
//     Raft finds that the log ends before what is committed.
//
// Not found are: a copy from since the last start under a leader elected later, where the log is within
// what that leader still sends (it catches up then; it could have voted before the leader heard of it); an
// old copy that votes while no leader is there; a directory lost before its first start was recorded; and the
// loss of a majority of the seeds' directories while the others are off.
//
// # Failure
//
// A log that cannot be written, an entry that cannot be understood or a state
// store that contradicts itself or finds no room on its disk ends the Node: it answers nothing any more, Err
// says why, and Done is closed. It never acknowledges what is not durable on a
// majority.
package raftmeta
