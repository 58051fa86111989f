package lease

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/stride"
)

const (
	crowdSize = 1000
	crowdFile = cfs.Ino(7)
)

// crowd is a table with many sessions, numbered from 1, that answer their recalls on demand.
type crowd struct {
	*Table
	epochs map[cfs.SessionID]uint64
	open   map[cfs.SessionID]bool // those that have crowdFile open for writing
}

// newCrowd returns sessions that have adopted their epochs. If inherited is set, they come from an
// earlier leader, and all have crowdFile open.
func newCrowd(inherited bool) *crowd {
	cfg := Config{Term: 1, LeaseTime: time.Second, ShareTime: 9 * time.Second, AskAgain: time.Second, MaxKeys: 10, MaxAll: 10 * crowdSize, MaxOpens: 10}
	c := &crowd{NewTable(cfg), map[cfs.SessionID]uint64{}, map[cfs.SessionID]bool{}}
	c.each(func(id cfs.SessionID) { c.AddSession(id, !inherited) })
	c.each(func(id cfs.SessionID) {
		var opens []cfs.Ino
		if c.open[id] = inherited; inherited {
			opens = []cfs.Ino{crowdFile}
		}
		c.epochs[id], _ = c.Beat(id, 0, nil, 0, 0, 0)
		c.Beat(id, c.epochs[id], opens, len(opens), 0, 0)
	})
	return c
}

func (c *crowd) each(fn func(cfs.SessionID)) {
	for id := range cfs.SessionID(crowdSize) {
		fn(id + 1)
	}
}

// answer answers all recalls.
func (c *crowd) answer() {
	for id := range c.Recalled() {
		due, _ := c.Due(id, nil, 1<<20, 0)
		for _, r := range due {
			a := Dropped
			if r.Key.Kind == Share && c.open[id] {
				a = Writes
			}
			c.Ack(id, r.ID, a, nil)
		}
	}
}

// links counts the pairs of a recall and a waiter.
func (c *crowd) links() (n int) {
	for _, r := range c.recalls {
		n += len(r.waits)
	}
	return n
}

// openFile opens crowdFile for writing in the sessions at once. It returns how many are told that
// they are alone, and the most links.
func (c *crowd) openFile(t *testing.T, ids ...cfs.SessionID) (alone, links int) {
	waits := make([]Wait, len(ids))
	again := make([]bool, len(ids))
	for round, left := 0, len(ids); left > 0; round++ {
		for i, id := range ids {
			if round == 0 || again[i] {
				c.open[id] = true
				_, again[i] = c.Opening(&waits[i], id, crowdFile, true, 0)
				if !again[i] {
					left--
				}
			}
		}
		links = max(links, c.links())
		c.answer()
		for i := range waits {
			if waits[i].Waiting() {
				t.Fatalf("session %d still waits", ids[i])
			}
		}
	}
	for i, id := range ids {
		if !waits[i].Shared && !c.Shared(id, crowdFile) {
			alone++
		}
	}
	return alone, links
}

func TestManyWritersCauseFewRecalls(t *testing.T) {
	for _, tc := range []struct {
		name      string
		atOnce    int
		inherited bool
		alone     int
	}{
		{"one by one", 1, false, 1}, {"in tens", 10, false, 0}, {"at once", crowdSize, false, 0},
		{"again under a new leader", crowdSize, true, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCrowd(tc.inherited)
			var ids []cfs.SessionID
			alone := 0
			c.each(func(id cfs.SessionID) {
				if ids = append(ids, id); len(ids) == tc.atOnce {
					n, links := c.openFile(t, ids...)
					if alone, ids = alone+n, nil; links > 3*crowdSize {
						t.Fatalf("%d links between recalls and waiters", links)
					}
				}
			})
			if n := c.Stats.Recalls[Share]; n > 2*crowdSize+200 || alone != tc.alone {
				t.Errorf("%d recalls, and %d sessions were told that they are alone", n, alone)
			}
			c.each(func(id cfs.SessionID) {
				if c.sessions[id].epoch != c.epochs[id] {
					t.Fatalf("session %d has a new epoch", id)
				}
			})

			// The table still finds out that all others have closed the file.
			clear(c.open)
			if alone, _ := c.openFile(t, 5); alone != 1 {
				t.Fatal("the only writer is not told that it is alone")
			}
			var w Wait
			if c.Opening(&w, 6, crowdFile, true, 0); !w.Waiting() {
				t.Error("the next writer does not wait for it")
			}
		})
	}
}

