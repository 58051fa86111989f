// Package holders finds the sessions that have exclusive leases in a tree.
//
// The state records an exclusive lease only in its inode. An [Index] is the leader's copy of those
// records by session, so that a search need not read a large tree:
//
//	x := holders.New()
//	x.Add(id, holders.Complete)
//	x.Apply(changes)                             // after each run of log entries
//	ids, err := x.Find(view, roots, renamer)
//
// A session's entry is complete if it has all leases of the session. A new leader sees only the
// inodes that change in its term, so the entry of an older session is incomplete until its client
// has listed its leases for [Index.Load]. Clients of 0.6.0 and older never do.
//
// The methods are safe for concurrent use. The Raft loop calls Add, Remove and Apply, so the lock
// is never held during a read of the state, or for more than one session's leases.
package holders

import (
	"maps"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// maxLeases bounds the index, at about 50 bytes for each. An entry that would exceed it becomes
	// incomplete.
	maxLeases = 2 << 20
	// maxWalk is the number of directory entries that a search reads to rule out the sessions whose
	// entries are incomplete.
	maxWalk = 64 << 10
	// loadBatch is the number of inodes that Load adds in one hold of the lock.
	loadBatch = 1024
)

// Knowledge says whether the index has all leases of a session.
type Knowledge bool

// The values of Knowledge.
const (
	Incomplete Knowledge = false
	Complete   Knowledge = true
)

// View calls a function with the current state.
type View func(func(fsm.Reader) error) error

// Index has the places of the sessions' exclusive leases.
type Index struct {
	maxLeases, maxWalk int // the constants, except in tests

	mu         sync.Mutex
	sessions   map[cfs.SessionID]*entry
	leases     int // of all entries
	anchors    int // likewise
	incomplete int // entries
}

// entry has the leases of one session.
type entry struct {
	complete Knowledge
	anchorOf map[cfs.Ino]cfs.Ino // by leased inode
	leasesAt map[cfs.Ino]int     // by anchor
	// changed has the inodes that commands have written since a Load began. It is nil outside one.
	changed map[cfs.Ino]bool
}

// New returns an empty index.
func New() *Index {
	return &Index{maxLeases: maxLeases, maxWalk: maxWalk, sessions: map[cfs.SessionID]*entry{}}
}

// Add gives a session an empty entry, in place of any that it has.
func (x *Index) Add(id cfs.SessionID, k Knowledge) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.addLocked(id, k)
}

func (x *Index) addLocked(id cfs.SessionID, k Knowledge) {
	x.removeLocked(id)
	x.sessions[id] = &entry{complete: k, anchorOf: map[cfs.Ino]cfs.Ino{}, leasesAt: map[cfs.Ino]int{}}
	if k == Incomplete {
		x.incomplete++
	}
}

// Remove forgets a session whose leases no longer bind the others.
func (x *Index) Remove(id cfs.SessionID) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.removeLocked(id)
}

func (x *Index) removeLocked(id cfs.SessionID) {
	e := x.sessions[id]
	if e == nil {
		return
	}
	delete(x.sessions, id)
	x.leases -= len(e.anchorOf)
	x.anchors -= len(e.leasesAt)
	if e.complete == Incomplete {
		x.incomplete--
	}
}

// Change is the new place of an inode that a command has written.
type Change struct {
	fsm.LeasePlace
	By cfs.SessionID // the command's session, or 0
}

// Apply records changes that are visible in the state. The leader calls it before it answers their
// commands, so that no client uses a lease that a complete entry lacks.
func (x *Index) Apply(changes []Change) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, c := range changes {
		// Only the holder ends a lease, because any other session must recall it first.
		if e := x.sessions[c.By]; e != nil && c.Holder != c.By {
			e.noteChange(c.Ino)
			x.dropLocked(e, c.Ino)
		}
		if e := x.sessions[c.Holder]; e != nil {
			e.noteChange(c.Ino)
			x.putLocked(e, c.LeasePlace)
		}
	}
}

func (e *entry) noteChange(i cfs.Ino) {
	if e.changed != nil {
		e.changed[i] = true
	}
}

func (x *Index) putLocked(e *entry, p fsm.LeasePlace) {
	if e.anchorOf[p.Ino] == p.Anchor {
		return
	}
	x.dropLocked(e, p.Ino)
	if x.leases >= x.maxLeases {
		x.addLocked(p.Holder, Incomplete)
		return
	}
	e.anchorOf[p.Ino] = p.Anchor
	x.leases++
	e.leasesAt[p.Anchor]++
	if e.leasesAt[p.Anchor] == 1 {
		x.anchors++
	}
}

