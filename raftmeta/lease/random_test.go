package lease

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// client is a session as the protocol tells it to behave; everything that it sends and is sent
// may be late or lost.
type client struct {
	id       cfs.SessionID
	epoch    uint64
	deadline time.Duration
	cache    map[Key]bool
	recalled map[Key]int // how often: an answer that was on its way then is not cached
	queries  []query
	acks     []Recall
	answers  map[uint64]Answer
	files    map[cfs.Ino]*file
	beatSent time.Duration // of a heartbeat on its way, 0 for none
	beatAs   uint64
	opens    []cfs.Ino // in that heartbeat
	written  int
	listedIn uint64 // the last epoch in which the leader has confirmed the list
}

// file is what a client has open of an inode: handles, those of them that may write, and an open on its way.
type file struct {
	handles, writers int
	alone            bool // it believes that no other client has the inode open
	dirty            bool // it has buffered a write while it was alone
	opening          *Wait
	again            bool // Opening must be called again
	asWriter         bool // as what it opens
	epoch            uint64
	seen             int // as in query
}

type query struct {
	g     *Grant
	key   Key
	epoch uint64
	seen  int // recalls of the key when it was sent
}

type running struct {
	c     *Change
	id    cfs.SessionID
	keys  []Key
	look  bool
	begun time.Duration
	takes cfs.Ino // the directory that it acquires
}

// world is a table with clients around it.
type world struct {
	t       *testing.T
	r       *rand.Rand
	tab     *Table
	now     time.Duration
	clients []*client
	changes []*running
	atOnce  int  // changes
	busy    bool // some heartbeats find the table locked
	leaves  int
	cached  int
	taken   int
	alone   int
	swept   int
}

func (w *world) key() Key {
	k := Key{Kind: Attr + Kind(w.r.IntN(3)), Ino: cfs.Ino(1 + w.r.IntN(3))}
	if k.Kind == Name {
		k.Name = string('a' + rune(w.r.IntN(2)))
	}
	return k
}

func (c *client) adopt(epoch uint64) {
	if epoch != c.epoch {
		c.epoch, c.deadline = epoch, 0
		clear(c.cache)
		for _, f := range c.files {
			f.alone = false
		}
	}
}

// beat sends a heartbeat, or has one arrive and perhaps its reply.
func (w *world) beat(c *client) {
	if c.beatSent == 0 {
		c.beatSent, c.beatAs, c.opens, c.written = w.now, c.epoch, nil, 0
		for i := range cfs.Ino(7) {
			switch f := c.files[i]; {
			case f == nil || f.handles == 0 || c.listedIn == c.epoch:
			case f.writers > 0:
				c.opens, c.written = slices.Insert(c.opens, 0, i), c.written+1
			default:
				c.opens = append(c.opens, i)
			}
		}
		return
	}
	sent := c.beatSent
	c.beatSent = 0
	if w.busy && len(c.opens) == 0 && w.r.IntN(4) == 0 && w.tab.Renewal(c.id).Extend(c.beatAs, w.now) {
		if c.epoch == c.beatAs {
			c.deadline = max(c.deadline, sent+testLease)
		}
		arrived := w.now
		w.tab.Tick(w.now) // Other work comes before the deferred call.
		w.tab.Beat(c.id, c.beatAs, nil, 0, arrived, w.now)
		return
	}
	epoch, ok := w.tab.Beat(c.id, c.beatAs, c.opens, c.written, w.now-time.Duration(w.r.Int64N(int64(w.now-sent+1))), w.now)
	if !ok {
		w.t.Fatalf("session %d is gone", c.id)
	}
	if w.r.IntN(4) == 0 {
		return // the reply is lost
	}
	if epoch == c.epoch && epoch == c.beatAs {
		c.deadline, c.listedIn = max(c.deadline, sent+testLease), epoch
	}
	c.adopt(epoch)
}

