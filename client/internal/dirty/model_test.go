package dirty

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

var modelSeeds = flag.Int("model.seeds", 3000, "the number of random histories that TestModel checks")

// The model's file is tiny, so that its writes overlap, and its chunks fill up.
const (
	modelStripe   = 16
	modelFileSize = 96
	// modelSteps keeps the number of changes below foreignByte.
	modelSteps = 200
	// Each byte of a write has the number of that change, apart from these.
	foreignByte = 254 // another client has appended it
	freedByte   = 255 // its buffer has been freed
)

// change is a write or an attribute change. Changes are numbered from 1, in order.
type change struct {
	number  byte
	mark    Mark
	session Session
	losses  int // how many had been reported before it

	// A write.
	off     uint64
	size    int
	mode    Mode
	request *Request

	// An attribute change sets the UID to its number.
	isAttr, empties bool

	accepted bool // its call has succeeded
	checked  bool
}

// model plays the client around a File, and the cluster behind it.
type model struct {
	t   *testing.T
	rng *rand.Rand
	// appends selects a history of appends beside another client. The others overwrite. Both truncate.
	appends bool

	f       File
	session Session
	ending  []Session // replaced, but not yet passed to EndSession
	lease   cfs.SessionID
	// leaseTakenAway is set once the client has dropped the lease without telling the File. Pending
	// attribute changes are then committed as ordinary ones.
	leaseTakenAway bool
	// returnAfter is not nil while the lease is being returned.
	returnAfter *Mark
	size        uint64 // the committed size that the client knows

	changes   []*change
	requests  []*change // whose calls have not returned
	abandoned map[*Request]bool
	puts      [][]*Chunk
	commit    *Commit
	command   []cfs.Op
	fenced    bool // the commit
	unfreed   map[*Chunk]bool
	// movedFrom is the length of the file when the last commit was refused as Moved, or nil.
	movedFrom *int

	leader modelLeader

	// What the File has reported.
	losses        int
	salvagedAt    map[uint64]byte // the newest change at each offset
	salvagedBytes map[byte]int

	outcomes map[Outcome]int
	history  []string
}

func (m *model) logf(format string, args ...any) {
	m.history = append(m.history, fmt.Sprintf(format, args...))
}

func (m *model) fatalf(format string, args ...any) {
	m.t.Helper()
	for _, line := range m.history {
		m.t.Log(line)
	}
	m.t.Fatalf(format, args...)
}

func (m *model) oneIn(n int) bool { return m.rng.IntN(n) == 0 }

// Free implements Env. It poisons the buffer, which the leader would notice in an inline extent.
func (m *model) Free(k *Chunk) {
	if !m.unfreed[k] {
		m.fatalf("chunk %d is freed twice", k.seq)
	}
	inPut := slices.ContainsFunc(m.puts, func(put []*Chunk) bool { return slices.Contains(put, k) })
	inCommit := m.commit != nil && slices.Contains(m.commit.chunks, k)
	if inPut || inCommit {
		m.fatalf("chunk %d is freed while it is being sent", k.seq)
	}
	delete(m.unfreed, k)
	copy(k.data, bytes.Repeat([]byte{freedByte}, k.Len()))
}

// Salvage implements Env.
func (m *model) Salvage(k *Chunk, _ error) {
	for i, number := range k.Data() {
		if number == freedByte || m.changes[number-1].session != k.key.Session {
			m.fatalf("a lost chunk of session %d has byte %d", k.key.Session.ID, number)
		}
		at := k.Off() + uint64(i)
		m.salvagedAt[at] = max(m.salvagedAt[at], number)
		m.salvagedBytes[number]++
	}
}

// Lose implements Env.
func (m *model) Lose(error) { m.losses++ }

// ReleaseNames implements Env.
func (m *model) ReleaseNames() {
	if m.f.HasData() {
		m.fatalf("names may overtake data")
	}
}

// PutAgain implements Env.
func (m *model) PutAgain(chunks []*Chunk) {
	if len(chunks) > 0 {
		m.puts = append(m.puts, slices.Clone(chunks))
	}
}

// IsAbandoned implements Env.
func (m *model) IsAbandoned(r *Request) bool { return m.abandoned[r] }

func (m *model) newChange() *change {
	c := &change{number: byte(len(m.changes) + 1), session: m.session, losses: m.losses}
	m.changes = append(m.changes, c)
	return c
}

