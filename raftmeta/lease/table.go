package lease

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

// Kind is the kind of a key. The numbers are those of wire.RecallKind.
type Kind uint8

// The kinds. A session holds leases of Attr, Name, List and Names (that it may know some of a directory's names) and has
// Open inodes; Report and Exclusive are only recalled, since exclusive leases are part of the state, and so is Share: it
// tells who has an inode open that another opens it, where one of them may write.
const (
	Attr Kind = iota + 1
	Name
	List
	Open
	Report
	Exclusive
	Names
	Share
	Sync  // asks a session to commit all that it has buffered
	Range // ends its range leases on a file; see Ranges
	Locks // asks it to return its lock leases on a file, which are part of the state

	kindEnd
)

// kindNames are the kinds as metrics and transcripts say them.
var kindNames = [kindEnd]string{"", "attr", "name", "list", "open", "report", "exclusive", "names", "share", "sync", "range", "locks"}

// String is the kind's name.
func (k Kind) String() string { return kindNames[k] }

// Key is what a lease is of. Ino is the directory of a Name and of a List.
type Key struct {
	Name string
	Ino  cfs.Ino
	Kind Kind
	// Flush marks a Sync, or a Share between two writers. It ends only with an answer or with the session.
	Flush bool
	// Idle marks a Report that asks for the exclusive lease itself, unless the inode is open. With
	// Attr, it only asks whether the inode is open. With Sync, it asks only for access times.
	Idle bool
	// AttrsOnly marks the change or the recall of an Attr that leaves the content as it is.
	AttrsOnly bool
}

// Config is a table's bounds and times.
type Config struct {
	Term      uint64        // of the leader: epochs and ids of recalls rise with it
	LeaseTime time.Duration // after the arrival of a heartbeat
	ShareTime time.Duration // that a session which is there may take to commit what it has written to an inode that another opens
	AskAgain  time.Duration // between two deliveries of a recall
	MaxKeys   int           // leases of a session
	MaxAll    int           // leases and open records of all sessions; see limits.go
	MaxOpens  int           // open inodes of a session beyond its number of leases; see opens.go
	// StepWork is the number of records and recalls after which a step leaves its remaining work to
	// Table.Sweep. If it is zero, every call finishes its work.
	StepWork int
}

// Stats count what has happened.
type Stats struct {
	Recalls [Share + 1]uint64 // by kind
	Syncs   uint64            // recalls of kind Sync
	Ranges  uint64            // and of kind Range
	Locks   uint64            // and of kind Locks
	Lapses  uint64
	Refused uint64 // grants
	Shed    uint64 // records; their recalls are not in Recalls
}

// freeEntries bounds the entries that are kept for use again.
const freeEntries = 1024

// Table is the state of all leases under one leader. Times are since it began to lead.
type Table struct {
	Stats  Stats
	Ranges Ranges
	Slices TimeSlices

	cfg        Config
	counter    uint64 // of epochs and of recalls
	seq        uint64 // of holds
	ends       uint64 // changes that have ended
	sessions   map[cfs.SessionID]*session
	unattached map[cfs.SessionID]*session // they have not said yet what they have open
	recalled   map[cfs.SessionID]*session // with recalls
	asked      expiryQueue                // with awaited recalls that end with their leases
	groups     map[Key]*group             // those that requests may join
	keys       map[Key]*entry
	recalls    map[uint64]*Recall
	leases     int // including the detached ones
	opens      int // likewise
	detached   int // records of both kinds; see detach.go
	backlog    backlog
	free       []*entry

	// recallsByKey has the latest recall of each session and key. With a map for each session, a key
	// with 1,000 holders would make 1,000 maps grow in the same step.
	recallsByKey map[sessionKey]*Recall

	// broad are the sessions that count as having every inode open: the unattached, and those with too
	// many. broadWriters are those of them that may write.
	broad, broadWriters sessionSet
	scanCredit          int           // see makeRoom
	stalledUntil        time.Duration // see DiscountStall
	fanOut              int           // defaultFanOut, except in tests

	auditCredit int // see audit
}

