package stream

import (
	"encoding/binary"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

var (
	flagSeeds = flag.Int("model.seeds", 1000, "number of random histories")
	flagSeed  = flag.Int("model.seed", -1, "run and log only this history")
)

// writers says who changes the tree in a history.
type writers int

const (
	bothSites writers = iota
	oneSite
	inTurns // a site writes only when it has everything from the other
)

// In this history, a site dissolves a volume and removes its directory, while the other site keeps
// the directory for a schedule. The first site then collects the tombstone of the volume.
func TestRemovedAttributeOfRevivedInode(t *testing.T) {
	a, b := newPair(t)
	b.sh("mkdir d; mkvolume d")
	drain(a, b)
	b.sh("schedule d")
	a.sh("rmvolume d; rmdir d")
	a.loseOutbox()
	b.catchUp()
	a.barrier()
	b.catchUp()
	wantEqual(a, b)
}

// TestModel runs random histories on two state machines, with clock skew, stale views, killed
// appliers, lost outboxes and the collection of tombstones. It checks that:
//
//  1. each site is a valid tree after every command
//  2. both sites are equal once they have drained
//  3. no write disappears unless a user removed or overwrote it
//  4. there is no conflict unless changes were concurrent
//  5. a name that both sites have is never absent while it is being replaced
//  6. a removed file returns only if the other site wrote or renamed it concurrently
//  7. no change of the peer removes a schedule or a quota, or hides snapshots
//  8. if one site writes, the other has a tree that the writer had, or a fallback snapshot of one
//  9. shared policies end equal, and as the writer has left them if nothing was concurrent
func TestModel(t *testing.T) {
	testkit.Long(t)
	if *flagSeed >= 0 {
		newWorld(t, *flagSeed).run()
		return
	}
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // The heap is tiny, and short-lived.
	var mu sync.Mutex
	var conflicts [repl.ConflictKinds]uint64
	paths := map[string]int{}
	t.Run("histories", func(t *testing.T) {
		const shards = 2
		for shard := range shards {
			t.Run(fmt.Sprint(shard), func(t *testing.T) {
				t.Parallel()
				seed := shard
				defer func() {
					if seed < *flagSeeds {
						t.Logf("repeat with -model.seed=%d", seed)
					}
				}()
				for ; seed < *flagSeeds; seed += shards {
					w := newWorld(t, seed)
					w.run()
					mu.Lock()
					for kind, n := range w.sites[0].status().Conflicts {
						conflicts[kind] += n
					}
					for _, e := range w.sites[1].events {
						paths[e.Path]++
					}
					mu.Unlock()
				}
			})
		}
	})
	t.Logf("conflicts by kind: %v; commands: %v", conflicts, paths)
	for kind := range repl.ConflictDropped {
		if conflicts[kind] == 0 && *flagSeeds >= 1000 {
			t.Errorf("no history had a conflict of kind %v", kind)
		}
	}
}

// linkID names a link for life. The ID of an inode's content is contentID.
type linkID struct {
	ino cfs.Ino
	id  uint64
}

const contentID = ^uint64(0)

// world is one history.
type world struct {
	t        testing.TB
	rng      *rand.Rand
	sites    [2]*testSite
	writers  writers
	writer   int
	moves    bool // mostly directories are moved
	settings bool // the sites set schedules and quotas, and use the name .snapshots
	shared   bool // the sites share policies, and change them
	left     int  // user operations
	pace     int
	calm     bool    // nothing is disturbed any more
	busy     [2]bool // the site's applier is within a step

	tokens     uint64          // each write stores one or more
	excused    map[uint64]bool // tokens that a user saw when removing them
	removed    map[linkID]repl.Link
	touched    map[linkID][2]uint64 // when each site last renamed a link or wrote the content
	described  [2]*fsm.Replica      // the state of the site's peer at its last describe request
	held       [2][]cfs.Ino
	snapshots  []modelSnapshot
	configured [2][]cfs.Ino // directories that have had settings
}

type modelSnapshot struct {
	site  *testSite
	dir   cfs.Ino
	name  string
	root  cfs.Ino
	files map[string]string
}

// swapIDs maps 1000 and 2000 to each other.
type swapIDs struct{}

func (swapIDs) UID(id uint32) uint32 {
	if id == 1000 || id == 2000 {
		return 3000 - id
	}
	return id
}

func (m swapIDs) GID(id uint32) uint32 { return m.UID(id) }

func newWorld(t testing.TB, seed int) *world {
	w := &world{
		t: t, rng: rand.New(rand.NewPCG(uint64(seed), 1)), sites: [2]*testSite{newTestSite(t, 0), newTestSite(t, 1)},
		excused: map[uint64]bool{}, removed: map[linkID]repl.Link{}, touched: map[linkID][2]uint64{},
	}
	w.writers = [...]writers{bothSites, bothSites, bothSites, oneSite, inTurns}[seed%5]
	w.settings = w.writers == bothSites && seed%7 < 3
	w.moves, w.left, w.pace = w.rng.IntN(4) == 0, 30+w.rng.IntN(4)*30, w.rng.IntN(5)
	w.sites[w.rng.IntN(2)].tick(time.Duration(w.rng.IntN(3)) * 20 * time.Millisecond)
	for range w.rng.IntN(3) * 10 { // The first site may have data from before the pairing.
		w.change(w.sites[0])
	}
	if w.writers == oneSite {
		w.sites[0].record()
	}
	for i, s := range w.sites {
		s.ids = swapIDs{}
		w.hook(i, s)
	}
	pair(w.sites[0], w.sites[1], testPairing)
	for _, s := range w.sites {
		s.source.scanPage = 1 + w.rng.IntN(3)*4
		s.configure(func(c *repl.Config) { c.ConflictCopies = 1000 })
	}
	if w.shared = seed%3 == 0; w.shared {
		sharePolicies(w.sites[0], w.sites[1])
	}
	return w
}

func (w *world) say(format string, args ...any) {
	if *flagSeed >= 0 {
		w.t.Logf(format, args...)
	}
}

// hook lets other things happen while a site's applier waits for a response or a command.
func (w *world) hook(i int, s *testSite) {
	var before []repl.Place
	var ofApplier bool
	var settings []modelSetting
	s.beforeCommand = func(ops []cfs.Op) error {
		var control repl.Control
		s.check(repl.Decode(ops[0].Value, &control))
		if control.Inbox != nil {
			if err := w.disturb(); err != nil {
				return err
			}
		}
		before, ofApplier, settings = nil, control.Inbox != nil, w.settingsAt(s)
		for _, op := range ops[1:] {
			var step repl.Step
			if repl.Decode(op.Value, &step) == nil {
				w.say("  site %d merges %x from %x/%s: %v %+v hint %v", i, op.Ino, op.Dir, op.Name, step.Links, step.Content, step.Hint)
			}
			if at := (repl.Place{Dir: op.Dir, Name: op.Name}); s.replica().Entry(at) != 0 {
				before = append(before, at)
			}
		}
		return nil
	}
	s.afterCommand = func() error {
		for _, at := range before {
			if peer := w.described[i]; w.writers != bothSites && peer != nil && peer.Entry(at) != 0 && s.replica().Entry(at) == 0 {
				w.t.Fatalf("site %d: the name %v, which both sites have, is absent", i, at)
			}
		}
		if w.wantSettings(s, settings); w.writers == oneSite && i == 1 {
			s.wantInOrder()
		}
		if w.rng.IntN(16) == 0 {
			s.wantSound()
		}
		if ofApplier && !w.calm && w.rng.IntN(40) == 0 {
			return errKilled
		}
		return nil
	}
	s.afterServe = func(req *request, response []byte) ([]byte, error) {
		switch req.verb {
		case verbRead, verbPull, verbAck:
			return response, nil
		case verbDescribe:
			w.say("  site %d describes %x", i, req.inos)
			w.described[1-i] = new(s.replica())
		}
		return response, w.disturb()
	}
}

func (w *world) disturb() error {
	switch n := w.rng.IntN(24); {
	case w.calm:
	case n == 0:
		return errKilled
	case n < 6 && w.left > 0:
		w.userStep()
	case n < 10:
		w.step(w.rng.IntN(2))
	}
	return nil
}

func (w *world) step(i int) bool {
	if w.busy[i] {
		return false
	}
	w.busy[i] = true
	worked, err := w.sites[i].step(1 + w.rng.IntN(8))
	w.sites[i].check(err)
	w.busy[i], w.described[i] = false, nil
	return worked
}

func (w *world) drain() {
	w.calm = true
	for range 20_000 {
		if i := w.rng.IntN(2); !w.step(i) && !w.step(1-i) {
			w.calm = false
			return
		}
	}
	w.t.Fatal("the sites do not come to rest")
}

func (w *world) userStep() {
	if w.left--; w.writers == bothSites {
		w.writer = w.rng.IntN(2)
	}
	elapsed := time.Duration(w.rng.IntN(2)) * time.Millisecond
	for _, s := range w.sites {
		s.tick(elapsed)
	}
	if w.change(w.sites[w.writer]); w.shared && w.rng.IntN(4) == 0 {
		w.administer(w.sites[w.writer])
	}
}

func (w *world) run() {
	for drainAt := w.left * 3 / 4 * w.rng.IntN(2); w.left > 0; {
		if w.left <= drainAt || w.writers == inTurns && w.rng.IntN(6) == 0 {
			if drainAt = 0; w.writers == inTurns {
				w.writer = 1 - w.writer
			}
			w.drain()
		}
		w.userStep()
		for range w.rng.IntN(w.pace*w.pace + 1) {
			w.step(w.rng.IntN(2))
		}
		w.background(w.sites[w.rng.IntN(2)])
	}
	written, policies := w.sites[w.writer].dump(nil), w.sites[w.writer].policies(nil)
	w.drain()
	w.endSnapshots()
	w.calm = true
	wantEqual(w.sites[0], w.sites[1])
	if w.writers != bothSites {
		for _, s := range w.sites {
			if conflicts := s.replica().Conflicts(nil, 1); len(conflicts) > 0 || w.sites[w.writer].dump(nil) != written {
				w.t.Fatalf("nothing was concurrent, but the writer's tree has changed, or there is a conflict: %+v", conflicts)
			}
		}
	}
	if w.shared {
		if wantEqualPolicies(w.sites[0], w.sites[1]); w.writers != bothSites && w.sites[w.writer].policies(nil) != policies {
			w.t.Fatalf("nothing was concurrent, but the policies %q have become %q", policies, w.sites[w.writer].policies(nil))
		}
	}
	w.wantWrites()
	w.wantRemoved()
	w.wantCollected()
}

func (w *world) background(s *testSite) {
	switch n := w.rng.IntN(32); {
	case n == 0:
		w.say("site %d loses its outbox", s.number)
		s.loseOutbox()
	case n < 6:
		s.barrier()
	case n < 10:
		s.lead(cfs.Op{Kind: cfs.OpReap})
	case n > 27 && w.settings:
		kind, dir := []string{"schedule", "quota"}[n%2], w.look(s).dir()
		if s.apply(nil, settingOp(kind, dir)).Kind == cfs.KindOK {
			w.say("site %d sets a %s on %x", s.number, kind, dir)
			w.configured[s.number] = append(w.configured[s.number], dir)
		}
	case n == 10:
		// A snapshot keeps its directory, which conflicts with a removal at the other site.
		dir := cfs.RootIno
		if w.writers == bothSites {
			dir = w.look(s).dir()
		}
		name := fmt.Sprint(len(w.snapshots))
		if reply := s.apply(nil, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: name}); reply.Kind == cfs.KindOK {
			w.say("site %d takes a snapshot of %x", s.number, dir)
			w.configured[s.number] = append(w.configured[s.number], dir)
			snap := modelSnapshot{s, dir, name, reply.Results[0].Attr.Ino, s.files(dir)}
			if w.shared { // It leaves out scratch volumes.
				snap.files = s.files(snap.root)
			}
			w.snapshots = append(w.snapshots, snap)
		}
	}
}