func (x *Index) dropLocked(e *entry, i cfs.Ino) {
	anchor, ok := e.anchorOf[i]
	if !ok {
		return
	}
	delete(e.anchorOf, i)
	x.leases--
	e.leasesAt[anchor]--
	if e.leasesAt[anchor] == 0 {
		delete(e.leasesAt, anchor)
		x.anchors--
	}
}

// NeedsList reports whether a session's client should list its leases.
func (x *Index) NeedsList(id cfs.SessionID) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.needsListLocked(x.sessions[id])
}

func (x *Index) needsListLocked(e *entry) bool {
	hasRoom := x.leases <= x.maxLeases/2 // A fuller index would soon drop the entry again.
	return e != nil && e.complete == Incomplete && e.changed == nil && hasRoom
}

// Load completes a session's entry with the inodes that its client has listed in this term. It
// does nothing unless the entry needs a list.
func (x *Index) Load(view View, id cfs.SessionID, listed []cfs.Ino) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	e := x.sessions[id]
	if !x.needsListLocked(e) {
		return nil
	}
	e.changed = map[cfs.Ino]bool{}
	defer func() { e.changed = nil }()
	for batch := range slices.Chunk(listed, loadBatch) {
		var places []fsm.LeasePlace
		x.mu.Unlock()
		err := view(func(r fsm.Reader) (err error) {
			places, err = fsm.LeasePlaces(r, batch)
			return err
		})
		x.mu.Lock()
		if err != nil {
			return err
		}
		for _, p := range places {
			// A command may have moved the inode, or returned its lease, after the read.
			if x.sessions[id] == e && p.Holder == id && !e.changed[p.Ino] {
				x.putLocked(e, p)
			}
		}
	}
	if x.sessions[id] == e {
		e.complete = Complete
		x.incomplete--
	}
	return nil
}

// HasOthers reports whether any session but one may have an exclusive lease.
func (x *Index) HasOthers(except cfs.SessionID) bool {
	anchors, incomplete := x.countOthers(except)
	return anchors > 0 || incomplete > 0
}

func (x *Index) countOthers(except cfs.SessionID) (anchors, incomplete int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	anchors, incomplete = x.anchors, x.incomplete
	if e := x.sessions[except]; e != nil {
		anchors -= len(e.leasesAt)
		if e.complete == Incomplete {
			incomplete--
		}
	}
	return anchors, incomplete
}

// Find returns the sessions, apart from one, that have an exclusive lease on a root or below one.
// If the trees are too large for a walk, it also returns those whose entries are incomplete.
//
// It walks the trees down until that has cost as much as walking up from the other sessions' leases
// would, and then does that instead. So its cost follows the smaller of the two.
func (x *Index) Find(view View, roots []cfs.Ino, except cfs.SessionID) (found []cfs.SessionID, _ error) {
	limit, incomplete := x.countOthers(except)
	if incomplete > 0 {
		limit = max(limit, x.maxWalk)
	}
	var complete bool
	err := view(func(r fsm.Reader) (err error) {
		found, complete, err = fsm.HoldersIn(r, roots, limit)
		return err
	})
	if err == nil && !complete {
		found, err = x.walkUp(view, roots, except)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.DeleteFunc(found, func(id cfs.SessionID) bool { return id == except || x.sessions[id] == nil }), err
}

func (x *Index) walkUp(view View, roots []cfs.Ino, except cfs.SessionID) (found []cfs.SessionID, _ error) {
	x.mu.Lock()
	ids := slices.Collect(maps.Keys(x.sessions))
	x.mu.Unlock()
	ids = slices.DeleteFunc(ids, func(id cfs.SessionID) bool { return id == except })
	slices.Sort(ids)
	// The anchors are copied before the view is taken. An older view could lack a new directory that
	// has since become a session's only anchor in the trees.
	anchors, known := make([][]cfs.Ino, len(ids)), make([]Knowledge, len(ids))
	for k, id := range ids {
		anchors[k], known[k] = x.anchorsOf(id)
	}
	err := view(func(r fsm.Reader) error {
		trees := fsm.NewTrees(r, roots)
		for k, id := range ids {
			if known[k] == Incomplete || slices.ContainsFunc(anchors[k], trees.Contain) {
				found = append(found, id)
			}
		}
		return trees.Err()
	})
	return found, err
}

func (x *Index) anchorsOf(id cfs.SessionID) ([]cfs.Ino, Knowledge) {
	x.mu.Lock()
	defer x.mu.Unlock()
	e := x.sessions[id]
	if e == nil {
		return nil, Complete
	}
	return slices.Collect(maps.Keys(e.leasesAt)), e.complete
}