type session struct {
	id       cfs.SessionID
	epoch    uint64
	adopted  bool          // the session has used the epoch
	deadline time.Duration // its leases last at least until then; see expired
	renewal  Renewal
	expiry   expiry
	ranged   map[cfs.Ino]struct{} // the files in which it has range leases
	leases   map[*entry]*hold
	opens    map[*entry]*hold
	recalls  int     // its keys in Table.recallsByKey
	first    *Recall // all recalls, the oldest first
	last     *Recall
	waiting  int                // recalls that somebody waits for and that end with the leases
	writes   bool               // it may have more inodes open for writing than it is known to have open
	sharing  map[cfs.Ino]asking // the Shares that it has not answered
	// untold: it may not have been told of all holds in its name, of inodes above toldTo; see Untold.
	untold bool
	toldTo cfs.Ino
	notify chan struct{}
	// snapshotLeases has its leases on the inodes of each snapshot, by slot.
	snapshotLeases map[uint16]map[*hold]struct{}
	suspended      bool // see Suspend
	absent         bool // see SetAbsent
	openList       openList
	lazyTimes      bool
	// missedShare is set if an open has not waited for the session since its epoch began.
	missedShare bool

	leaseAges, openAges ageList
	written             map[cfs.Ino]struct{} // the open records with hold.writes
	shed                shedder

	// See detach.go.
	ended              bool
	voidedAt, absentAt uint64  // Table.seq when its leases last ended, and its last absence began
	sharesVoidedAt     uint64  // replaces voidedAt for recalls of kind Share
	unswept            *Recall // the first recall that may be obsolete
	sweeping           bool    // a job advances unswept
	passes             []openPass
}

// entry is a key that somebody holds or changes.
type entry struct {
	key       Key
	holders   []*hold
	pending   int                // changes
	timesOnly int                // those of them that change only its times
	changer   cfs.SessionID      // whose all of them are; 0 where there are several
	queue     []*Change          // of a Name: in order of arrival
	openers   []*Wait            // of an Open: queries that wait for the changes to end
	mark      *Change            // the last that was added
	markedAll bool               // it was added without AttrsOnly
	active    int                // of an Open: the holders that are active
	taker     *Change            // of an Attr: it acquires the inode
	alone     *hold              // of an Open: the writer that was told that it is alone
	classEnds [awareReader]int32 // in holders
}

// hold is a session's lease of a key, or its open inode.
type hold struct {
	s    *session
	e    *entry
	seq  uint64 // what was read before it does not count
	at   int32  // in e.holders
	gone bool
	told bool // the session may know of it
	// contentOnly marks an Attr of which the session has kept only the content; see content.go.
	contentOnly bool
	earned      bool // an Attr that came with a change of the session
	queried     bool // it has come with the answer to a query

	// Of an Open; see setOpen.
	writes     bool
	active     bool // it writes, or has opened the file in order to
	aware      awareness
	class      class
	unawareSeq uint64 // the answers to earlier recalls do not raise aware

	lazyUntil time.Duration // see lazytimes.go

	older, newer *hold  // in an ageList
	shedID       uint64 // of the recall that sheds it
}

// NewTable makes an empty table.
func NewTable(cfg Config) *Table {
	t := &Table{cfg: cfg, sessions: map[cfs.SessionID]*session{}, unattached: map[cfs.SessionID]*session{}, recalled: map[cfs.SessionID]*session{},
		groups: map[Key]*group{}, keys: map[Key]*entry{}, recalls: map[uint64]*Recall{}, recallsByKey: map[sessionKey]*Recall{}, fanOut: defaultFanOut}
	t.backlog.budget = cfg.StepWork
	t.Ranges = Ranges{t: t, holds: map[cfs.Ino][]rangeHold{}, claims: map[cfs.Ino][]claim{}}
	return t
}

// next is a number that no leader has given before.
func (t *Table) next() uint64 {
	t.counter++
	return t.cfg.Term<<32 + t.counter
}

// AddSession adds a session: a fresh one has nothing open and no leases of an earlier leader.
func (t *Table) AddSession(id cfs.SessionID, fresh bool) {
	if t.sessions[id] != nil {
		return
	}
	s := &session{id: id, epoch: t.next(), leases: map[*entry]*hold{}, opens: map[*entry]*hold{}}
	t.sessions[id], s.renewal.leaseTime = s, t.cfg.LeaseTime
	s.written, s.shed.lastID = map[cfs.Ino]struct{}{}, shedIDBit|t.cfg.Term<<32
	if !fresh {
		t.unattached[id], s.untold = s, true
		t.setBroad(s, true, false)
	}
}

// setBroad records whether a session counts as having every inode open, and whether it may write to
// inodes that the table has no record of.
func (t *Table) setBroad(s *session, broad, writes bool) {
	s.writes = writes
	t.broad.put(s, broad)
	t.broadWriters.put(s, broad && writes)
}

