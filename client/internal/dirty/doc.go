// Package dirty is the write-back state of one file: the data and the attribute changes that the
// client has accepted and not yet committed.
//
// Its promise is that each accepted byte and attribute change is committed, in the order in which
// it was accepted, or is reported as lost. Only a deleted file's changes, and writes whose caller
// gets an error, end silently.
//
// The package is pure. It has no lock, clock, goroutine or I/O. The caller serializes all calls,
// owns the memory, and sends the requests:
//
//	slot := f.Place(&w, stripeBytes)        // a write arrives
//	k := slot.Chunk                         // if nil, the caller adds a new one with f.Add
//	f.Fill(k, p[:slot.Take], &w, stripeBytes)
//
//	sealed := f.Seal(f.Mark(), true, session) // fsync
//	...                                     // the caller puts them, and calls SetLocation
//	f.PutDone(env, sealed, err)
//
//	if ops := f.Begin(&c, &conditions); ops != nil {
//		...                             // the caller sends ops
//		f.Finish(env, &c, Reply{Err: err, Size: size})
//	}
//
// # Terms
//
// A chunk is a contiguous run of dirty bytes, at most one stripe long. A later chunk covers an
// earlier one. Its [Mode] says where it belongs in the file, and whether its writer has returned.
//
// To put a chunk is to store its bytes: as stripes on the servers, or as an inline extent that
// travels in the commit. A commit is the command that then makes the file refer to them. A file has
// at most one commit at a time.
//
// A session is the client's registration with the cluster. Dirty data belongs to one session, and
// is lost with it. The exclusive lease lets a session defer attribute changes too. An absence is an
// outage so long that other clients have stopped waiting for that lease. A fence drops the changes
// of a user who has lost a lock during an absence.
//
// # The states of a chunk
//
//	         Add
//	          |
//	          v
//	        Open ---------------------+  Fill changes only an open chunk.
//	          |                       |
//	          | Seal                  | Seal, if its bytes are stored already
//	          v                       | (a queued copy)
//	+----> Sealed                     |
//	|         |                       |
//	|         | PutDone               |
//	|         v                       |
//	|      Stored <-------------------+
//	|       |   ^
//	| Begin |   | Finish: Moved, Withdrawn, or Superseded for appended data
//	|       v   |
//	+---- Committing
//	Finish:   |
//	PutAgain  | Finish: Committed, or any outcome that loses it
//	          v
//	       (freed)
//
// A chunk can leave the file in any state: its put fails, its file is deleted, its session ends,
// or its user is fenced. An open or stored chunk is then freed at once. A put or a commit may still
// be reading a sealed or committing one, so that becomes Dropped, and PutDone or Finish frees it.
//
// # When a commit is refused
//
// [Commit.Outcome] maps the error to an [Outcome], and [File.Finish] acts on that. Their comments
// give the reasons.
//
//	outcome     the commit's chunks        later chunks   its attribute changes
//	Committed   freed                      stay           done
//	PutAgain    sealed, and put again      stay           deferred again
//	Moved       stored, at the new end     stay           deferred again
//	Withdrawn   stored, unless abandoned   the same       (it has none)
//	Lost        lost                       stay           deferred again; lost without chunks
//	LeaseLost   lost                       stay           lost, with all later ones
//	Superseded  lost; Moved if all chunks  lost; or they  lost, with all later ones;
//	            were appended              follow         or deferred again
//	Fenced      freed                      stay           done; the fence reported all of it
//
// A commit that starts with a deferred truncation loses all later chunks and changes too if it is
// Lost or LeaseLost. Split is the one outcome that the caller handles by itself.
//
// # Attribute changes
//
// Changes are coalesced into one [Attrs], which is pending until a commit takes it, and sent until
// that commit finishes. It goes with the last chunk that was written before it, or alone if it is
// due and no such chunk is left.
//
// # Invariants
//
// [File.Verify] checks these. The client calls it in builds with the tag invariants.
//
//  1. The chunks are in the order of their creation, and each has its buffer.
//  2. Ranged chunks precede the others.
//  3. The committing chunks are the oldest, and belong to the file's one commit.
//  4. The open chunks are the newest, and there are at most MaxOpen. So a write finds its chunk
//     without looking at the backlog.
//  5. Every attribute change is pending, sent or done, so a flush cannot wait for ever.
package dirty
