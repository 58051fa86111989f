// Package dirty is the write-back state of one file: the data and the attribute changes that the
// client has accepted and not yet committed.
//
// Its promise is that each accepted byte and attribute change is committed in order, or is reported
// as lost. In order means that chunks are committed oldest first, and that a later write of a byte
// always wins. A write may join an older open chunk, but only if no newer one overlaps it. Only a
// deleted file's changes, and writes whose caller gets an error, end silently.
//
// The package is pure. It has no lock, clock, goroutine or I/O. The caller serializes all calls,
// owns the memory, and sends the requests:
//
//	slot := f.Place(&w, stripeBytes)        // a write arrives
//	k := slot.Chunk                         // if nil, the caller adds a new one with f.Add
//	f.Fill(k, p[:slot.Take], &w, nowNS, stripeBytes)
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
// A chunk is appended if all its bytes were written with O_APPEND. It floats if it belongs at the
// end of the file, wherever that is at its commit. An appended chunk does not float while its
// session holds the exclusive lease, because then nobody else can move the end.
//
// To put a chunk is to store its bytes: as stripes on the servers, or as an inline extent that
// travels in the commit. A commit is the command that then makes the file refer to them. A file has
// at most one commit at a time.
//
// A session is the client's registration with the cluster. Dirty data belongs to one session, and
// is lost with it. The exclusive lease lets a session defer attribute changes too. A range lease
// covers a part of a file that several clients write, and a chunk under one is ranged. The leader
// recalls a lease when another client needs it, and the holder then commits and returns it.
//
// An absence is an outage so long that other clients have stopped waiting for a lease. A fence
// drops the changes of a user who has lost a lock during an absence, and reports that loss itself.
//
// To salvage a lost chunk is to copy it to the client's recovery directory. A queued copy is a
// small copy_file_range whose chunk borrows the stripes of its source. A rename of a closed file is
// queued until the file's data is committed; such changes of names are said to wait for the file.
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
//	| Finish: | PutDone               |
//	| put     v                       |
//	+----- Stored <-------------------+
//	again   |   ^  \
//	  Begin |   |   +--> (freed)  Finish: committed or lost
//	        v   | Finish
//	     Committing
//
//	Sealed, Committing --removed--> Dropped --PutDone, Finish--> (freed)
//	Open, Stored       --removed--> (freed)
//
// A chunk can be removed in any state: its put fails, its file is deleted, its session ends, or its
// user is fenced. A put or a commit may still be reading a sealed or committing one, so that keeps
// its buffer, as Dropped, until they end.
//
// # When a commit is refused
//
// [Commit.Outcome] maps the error to an [Outcome]. [File.Finish] makes the commit's chunks Stored,
// and then acts on the outcome. Their comments give the reasons.
//
//	outcome             the commit's chunks     later chunks            its attribute changes
//	Committed           freed                   stay                    done
//	PutAgain            put again               stay                    deferred again
//	Moved               moved to the new end    stay                    deferred again
//	Withdrawn           dropped if abandoned    dropped if abandoned    (it has none)
//	Withdrawn, split    dropped, or put again   dropped if abandoned    (it has none)
//	Lost, with chunks   lost                    stay                    deferred again
//	Lost, without       (it has none)           stay                    lost
//	LeaseLost           lost                    stay                    lost, with all later ones
//	Superseded, a log   float                   float                   deferred again
//	Superseded, others  lost                    lost                    lost, with all later ones
//	Fenced              freed                   stay                    lost to the fence
//
// A log is a file that still has a name, whose chunks are all appended, and whose commit neither
// floats nor truncates. A commit that starts with a deferred truncation loses its own attribute
// changes, and all later chunks and changes, if it is Lost or LeaseLost. Split is the one outcome
// that the caller handles by itself.
//
// # Attribute changes
//
// Changes are coalesced into one [Attrs], which is pending until a commit takes it, and sent until
// that commit finishes. It goes with the last chunk that was written before it, or alone if it is
// due and no such chunk is left.
//
// # Costs
//
// The backlog, which is the chunks that are not open, can have many thousands. Writes and
// successful commits do not look at it, and reads and stat use an index. Only failures walk it.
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