// watch is told recalls, some of which it answers later.
func (w *world) watch(c *client) {
	for _, r := range c.acks {
		if w.r.IntN(5) > 0 {
			w.tab.Ack(c.id, r.ID, c.answers[r.ID], nil)
		}
	}
	c.acks = c.acks[:0]
	epoch, _ := w.tab.Notify(c.id, c.epoch, nil)
	due, _ := w.tab.Due(c.id, nil, 1+w.r.IntN(10), w.now)
	if w.r.IntN(4) == 0 {
		return // lost
	}
	c.adopt(epoch)
	for _, r := range due {
		if r.Key.Idle {
			c.acks, c.answers[r.ID] = append(c.acks, r), Closed
			if f := c.files[r.Key.Ino]; f != nil && f.handles > 0 {
				c.answers[r.ID] = StaysOpen
			}
			continue
		}
		flush := r.Key.Flush
		r.Key.Flush, r.Key.AttrsOnly = false, false
		delete(c.cache, r.Key)
		c.recalled[r.Key]++
		for _, name := range []string{"a", "b"} {
			if k := (Key{Kind: Name, Ino: r.Key.Ino, Name: name}); r.Key.Kind == Names {
				delete(c.cache, k)
				c.recalled[k]++
			}
		}
		c.acks = append(c.acks, r)
		c.answers[r.ID] = Dropped
		if f := c.files[r.Key.Ino]; r.Key.Kind == Share && f != nil && f.handles > 0 {
			f.alone, c.answers[r.ID] = false, StaysOpen
			f.dirty = f.dirty && !flush && w.r.IntN(4) > 0 // A reader's recall may be answered first.
			if f.writers > 0 {
				c.answers[r.ID] = Writes
			}
		}
	}
}

// query sends one, or takes an answer.
func (w *world) query(c *client) {
	if len(c.queries) < 3 && w.r.IntN(2) == 0 {
		q := query{g: &Grant{}, key: w.key(), epoch: c.epoch}
		q.seen = c.recalled[q.key]
		keys := []Key{q.key}
		if q.key.Kind == Name {
			keys = append(keys, Key{Kind: Names, Ino: q.key.Ino})
		}
		w.tab.Register(q.g, c.id, q.epoch, w.now, keys...)
		c.queries = append(c.queries, q)
		return
	}
	if len(c.queries) == 0 {
		return
	}
	q := c.queries[0]
	c.queries = c.queries[1:]
	if !w.tab.Tell(q.g) {
		w.tab.Withdraw(q.g)
		return
	}
	if q.epoch == c.epoch && c.recalled[q.key] == q.seen {
		c.cache[q.key] = true
		w.cached++
	}
}

// open opens an inode, takes the answer, or closes it.
func (w *world) open(c *client) {
	i := cfs.Ino(1 + w.r.IntN(6))
	for k := range cfs.Ino(6) { // what is answered first
		if f := c.files[k+1]; f != nil && f.opening != nil && !f.opening.Waiting() {
			i = k + 1
		}
	}
	share := Key{Kind: Share, Ino: i}
	f := c.files[i]
	if f == nil {
		f = &file{}
		c.files[i] = f
	}
	switch {
	case f.opening == nil && (f.handles == 0 || w.r.IntN(4) == 0):
		f.opening, f.epoch, f.seen = &Wait{}, c.epoch, c.recalled[share]
		f.handles++
		f.writers += w.r.IntN(2)
		f.asWriter = f.writers > 0
		_, f.again = w.tab.Opening(f.opening, c.id, i, f.asWriter, w.now)
	case f.opening == nil:
		*f = file{}
	case f.opening.Waiting():
	case f.again:
		_, f.again = w.tab.Opening(f.opening, c.id, i, f.asWriter, w.now)
	default:
		f.alone = !f.opening.Shared && !w.tab.Shared(c.id, i) && f.asWriter && f.epoch == c.epoch && f.seen == c.recalled[share]
		if f.alone {
			w.alone++
			f.dirty = f.dirty || w.now < c.deadline
		}
		for _, d := range w.clients {
			if g := d.files[i]; f.asWriter && d != c && g != nil && g.dirty {
				w.t.Fatalf("at %v session %d opens inode %d for writing, of which session %d has dirty data", w.now, c.id, i, d.id)
			}
		}
		w.tab.Cancel(f.opening)
		f.opening = nil
	}
}

// checkAlone: who believes that it is alone with what it writes to is.
func (w *world) checkAlone() {
	for _, c := range w.clients {
		for i, f := range c.files {
			if !f.alone || w.now >= c.deadline {
				continue
			}
			for _, d := range w.clients {
				if g := d.files[i]; d != c && g != nil && g.handles > 0 && (g.opening == nil || g.handles > 1) {
					w.t.Fatalf("at %v session %d believes until %v that it is alone with inode %d, which session %d has open", w.now, c.id, c.deadline, i, d.id)
				}
			}
		}
	}
}