func (m *model) write() {
	c := m.newChange()
	c.size, c.off = 1+m.rng.IntN(modelStripe*3/2), m.rng.Uint64N(modelFileSize)
	placement := AtOffset
	switch {
	case m.appends:
		c.off = m.f.End(m.size)
		// A lease that has lapsed in an outage no longer fixes the end, and may become valid again.
		if m.lease != m.session.ID || m.oneIn(4) {
			placement = []Placement{AtEnd, AtContendedEnd}[m.rng.IntN(2)]
		}
	case m.lease == 0 && m.f.MayAddRanged() && m.oneIn(2):
		placement = InLeasedRange
	}
	c.mode = ModeOf(placement, m.oneIn(4))
	if c.accepted = m.lease != 0 || !m.oneIn(3); !c.accepted {
		c.request = new(Request)
		m.requests = append(m.requests, c)
	}
	m.logf("write %d: %d bytes at %d, mode %d, accepted %v", c.number, c.size, c.off, c.mode, c.accepted)

	p := bytes.Repeat([]byte{c.number}, c.size)
	w := Write{Key: Key{m.session, c.mode, c.request}, Off: c.off, Len: c.size, Appends: m.appends}
	for w.Len > 0 {
		slot := m.f.Place(&w, modelStripe)
		k := slot.Chunk
		if slot.SealFirst || k == nil && m.f.IsCrowded(w.Mode, modelStripe) {
			m.seal(m.f.Mark(), false)
		}
		if k == nil {
			k = new(Chunk)
			m.unfreed[k] = true
			m.f.Add(k, &w, make([]byte, slot.Buffer), time.Time{})
		} else if slot.Buffer > 0 {
			k.Grow(make([]byte, slot.Buffer))
		}
		if m.f.Fill(k, p[:slot.Take], &w, int64(c.number), modelStripe) {
			m.seal(k.Mark(), false)
		}
		w.Off, w.Len, w.Begun = w.Off+uint64(slot.Take), w.Len-slot.Take, true
	}
	c.mark = m.f.Mark()
}

func (m *model) setAttr() {
	to := cfs.Attr{UID: uint32(len(m.changes) + 1)}
	asked := Change{Mask: cfs.SetUID, To: &to}
	committed := cfs.Attr{Size: m.size}
	empties := m.f.End(m.size) > 0 && m.oneIn(2)
	if empties {
		asked.Mask |= cfs.SetSize
	}
	if m.lease != m.session.ID || m.returnAfter != nil || !m.f.MayDefer(asked, &committed, true) {
		return
	}
	c := m.newChange()
	m.logf("set attributes %d, empties %v", c.number, empties)
	m.f.Defer(asked, &committed, 0, time.Unix(0, int64(c.number)))
	c.isAttr, c.empties, c.accepted, c.mark = true, empties, true, m.f.Mark()
}

func (m *model) seal(upTo Mark, attrs bool) {
	for _, k := range m.f.Seal(upTo, attrs, m.session) {
		m.puts = append(m.puts, []*Chunk{k})
	}
}

func (m *model) finishPut(mayFail bool) {
	if len(m.puts) == 0 {
		return
	}
	i := m.rng.IntN(len(m.puts))
	chunks := m.puts[i]
	m.puts = slices.Delete(m.puts, i, i+1)
	var err error
	if mayFail && m.oneIn(30) {
		err = cfs.IO
	}
	for _, k := range chunks {
		if k.key.Session != m.session {
			err = cfs.NoSession
		}
		k.SetLocation([]cfs.Extent{m.leader.store(k, m.oneIn(2))}, nil)
	}
	m.logf("put of chunk %d: %v", chunks[0].seq, err)
	m.f.PutDone(m, chunks, err)
}

// advance starts the next commit, as the client does after every event.
func (m *model) advance() {
	cond := Conditions{
		Attr: cfs.Attr{Ino: 1, Size: m.size}, Session: m.session, Lease: m.lease, ReturnWaitsForData: m.oneIn(2),
		StripeBytes: modelStripe, MaxExtents: 3, MaxInlineBytes: 2 * modelStripe,
	}
	if m.returnAfter != nil {
		cond.Returning, cond.ReturnAfter = true, *m.returnAfter
	}
	c := new(Commit)
	command := m.f.Begin(c, &cond)
	if command == nil {
		return
	}
	if m.commit != nil {
		m.fatalf("two commits at once")
	}
	if cond.ReturnWaitsForData && c.ReturnsLease() && c.HasChanges() {
		m.fatalf("the return of the lease waits for its own commit")
	}
	m.logf("commit of %d chunks, empties %v, attributes %v, returns lease %v", len(c.chunks), c.empties, c.hasAttrs, c.returnsLease)
	m.commit, m.command, m.fenced = c, command, false
}