// modelSetting is what a site has set on a directory.
type modelSetting struct {
	fsm.DirSettings
	dir    cfs.Ino
	hidden bool // an entry has the name of its snapshots
}

func (w *world) settingsAt(s *testSite) (all []modelSetting) {
	for _, dir := range w.configured[s.number] {
		r := s.replica()
		has, entry := r.Settings(dir), r.Entry(repl.Place{Dir: dir, Name: cfs.SnapshotsDirName})
		all = append(all, modelSetting{has, dir, entry != 0 && (has.Snapshots || has.Schedules)})
	}
	return all
}

func (w *world) wantSettings(s *testSite, before []modelSetting) {
	for k, is := range w.settingsAt(s) {
		was := before[k]
		if was.DirSettings == (fsm.DirSettings{}) {
			continue // A removed directory may come back with its schedule.
		}
		if is.DirSettings != was.DirSettings || is.hidden && !was.hidden {
			w.t.Fatalf("site %d: the peer has changed the settings %+v to %+v", s.number, was, is)
		}
	}
}

// endSnapshots checks and deletes the snapshots, and retries what they have prevented.
func (w *world) endSnapshots() {
	for _, snap := range w.snapshots {
		if got := snap.site.files(snap.root); !maps.Equal(got, snap.files) {
			w.t.Fatalf("site %d: snapshot %s has changed from %q to %q", snap.site.number, snap.name, snap.files, got)
		}
		snap.site.lead(cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: snap.dir, Name: snap.name})
	}
	for i, s := range w.sites {
		if s.status().SetAside > 0 && len(w.snapshots) == 0 {
			w.t.Fatalf("site %d has set an inode aside: %+v", i, s.replica().Conflicts(nil, 1000))
		}
		for _, held := range w.held[i] {
			s.do(cfs.Op{Kind: cfs.OpRelease, Ino: held})
		}
		if s.tick(retryEvery); w.shared {
			s.reap() // A grant waits for its volumes.
		}
	}
}