func (w *world) begin(c *client) {
	if len(w.changes) > w.atOnce {
		return
	}
	run := &running{c: &Change{}, id: c.id, begun: w.now, look: w.r.IntN(3) == 0}
	for range 1 + w.r.IntN(4) {
		k := w.key()
		if run.keys = append(run.keys, k); k.Kind != Attr { // a directory whose names change changes
			run.keys = append(run.keys, Key{Kind: Attr, Ino: k.Ino})
		}
	}
	w.tab.Begin(run.c, c.id, run.look, run.keys, w.now)
	w.changes = append(w.changes, run)
}

// step ends a change that has leave, gives one up, or goes on waiting.
func (w *world) step() {
	if len(w.changes) == 0 {
		return
	}
	at := w.r.IntN(len(w.changes))
	run := w.changes[at]
	for dir := cfs.Ino(1); dir <= 3; dir++ {
		if run.c.Ordered() && run.takes == 0 && w.r.IntN(2) == 0 && w.tab.Take(run.c, dir, w.now) {
			run.takes, run.begun = dir, w.now
			w.taken++
			return
		}
	}
	leave := run.c.Leave()
	if !leave && w.r.IntN(30) > 0 {
		return
	}
	if leave {
		w.leaves++
		if w.r.IntN(2) == 0 {
			w.tab.Earn(run.c, []cfs.Ino{2}, w.now) // that the client does not use
		}
	}
	w.tab.End(run.c)
	w.changes = append(w.changes[:at], w.changes[at+1:]...)
}

// check holds what the table is for.
func (w *world) check() {
	w.tab.check(w.t)
	w.checkAlone()
	w.checkRecords()
	ordered := len(w.changes) == 0 || len(w.tab.backlog.urgent) > 0 // It may end a canceled change.
	for _, run := range w.changes {
		ordered = ordered || run.c.Ordered()
		if !run.c.Leave() {
			limit := testLease + testLease/4
			if w.busy {
				limit += testLease
			}
			if w.tab.backlog.budget > 0 { // Its sweeps are far slower than real ones.
				limit += 2 * testLease
			}
			if run.c.Waiting() && w.now > run.begun+limit {
				w.t.Fatalf("a change that began at %v waits at %v", run.begun, w.now)
			}
			continue
		}
		for _, c := range w.clients {
			for _, k := range run.keys {
				if c.id != run.id && c.cache[k] && w.now < c.deadline {
					w.t.Fatalf("at %v session %d changes %s, of which session %d has a lease until %v", w.now, run.id, k.text(), c.id, c.deadline)
				}
			}
		}
	}
	if !ordered {
		w.t.Fatal("every change waits for another")
	}
	for _, run := range w.changes {
		if run.takes != 0 {
			w.checkTaken(run)
		}
	}
}

// checkRecords checks that the table knows of everything that a client relies on.
func (w *world) checkRecords() {
	for _, c := range w.clients {
		s := w.tab.sessions[c.id]
		for k := range c.cache {
			if w.now < c.deadline && s.leases[w.tab.keys[k]] == nil {
				w.t.Fatalf("at %v session %d caches %s without a lease", w.now, c.id, k.text())
			}
		}
		for i, f := range c.files {
			if f.handles > 0 && f.opening == nil && w.tab.openOf(c.id, i) == nil && !w.tab.broad.has(s) {
				w.t.Fatalf("at %v session %d has inode %d open without a record", w.now, c.id, i)
			}
		}
	}
}

// checkTaken holds what a change has that acquires a directory: nobody else changes it, and once there is leave nobody else
// knows anything of it.
func (w *world) checkTaken(run *running) {
	for _, o := range w.changes {
		for _, k := range o.keys {
			if o.id != run.id && o.c.Leave() && k.Kind == Attr && k.Ino == run.takes {
				w.t.Fatalf("session %d changes directory %d, which session %d is acquiring", o.id, run.takes, run.id)
			}
		}
	}
	for _, c := range w.clients {
		for k := range c.cache {
			if run.c.Leave() && c.id != run.id && k.Ino == run.takes && w.now < c.deadline {
				w.t.Fatalf("at %v session %d acquires directory %d, while session %d has a lease of %s", w.now, run.id, run.takes, c.id, k.text())
			}
		}
	}
}

var (
	firstSeed = flag.Uint64("random.seed", 0, "the first seed of TestRandom")
	seedCount = flag.Uint64("random.seeds", 100, "the number of seeds of TestRandom")
)