func (m *model) finishCommit(mayFail bool) {
	c := m.commit
	if c == nil {
		return
	}
	err := m.reply(mayFail)
	if c.Outcome(err) == Split {
		m.outcomes[Split]++
		c.BeginSplit()
		err = m.sendInParts()
	}
	outcome := c.Outcome(err)
	if m.fenced && err != nil {
		outcome = Fenced
	}
	m.outcomes[outcome]++
	m.logf("reply: %v", err)
	m.checkProgress(outcome)

	m.commit, m.size = nil, uint64(len(m.leader.content))
	switch m.f.Finish(m, c, Reply{Err: err, Fenced: m.fenced, Size: m.size}) {
	case SealForAttrs:
		m.seal(Mark{}, true)
	case LeaseReturned:
		if m.returnAfter != nil && !m.f.IsDone(*m.returnAfter) {
			m.fatalf("the lease is returned before its changes")
		}
		m.forgetLease(c.session)
	case ForgetLease:
		m.forgetLease(c.session)
	}
}

// checkProgress checks that an append is refused again only if the file has changed again. A later
// fault could end such a loop, and so hide it from the final flush.
func (m *model) checkProgress(outcome Outcome) {
	size, last := len(m.leader.content), m.movedFrom
	m.movedFrom = nil
	if outcome != Moved {
		return
	}
	if last != nil && *last == size {
		m.fatalf("an append is refused twice for the same size")
	}
	m.movedFrom = &size
}

func (m *model) forgetLease(s Session) {
	if m.lease == s.ID {
		m.lease, m.leader.lease, m.returnAfter = 0, 0, nil
	}
}

// endRequest lets the call of a gateway's write return.
func (m *model) endRequest(mayAbandon bool) {
	if len(m.requests) == 0 {
		return
	}
	c := m.requests[0]
	switch {
	case c.request.Dropped() || mayAbandon && m.oneIn(3):
		m.logf("abandon %d", c.number)
		m.abandoned[c.request] = true
		m.f.Abandon(m, c.request)
	case m.f.IsDone(c.mark):
		m.f.Acknowledge(c.request)
		c.accepted = true
	default:
		m.seal(c.mark, false)
		return
	}
	m.requests = m.requests[1:]
}

// disturb is one of the rare events.
func (m *model) disturb() {
	switch m.rng.IntN(6) {
	case 0:
		m.logf("new session")
		m.ending = append(m.ending, m.session)
		m.session.ID++
	case 1:
		m.logf("fence")
		m.fenced = m.commit != nil && m.commit.HasChanges()
		if !m.f.IsEmpty() {
			m.f.Drop(m, cfs.IO)
		}
	case 2:
		m.logf("the leader ends the lease")
		m.leader.lease = 0
	case 3:
		if m.lease != 0 && m.returnAfter == nil {
			m.logf("recall")
			m.returnAfter = new(m.f.Mark())
			m.seal(m.f.Mark(), true)
		}
	case 4:
		if m.lease != 0 && m.leader.lease == 0 {
			m.logf("a queued operation finds the lease lost")
			m.leaseTakenAway = true
			m.forgetLease(Session{ID: m.lease})
		}
	case 5:
		if m.lease == 0 && m.f.IsEmpty() && m.commit == nil && len(m.ending) == 0 {
			m.logf("new lease")
			m.lease, m.leader.lease, m.size = m.session.ID, m.session.ID, uint64(len(m.leader.content))
		}
	}
}

func (m *model) endSessions() {
	for _, s := range m.ending {
		m.logf("end of session %d", s.ID)
		m.f.EndSession(m, s, cfs.NoSession)
		m.forgetLease(s)
	}
	m.ending = nil
}