func tokensOf(content []byte) (tokens []uint64) {
	for b := range slices.Chunk(content, 8) {
		tokens = append(tokens, binary.BigEndian.Uint64(b))
	}
	return tokens
}

func (w *world) wantWrites() {
	have := maps.Clone(w.excused)
	s := w.sites[0]
	s.walk(cfs.RootIno, "", func(_ string, _ repl.Place, a *cfs.Attr) {
		if a.IsRegular() {
			for _, token := range tokensOf(s.content(a.Ino)) {
				have[token] = true
			}
		}
	})
	for token := range w.tokens {
		if !have[token+1] {
			w.t.Fatalf("write %d is lost", token+1)
		}
	}
}

func (w *world) wantRemoved() {
	for id, stone := range w.removed {
		other := 1 - stone.Version.Site
		n, _ := w.sites[0].replica().Inode(id.ino)
		back := slices.ContainsFunc(n.Links, func(l repl.Link) bool { return l.ID == id.id && l.Live() })
		if back && n.Birth.Type != cfs.ModeDir && w.touched[id][other] <= stone.Version.Seen[other] && w.touched[linkID{id.ino, contentID}][other] <= stone.Saw[other] {
			w.t.Fatalf("link %x is back, though the other site did nothing to it", id)
		}
	}
}

// wantCollected checks that nothing of replication remains after a last barrier.
func (w *world) wantCollected() {
	for _, s := range w.sites {
		s.barrier()
	}
	drain(w.sites[0], w.sites[1])
	for i, s := range w.sites {
		s.reap()
		s.wantSound()
		if got := s.status(); got.Tombstones+got.SetAside+got.Outbox.Bytes+got.Outbox.DataBytes > 0 || len(s.service.pending) > 0 {
			w.t.Fatalf("site %d still has %+v, and %d uncommitted stripes", i, got, len(s.service.pending))
		}
	}
}