// TestRandom plays sessions whose messages are late or lost against the table.
func TestRandom(t *testing.T) {
	testkit.Bulk(t)
	testkit.Slow(t)
	leaves, cached, taken, alone, swept := 0, 0, 0, 0, 0
	var shed uint64
	for i := range *seedCount {
		t.Run(fmt.Sprint("seed ", *firstSeed+i), func(t *testing.T) {
			w := playWorld(t, *firstSeed+i)
			leaves, cached, taken, alone = leaves+w.leaves, cached+w.cached, taken+w.taken, alone+w.alone
			shed, swept = shed+w.tab.Stats.Shed, swept+w.swept
		})
	}
	if *seedCount < 100 {
		return
	}
	if shed < 1000 || swept < 1000 {
		t.Errorf("only %d records were shed, and %d steps swept", shed, swept)
	}
	if leaves < 3000 || cached < 400 || taken < 100 || alone < 200 {
		t.Errorf("only %d changes, %d leases, %d directories acquired, and %d writers that were alone", leaves, cached, taken, alone)
	}
}

// playWorld runs one seed, and ends its sessions.
func playWorld(t *testing.T, seed uint64) *world {
	r := rand.New(rand.NewPCG(seed, 1))
	w := &world{t: t, r: r, atOnce: int(seed % 9), busy: seed%4 == 0, tab: NewTable(Config{Term: 1, LeaseTime: testLease, AskAgain: testLease / 4, MaxKeys: 12, MaxAll: 30, MaxOpens: 3 + int(seed%2)*9})}
	w.tab.fanOut = []int{0, 1, defaultFanOut}[seed/9%3]
	w.tab.backlog.budget = []int{0, 1, 2, 3, 8}[seed%5]
	if seed%7 < 3 {
		w.tab.cfg.MaxKeys, w.tab.cfg.MaxAll = 8, 20
	}
	next := cfs.SessionID(1)
	for range 4 {
		w.join(&next)
	}
	for range 6000 {
		w.now += time.Duration(r.IntN(40)) * time.Millisecond
		w.tab.BeginStep()
		if w.tab.NeedsSweep() && r.IntN(4) > 0 {
			w.tab.Sweep(w.now)
			w.tab.BeginStep()
			w.swept++
		}
		w.tab.Tick(w.now)
		c := w.clients[r.IntN(len(w.clients))]
		switch r.IntN(22) {
		case 0, 1, 2, 15, 16, 17, 18:
			w.beat(c)
		case 3, 4, 19, 20, 21:
			w.watch(c)
		case 5, 6, 7:
			w.query(c)
		case 8, 9:
			w.begin(c)
		case 10:
			w.step()
		case 12, 13, 14:
			w.open(c)
		case 11:
			w.tab.shedKeys(c.id, []Key{w.key(), {Kind: Names, Ino: w.key().Ino}}, w.now)
			if r.IntN(50) == 0 {
				c.give(w.tab)
				w.tab.EndSession(c.id)
				clear(c.cache) // the cluster says so only after it has waited for the session to lapse
				w.leave(c)
				w.join(&next)
			}
		}
		w.check()
	}
	for _, run := range w.changes {
		w.tab.End(run.c)
	}
	for _, c := range w.clients {
		c.give(w.tab)
		w.tab.EndSession(c.id)
	}
	w.tab.sweepAll(w.now)
	if len(w.tab.keys)+len(w.tab.recallsByKey)+len(w.tab.recalls)+len(w.tab.sessions)+len(w.tab.asked)+len(w.tab.groups)+len(w.tab.recalled)+w.tab.Records() > 0 {
		t.Fatalf("%d keys, %d recalls are left", len(w.tab.keys), len(w.tab.recalls))
	}
	return w
}

func (w *world) join(next *cfs.SessionID) {
	w.tab.AddSession(*next, true)
	w.clients = append(w.clients, &client{id: *next, cache: map[Key]bool{}, recalled: map[Key]int{}, answers: map[uint64]Answer{}, files: map[cfs.Ino]*file{}})
	*next++
}

// give gives up the opens that are on their way.
func (c *client) give(t *Table) {
	for _, f := range c.files {
		if f.opening != nil {
			t.Cancel(f.opening)
		}
	}
}

func (w *world) leave(c *client) {
	for i := range w.clients {
		if w.clients[i] == c {
			w.clients = append(w.clients[:i], w.clients[i+1:]...)
			return
		}
	}
}