// check verifies the promise of the package for each change that a flush would no longer wait for.
func (m *model) check() {
	if err := m.f.Verify(); err != nil {
		m.fatalf("%v", err)
	}
	for _, c := range m.changes {
		if c.checked || !c.accepted || !m.f.IsDone(c.mark) {
			continue
		}
		c.checked = true
		reported := m.losses > c.losses
		switch {
		case c.isAttr:
			if m.leader.uid < uint32(c.number) && !reported {
				m.fatalf("attribute change %d is neither committed nor reported", c.number)
			}
		case m.appends:
			committed, salvaged := m.leader.count(c.number), m.salvagedBytes[c.number]
			if committed > c.size || committed+salvaged < c.size || salvaged > 0 && !reported {
				m.fatalf("of append %d, %d bytes are committed and %d lost", c.number, committed, salvaged)
			}
		default:
			for at := c.off; at < c.off+uint64(c.size); at++ {
				if lost := m.salvagedAt[at] >= c.number && reported; !lost && m.leader.newestAt[at] < c.number {
					m.fatalf("byte %d of write %d is neither committed nor reported", at, c.number)
				}
			}
		}
	}
}

// checkIndex makes the file use an index although it has few chunks, and checks that.
func (m *model) checkIndex() {
	if m.f.index == nil {
		m.f.index = newIndex()
	}
	if err := compareWithScan(&m.f, 0, 4*modelFileSize); err != nil {
		m.fatalf("%v", err)
	}
}

// checkRead compares a read with the calls so far, if all of them have succeeded.
func (m *model) checkRead() {
	// The loss of a replaced session's changes is certain, although EndSession has yet to report it.
	if m.appends || m.losses > 0 || len(m.ending) > 0 || len(m.abandoned) > 0 {
		return
	}
	var want []byte
	for _, c := range m.changes {
		if c.empties {
			want = nil
		} else if !c.isAttr {
			want = writeAt(want, c.off, bytes.Repeat([]byte{c.number}, c.size))
		}
	}
	got := make([]byte, m.f.Size(m.size))
	for _, g := range m.f.Read(got, 0) {
		if content := m.leader.content; g.Off < uint64(len(content)) {
			copy(got[g.Off:g.End], content[g.Off:])
		}
	}
	if !bytes.Equal(got, want) {
		m.fatalf("read\n%v, want\n%v", got, want)
	}
}

func (m *model) run() {
	for range modelSteps {
		switch n := m.rng.IntN(100); {
		case n < 25:
			m.write()
		case n < 37:
			m.setAttr()
		case n < 47:
			m.seal(m.f.Mark(), m.oneIn(2))
		case n < 67:
			m.finishPut(true)
		case n < 87:
			m.finishCommit(true)
		case n < 92:
			m.endRequest(true)
		case n < 95:
			m.endSessions()
		case m.oneIn(2):
			m.disturb()
		default: // Only a clean file can defer a truncation.
			m.flush()
			m.setAttr()
		}
		m.advance()
		m.check()
		m.checkIndex()
		m.checkRead()
	}
	m.flush()
}

// flush checks that a flush without faults finishes, and frees everything.
func (m *model) flush() {
	for round := 0; !m.f.IsEmpty() || m.commit != nil || len(m.puts)+len(m.requests) > 0; round++ {
		if round > 10*modelSteps {
			m.fatalf("the flush does not end")
		}
		m.endSessions()
		m.seal(m.f.Mark(), true)
		m.finishPut(false)
		m.advance()
		m.finishCommit(false)
		m.endRequest(false)
		m.check()
	}
	if len(m.unfreed) > 0 || !m.f.IsDone(m.f.Mark()) {
		m.fatalf("%d chunks are not freed, or a change is not done", len(m.unfreed))
	}
}

// TestModel checks, after random events and with every outcome, that each accepted byte and
// attribute change is committed in order or reported as lost.
func TestModel(t *testing.T) {
	outcomes := map[Outcome]int{}
	for seed := range uint64(*modelSeeds) {
		m := &model{
			t: t, rng: rand.New(rand.NewPCG(seed, 0)), appends: seed%3 == 0, session: Session{ID: 1}, outcomes: outcomes,
			abandoned: map[*Request]bool{}, unfreed: map[*Chunk]bool{}, salvagedAt: map[uint64]byte{}, salvagedBytes: map[byte]int{},
			leader: modelLeader{stripes: map[uint64][]byte{}, newestAt: map[uint64]byte{}},
		}
		if seed%2 == 0 {
			m.lease, m.leader.lease = 1, 1
		}
		m.logf("seed %d", seed)
		m.run()
	}
	for outcome := Committed; outcome <= Fenced; outcome++ {
		if outcomes[outcome] == 0 {
			t.Errorf("no commit had outcome %d", outcome)
		}
	}
}