// EndSession forgets a session that is gone from the state: nothing has to be waited for, or held, any more.
func (t *Table) EndSession(id cfs.SessionID) {
	s := t.sessions[id]
	if s == nil {
		return
	}
	delete(t.sessions, id)
	delete(t.unattached, id)
	t.setBroad(s, false, false)
	s.stopRenewal()
	for i := range s.ranged {
		t.Ranges.Return(id, i)
	}
	opens, count := s.openAges, len(s.opens)
	s.ended, s.opens, s.openAges, s.written = true, nil, ageList{}, nil
	s.shed.cancel()
	t.void(s)
	t.sweepRecords(opens, count)
	s.wake()
	t.audit()
}

// Known reports that a session is open.
func (t *Table) Known(id cfs.SessionID) bool { return t.sessions[id] != nil }

// IsEpoch reports whether a session is open, and has the given epoch now.
func (t *Table) IsEpoch(id cfs.SessionID, epoch uint64) bool {
	s := t.sessions[id]
	return s != nil && s.epoch == epoch
}

// Grace reports that leases of an earlier leader may still be in use.
func (t *Table) Grace(now time.Duration) bool { return len(t.unattached) > 0 && now < t.cfg.LeaseTime }

// Counts are the leases that a session has, and the inodes that it is known to have open.
func (t *Table) Counts(id cfs.SessionID) (leases, opens int) {
	if s := t.sessions[id]; s != nil {
		return len(s.leases), len(s.opens)
	}
	return 0, 0
}

// Sessions returns the number of sessions.
func (t *Table) Sessions() int { return len(t.sessions) }

// Leases returns the number of leases of all sessions, including those that await Sweep.
func (t *Table) Leases() int { return t.leases }

// Beat takes a confirmed heartbeat that arrived at a time, with the epoch that the session
// knows and the inodes that it has open, the first of them, so many as written says, for writing. It is the epoch that the session has now; false for
// no such session. One without an epoch says nothing of what was open under an earlier leader:
// that comes with the heartbeat by which the session adopts its epoch.
func (t *Table) Beat(id cfs.SessionID, epoch uint64, opens []cfs.Ino, written int, arrived, now time.Duration) (uint64, bool) {
	s := t.sessions[id]
	if s == nil {
		return 0, false
	}
	if !t.acceptsList(s, epoch) {
		return s.epoch, true
	}
	t.ListOpens(id, epoch, opens, written)
	if epoch == 0 {
		return s.epoch, true
	}
	t.endList(s)
	t.adopt(s)
	switch {
	case t.overdue(s, now) || t.needsList(s):
		t.renew(s)
	case s.missedShare:
		// The session may have learned of its epoch before that open, and cached pages without a
		// lease. Another epoch makes it compare them. The extension makes opens wait meanwhile.
		s.extend(arrived)
		t.void(s) // AdoptEarly would refuse that comparison while the session has leases.
		t.renew(s)
	default:
		s.extend(arrived)
	}
	t.audit()
	return s.epoch, true
}

// adopt notes that the session knows its epoch, and so has dropped what came before.
func (t *Table) adopt(s *session) {
	if !s.adopted {
		// The session has been using this epoch since it learned of it, so it must still get the
		// Shares of that time: nothing else drops the pages that it has cached without a lease.
		t.voidExceptShares(s, s.openList.since)
		s.adopted = true
	}
}

// renew gives the session a new epoch, under which it has no lease yet.
func (t *Table) renew(s *session) {
	s.stopRenewal()
	s.epoch, s.adopted, s.missedShare = t.next(), false, false
	s.shed.cancel()
	s.openList = openList{due: true, since: t.seq, earlier: min(len(s.opens), t.cfg.MaxKeys+t.cfg.MaxOpens)}
	s.wake()
}

// overdue reports that the session has not answered a recall for too long.
func (t *Table) overdue(s *session, now time.Duration) bool {
	if s.waiting == 0 {
		return false
	}
	for r := s.first; r != nil; r = r.later {
		if !r.lapses() || len(r.waits) == 0 || r.obsolete() {
			continue
		}
		if r.Key.Kind != Share {
			return now-max(r.at, t.stalledUntil) > t.cfg.LeaseTime/4
		}
		if now-max(s.asks(r.Key.Ino, now, t.cfg.LeaseTime), t.stalledUntil) > max(t.cfg.ShareTime, t.cfg.LeaseTime/4) {
			return true
		}
	}
	return false
}