// A writer answers a reader's recall after a while even if it has not committed its dirty data.
func TestReadersRecallProvesNoFlush(t *testing.T) {
	c := newCrowd(true)
	c.AddSession(crowdSize+1, true)
	c.AddSession(crowdSize+2, true)
	var reader, writer Wait
	c.Opening(&reader, crowdSize+1, crowdFile, false, 0)
	c.answer()
	c.Opening(&writer, crowdSize+2, crowdFile, true, 0)
	c.each(func(id cfs.SessionID) {
		if due, _ := c.Due(id, nil, 2, 0); len(due) != 1 || !due[0].Key.Flush {
			t.Fatalf("session %d is asked %+v", id, due)
		}
	})
}

func TestRequestsShareTheirWaitForManyRecalls(t *testing.T) {
	key := Key{Kind: Attr, Ino: crowdFile}
	for name, tc := range map[string]struct {
		hold, request func(*crowd, *Change, cfs.SessionID)
	}{
		"read leases": {
			func(c *crowd, _ *Change, id cfs.SessionID) { c.Register(&Grant{}, id, c.epochs[id], 0, key) },
			func(c *crowd, ch *Change, id cfs.SessionID) { c.Begin(ch, id, false, []Key{key}, 0) },
		},
		"range leases": {
			func(c *crowd, ch *Change, id cfs.SessionID) {
				c.Begin(ch, id, false, []Key{key}, 0)
				c.Ranges.Grant(ch, crowdFile, stride.Pattern{Off: uint64(id), End: uint64(id) + 1}, 0)
				c.End(ch)
			},
			func(c *crowd, ch *Change, id cfs.SessionID) { c.Ranges.Claim(&ch.Wait, id, crowdFile, nil, 0) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCrowd(false)
			c.each(func(id cfs.SessionID) { tc.hold(c, &Change{}, id) })
			changes := make([]Change, crowdSize+1)
			c.each(func(id cfs.SessionID) { tc.request(c, &changes[id], id) })
			if n := c.links(); n < crowdSize || n > 2*crowdSize {
				t.Fatalf("%d links between recalls and waiters", n)
			}
			c.End(&changes[1]) // The others do not depend on the first.
			const slow = 500
			c.Due(slow, nil, 1, 0)
			c.answer()
			c.each(func(id cfs.SessionID) {
				if waits := changes[id].Waiting(); id != 1 && waits != (id != slow) {
					t.Fatalf("while session %d has not answered, session %d waits: %v", slow, id, waits)
				}
			})
		})
	}
}

func TestSilentSessionsCostReadersNoAllocs(t *testing.T) {
	c := newCrowd(false)
	for id := range cfs.SessionID(crowdSize) {
		c.AddSession(crowdSize+1+id, false)
	}
	c.each(func(id cfs.SessionID) { c.Register(&Grant{}, id, c.epochs[id], 0, Key{Kind: Attr, Ino: 8}) })
	c.Begin(&Change{}, 1, false, []Key{{Kind: Attr, Ino: 8}}, 0)
	var w Wait
	if n := testing.AllocsPerRun(10, func() { c.Opening(&w, 1, crowdFile, false, 0); c.Tick(0) }); n > 0 {
		t.Errorf("an open and a tick allocate %v times", n)
	}
}

func TestRenewal(t *testing.T) {
	const ms = time.Millisecond
	c, key := newCrowd(false), Key{Kind: Attr, Ino: crowdFile}
	c.Register(&Grant{}, 1, c.epochs[1], 0, key)
	var ch Change
	c.Begin(&ch, 2, false, []Key{key}, 0)
	r := c.Renewal(1)
	if r.Extend(c.epochs[2], 900*ms) || !r.Extend(c.epochs[1], 900*ms) {
		t.Fatal("Extend must accept exactly the session's epoch")
	}
	c.DiscountStall(1000 * ms)
	if epoch, _ := c.Beat(1, c.epochs[1], nil, 0, 900*ms, 1000*ms); epoch != c.epochs[1] {
		t.Error("a stall of the table has made a recall overdue")
	}
	r.Extend(c.epochs[1], 1100*ms)
	if next := c.Tick(2000 * ms); ch.Leave() || next != 2100*ms {
		t.Errorf("the extended lease has ended, or expires at %v", next)
	}
	if c.Tick(2100 * ms); !ch.Leave() || r.Extend(c.epochs[1], 2000*ms) {
		t.Error("the lease has not expired for good")
	}
}