// lapse ends the leases of a session whose time has passed while somebody waited.
func (t *Table) lapse(s *session) {
	t.Stats.Lapses++
	t.backlog.work++
	t.void(s)
	t.renew(s)
}

// Tick ends the expired leases that requests wait for. It returns the time of its next call, which
// is now if the step has spent its budget, or 0 if none is needed.
func (t *Table) Tick(now time.Duration) time.Duration {
	defer t.audit()
	for s := t.asked.first(now); s != nil; s = t.asked.first(now) {
		if now < s.deadline {
			return s.deadline
		}
		if t.backlog.exhausted() {
			return max(now, 1)
		}
		t.backlog.work++
		// A session that has lapsed or ended stays in the queue until its recalls are swept.
		if !t.sweepRecall(s) {
			t.lapse(s)
		}
	}
	return 0
}

// entry finds or makes the entry of a key.
func (t *Table) entry(k Key) *entry {
	e := t.keys[k]
	if e != nil {
		return e
	}
	if n := len(t.free); n > 0 {
		e, t.free = t.free[n-1], t.free[:n-1]
	} else {
		e = &entry{}
	}
	e.key = k
	t.keys[k] = e
	return e
}

// retire forgets an entry that nobody uses.
func (t *Table) retire(e *entry) {
	if len(e.holders) > 0 || e.pending > 0 || len(e.queue) > 0 || len(e.openers) > 0 {
		return
	}
	delete(t.keys, e.key)
	e.key, e.mark, e.changer = Key{}, nil, 0
	if len(t.free) < freeEntries {
		t.free = append(t.free, e)
	}
}

// of are the session's holds of a kind.
func (s *session) of(k Kind) map[*entry]*hold {
	if k == Open {
		return s.opens
	}
	return s.leases
}

func (t *Table) addHold(s *session, e *entry) *hold {
	t.seq++
	h := &hold{s: s, e: e, at: int32(len(e.holders)), seq: t.seq, class: awareReader}
	e.holders = append(e.holders, h)
	s.of(e.key.Kind)[e] = h
	s.agesOf(e.key.Kind).push(h)
	t.backlog.work++
	if e.key.Kind == Open {
		t.opens++
	} else {
		if invariants.Enabled {
			checkGrant(s, e)
		}
		t.leases++
		t.closeLeaseGroups(e.key)
		s.addSnapshotLease(h)
	}
	return h
}

func (t *Table) drop(h *hold) {
	if h.gone {
		return
	}
	e := h.e
	h.setActive(false)
	if h.moveTo(awareReader); e.alone == h {
		e.alone = nil
	}
	last := len(e.holders) - 1
	e.holders[h.at] = e.holders[last]
	e.holders[h.at].at = h.at
	e.holders[last] = nil
	e.holders = e.holders[:last]
	if h.detached() {
		t.detached-- // The session may have a new record of the same key.
	} else {
		h.s.remove(h)
	}
	if e.key.Kind == Open {
		t.opens--
	} else {
		t.leases--
	}
	t.backlog.work++
	h.gone = true
	t.retire(e)
}

// remove takes a record out of the session's indexes.
func (s *session) remove(h *hold) {
	k := &h.e.key
	delete(s.of(k.Kind), h.e)
	s.agesOf(k.Kind).remove(h)
	if k.Kind == Open {
		delete(s.written, k.Ino)
	} else {
		s.removeSnapshotLease(h)
	}
}

// addOpen records that a session has an inode open, and whether it may write to it. A new hold has
// the given awareness. The hold is nil if the session has too many.
func (t *Table) addOpen(s *session, i cfs.Ino, writes bool, a awareness) (h *hold, added bool) {
	k := Key{Kind: Open, Ino: i}
	if h := s.opens[t.keys[k]]; h != nil {
		t.touch(h)
		t.setOpen(h, h.writes || writes, h.aware)
		h.setActive(h.active || writes)
		return h, false
	}
	if t.opensFull(s) {
		s.openList.overflowed = true
		t.setBroad(s, true, s.writes || writes)
		return nil, false
	}
	h = t.addHold(s, t.entry(k))
	h.unawareSeq = t.seq
	t.setOpen(h, writes, a)
	h.setActive(writes)
	return h, true
}

// Closed notes that a session has an inode open no more.
func (t *Table) Closed(id cfs.SessionID, i cfs.Ino) {
	s, e := t.sessions[id], t.keys[Key{Kind: Open, Ino: i}]
	if s == nil || e == nil {
		return
	}
	if h := s.opens[e]; h != nil {
		t.drop(h)
	}
}
