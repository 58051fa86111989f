package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/replication/internal/localsite"
	"github.com/claudefs/claudefs/replication/internal/policy"
)

const testPairing = 77

// errKilled ends an applier as a crash would.
var errKilled = errors.New("killed")

// testSite is a real state machine, with its stripes in memory. It is the State and the Cluster of
// its applier and its source, and the Peer of the other site's applier.
type testSite struct {
	t      testing.TB
	number uint8
	peer   *testSite
	ids    localsite.IDMap

	// Hooks, which may be nil. An error fails the call.
	beforeCommand func(ops []cfs.Op) error
	afterCommand  func() error
	beforePut     func() error
	afterServe    func(req *request, response []byte) ([]byte, error)

	source    *Source
	applier   *Applier       // nil until the next step
	merger    *policy.Merger // nil unless the sites share policies
	peerLevel cfs.Level      // replaces the level that the peer reports
	events    []Event

	mergerReads int // rows that the merger has read

	putting sync.Mutex // around beforePut and its put

	mu       sync.Mutex
	store    kv.Store
	machine  fsm.Machine
	index    uint64
	now      time.Time
	changed  chan struct{}
	group    cfs.PG
	user     *testSession
	service  *testSession
	stripes  map[cfs.StripeID][]byte
	readFrom uint64      // bytes of stripes
	history  []pastState // nil until record is called
}

type testSession struct {
	id           cfs.SessionID
	seq, counter uint64
	pending      map[uint64]bool // stripes
}

func newTestSite(t testing.TB, number uint8) *testSite { return newSiteAt(t, number, cfs.MaxLevel) }

func newSiteAt(t testing.TB, number uint8, level cfs.Level) *testSite {
	s := &testSite{t: t, number: number, store: kv.NewMem(), now: time.Unix(1e9, 0), changed: make(chan struct{}), stripes: map[cfs.StripeID][]byte{}}
	b := s.store.NewBatch()
	s.check(errors.Join(fsm.Bootstrap(b, "test", s.now.UnixNano()), b.Commit(), b.Close()))
	ops := []cfs.Op{{Kind: cfs.OpSetLevel, Level: level}}
	for n := range cfs.NodeID(3) {
		ops = append(ops, cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: n + 1, Addr: "n", State: cfs.StateUp}},
			cfs.Op{Kind: cfs.OpSetDevice, Device: cfs.Device{ID: cfs.MakeDeviceID(n+1, 0), State: cfs.StateUp, Capacity: 1 << 40}})
	}
	s.lead(ops...)
	m := s.read(&cfs.Query{Kind: cfs.QueryMap}).Map
	s.lead(cfs.Op{Kind: cfs.OpSetGroups, MapVersion: m.Version, Groups: fsm.PlanGroups(m, func(cfs.PGID) cfs.GroupUsage { return cfs.GroupUsage{} })[:1]})
	s.group = s.read(&cfs.Query{Kind: cfs.QueryMap}).Map.Groups[0]
	s.user, s.service = s.openSession(), s.openSession()
	return s
}

// pair pairs a site with an empty one.
func pair(first, second *testSite, pairing uint64) {
	first.configure(func(c *repl.Config) { c.Pairing, c.Site, c.Names = pairing, first.number, [2]string{"a", "b"} })
	counters := first.status().Counters
	second.configure(func(c *repl.Config) {
		c.Pairing, c.Site, c.Names, c.Join = pairing, second.number, [2]string{"a", "b"}, &counters
	})
	first.peer, second.peer = second, first
	for _, s := range []*testSite{first, second} {
		s.kill()
		s.source = NewSource(s.config(pairing))
		s.source.pause = func(context.Context, time.Duration) error { return cfs.Busy }
	}
}

// newPair returns two empty sites that have synced.
func newPair(t testing.TB) (a, b *testSite) {
	a, b = newTestSite(t, 0), newTestSite(t, 1)
	pair(a, b, testPairing)
	drain(a, b)
	return a, b
}

func (s *testSite) config(pairing uint64) Config {
	return Config{
		Pairing: pairing, State: s, Cluster: s, Peer: s.peer, IDs: s.ids, Now: s.clock, PeerGrants: s.peerGrants,
		Observe: func(e Event) { s.events = append(s.events, e) },
	}
}

func (s *testSite) check(err error) {
	if err != nil {
		s.t.Helper()
		s.t.Fatalf("site %d: %v", s.number, err)
	}
}

func (s *testSite) clock() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (s *testSite) tick(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = s.now.Add(d)
}

func (s *testSite) openSession() *testSession {
	return &testSession{id: s.lead(cfs.Op{Kind: cfs.OpOpenSession}).Results[0].Session, counter: 1, pending: map[uint64]bool{}}
}

// apply executes a command of a session, or of the leader if that is nil.
func (s *testSite) apply(sess *testSession, ops ...cfs.Op) *cfs.Reply {
	s.mu.Lock()
	defer s.mu.Unlock()
	cmd := &cfs.Command{Ops: ops}
	if sess != nil {
		sess.seq++
		cmd.Session, cmd.Seq, cmd.LowWater, cmd.Floor = sess.id, sess.seq, sess.seq, sess.counter
		for counter := range sess.pending {
			cmd.Floor = min(cmd.Floor, counter)
		}
	}
	s.index++
	b := s.store.NewBatch()
	reply, err := s.machine.Apply(b, s.index, s.now.UnixNano(), cmd)
	if err = errors.Join(err, b.Commit(), b.Close()); err != nil {
		panic(err) // The caller need not be the test's goroutine.
	}
	if s.history != nil {
		s.history = append(s.history, pastState{index: s.index, view: s.store.View()})
	}
	close(s.changed)
	s.changed = make(chan struct{})
	return reply
}

func (s *testSite) must(reply *cfs.Reply) *cfs.Reply {
	if reply.Kind != cfs.KindOK {
		s.t.Helper()
		s.t.Fatalf("site %d: operation %d: %v", s.number, reply.Failed, reply.Kind)
	}
	return reply
}

func (s *testSite) lead(ops ...cfs.Op) *cfs.Reply { s.t.Helper(); return s.must(s.apply(nil, ops...)) }
func (s *testSite) do(ops ...cfs.Op) *cfs.Reply   { s.t.Helper(); return s.must(s.apply(s.user, ops...)) }

func (s *testSite) read(q *cfs.Query) *cfs.Answer {
	a, err := fsm.Read(s.store.View(), q)
	s.check(err)
	return a
}

func (s *testSite) replica() fsm.Replica { return fsm.NewReplica(s.store.View()) }
func (s *testSite) status() repl.Status  { return s.replica().Status() }

func (s *testSite) configure(change func(*repl.Config)) {
	s.t.Helper()
	c := s.replica().Config()
	change(&c)
	c.Revision++
	s.lead(cfs.Op{Kind: cfs.OpSetReplication, Value: repl.Encode(&c)})
}

// reap does all background work.
func (s *testSite) reap() {
	for {
		u, err := fsm.ReadUsage(s.store.View())
		if s.check(err); !u.Reapable {
			return
		}
		s.lead(cfs.Op{Kind: cfs.OpReap})
	}
}

// loseOutbox makes the outbox exceed its limit.
func (s *testSite) loseOutbox() {
	s.configure(func(c *repl.Config) { c.JournalBytes = 1 })
	s.barrier()
	s.configure(func(c *repl.Config) { c.JournalBytes = 0 })
}

func (s *testSite) barrier() {
	s.must(s.apply(s.service, s.source.controlOp(repl.Control{Barrier: true})))
}

func (s *testSite) View(fn func(fsm.Reader) error) error { return fn(s.store.View()) }

func (s *testSite) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

func (s *testSite) Submit(_ context.Context, ops []cfs.Op) (*cfs.Reply, error) {
	if s.beforeCommand != nil {
		if err := s.beforeCommand(ops); err != nil {
			return nil, err
		}
	}
	reply := s.apply(s.service, ops...)
	if s.afterCommand != nil {
		if err := s.afterCommand(); err != nil {
			return nil, err
		}
	}
	return reply, nil
}

func (s *testSite) Read(_ context.Context, extents []cfs.Extent, p []byte) error {
	for _, x := range extents {
		a, err := fsm.Read(s.store.View(), &cfs.Query{Kind: cfs.QueryFates, Stripes: []cfs.StripeRef{{PG: x.PG, Stripe: x.Stripe}}})
		if err != nil || a.Fates[0] != cfs.FateLive {
			return cfs.E("read", cfs.Stale, err)
		}
		s.mu.Lock()
		data := s.stripes[x.Stripe]
		s.readFrom += x.Len
		s.mu.Unlock()
		if len(data) != int(x.StripeLen) {
			return cfs.Errorf("read", cfs.IO, "stripe %v is lost", x.Stripe)
		}
		p = p[copy(p, data[x.StripeOff:][:x.Len]):]
	}
	return nil
}

func (s *testSite) Put(_ context.Context, p []byte) (*client.Stripes, error) {
	if s.beforePut != nil {
		s.putting.Lock()
		defer s.putting.Unlock()
		if err := s.beforePut(); err != nil {
			return nil, err
		}
	}
	return s.put(s.service, p), nil
}

func (s *testSite) put(sess *testSession, p []byte) *client.Stripes {
	s.mu.Lock()
	defer s.mu.Unlock()
	put, first, at := &client.Stripes{}, sess.counter, uint64(0)
	for part := range slices.Chunk(p, int(s.group.Geometry.MaxData())) {
		id := cfs.StripeID{Session: sess.id, Counter: sess.counter}
		s.stripes[id], sess.pending[id.Counter] = slices.Clone(part), true
		put.Extents = append(put.Extents, cfs.Extent{Off: at, Len: uint64(len(part)), Kind: cfs.ExtentStripe, Stripe: id, PG: s.group.ID, StripeLen: uint32(len(part))})
		put.Epochs = append(put.Epochs, cfs.PGEpoch{PG: s.group.ID, Epoch: s.group.Epoch})
		sess.counter, at = sess.counter+1, at+uint64(len(part))
	}
	end := sess.counter
	put.Release = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		maps.DeleteFunc(sess.pending, func(counter uint64, _ bool) bool { return first <= counter && counter < end })
	}
	return put
}

func (s *testSite) Call(ctx context.Context, _ bool, b []byte) ([]byte, error) {
	response, err := s.source.Serve(ctx, b)
	var req request
	if err == nil && repl.Decode(b, &req) == nil && req.verb == verbDescribe {
		s.peer.mergePolicies()
	}
	if err != nil || s.afterServe == nil {
		return response, err
	}
	return s.afterServe(&req, response)
}

// kill ends the applier. The next step starts another.
func (s *testSite) kill() {
	if a := s.applier; a != nil {
		a.queue.clear()
	}
	s.applier = nil
}

// step lets the applier do one thing, as its Run would, and reports whether there was anything to
// do. A pull takes up to limit records.
func (s *testSite) step(limit int) (worked bool, err error) {
	ctx, a := context.Background(), s.applier
	switch {
	case s.mergePolicies():
		return true, nil
	case a == nil:
		a = NewApplier(s.config(s.source.Pairing))
		a.pause = func(_ context.Context, d time.Duration) error {
			if s.reap(); d > busyPause {
				s.tick(d)
			}
			return nil
		}
		s.applier, worked, err = a, true, a.start(ctx)
	case a.inbox.Sync != nil:
		worked, err = true, a.syncPage(ctx)
	case len(a.queue.entries) > 0 || !a.Now().Before(a.nextRetry):
		if worked, err = true, s.prefetch(); err == nil {
			err = a.advance(ctx)
		}
		if errors.Is(err, cfs.NoSpace) {
			err = a.spool.interrupted(ctx, err)
		}
	default:
		worked, err = s.pull(limit)
	}
	if errors.Is(err, errGap) || errors.Is(err, errRestart) || errors.Is(err, cfs.NoSpace) {
		a.queue.clear()
		worked, err = true, a.recover(ctx, err)
	}
	if err != nil {
		s.kill()
	}
	if errors.Is(err, cfs.Busy) && s.peer.replica().Condition().Has(repl.Mirroring) {
		return false, nil
	}
	if errors.Is(err, errKilled) {
		return true, nil
	}
	return worked, err
}

func (s *testSite) pull(limit int) (worked bool, err error) {
	ctx, a := context.Background(), s.applier
	if err := a.sendAck(ctx); err != nil {
		return true, err
	}
	var resp response
	position := a.inbox.Position
	if err := s.peer.source.nextRecords(&subscription{position: position}, a.inbox.Stream, &resp); err != nil || resp.gap {
		return true, errors.Join(err, errGap)
	}
	s.check(s.peer.source.addOrigins(&resp))
	for _, b := range resp.records[:min(len(resp.records), limit)] {
		if s.peer.afterServe != nil {
			if b, err = s.peer.afterServe(&request{verb: verbPull}, b); err != nil {
				return true, err
			}
		}
		r, err := a.receive(b, position, originsOf(&resp))
		if err != nil {
			return true, err
		}
		a.queue.push([]*record{r})
		position += uint64(len(r.entries))
	}
	return len(resp.records) > 0, s.prefetch()
}

// prefetch returns when the applier has copied all that it would copy ahead.
func (s *testSite) prefetch() error {
	err := s.applier.queue.prefetch(context.Background())
	for _, f := range s.applier.copier.fetches {
		if f.users > 0 {
			<-f.done
		}
	}
	return err
}

func (s *testSite) Propose(_ context.Context, op cfs.Op) (cfs.Kind, error) {
	return s.apply(nil, op).Kind, nil
}

// catchUp steps until the site has all changes of its peer.
func (s *testSite) catchUp() (worked bool) {
	s.t.Helper()
	for range 100_000 {
		more, err := s.step(1 << 20)
		if s.check(err); !more {
			return worked
		}
		worked = true
	}
	s.t.Fatalf("site %d does not come to rest", s.number)
	return false
}

func drain(a, b *testSite) {
	a.t.Helper()
	for range 1000 {
		if worked := a.catchUp(); !b.catchUp() && !worked {
			return
		}
	}
	a.t.Fatal("the sites do not come to rest")
}

// content returns the bytes of a file.
func (s *testSite) content(i cfs.Ino) []byte {
	for q, data := (&cfs.Query{Kind: cfs.QueryExtents, Ino: i, End: cfs.MaxFileSize}), []byte(nil); ; {
		a := s.read(q)
		if data == nil {
			data = make([]byte, a.Attr.Size)
		}
		for _, x := range a.Extents {
			from := x.Inline
			if q.Off = x.End(); x.Kind == cfs.ExtentStripe {
				s.mu.Lock()
				from = s.stripes[x.Stripe][x.StripeOff:][:x.Len]
				s.mu.Unlock()
			}
			copy(data[min(x.Off, a.Attr.Size):], from)
		}
		if !a.More {
			return data
		}
	}
}

// walk calls fn for each name below a directory, which may be in a snapshot.
func (s *testSite) walk(dir cfs.Ino, path string, fn func(path string, at repl.Place, a *cfs.Attr)) {
	for q := (&cfs.Query{Kind: cfs.QueryReadDir, Ino: dir, Dir: dir, WithAttrs: true}); ; {
		a := s.read(q)
		for _, e := range a.Entries {
			q.Name = e.Name
			if fn(path+"/"+e.Name, repl.Place{Dir: dir, Name: e.Name}, e.Attr); e.Attr.IsDir() {
				s.walk(e.Ino, path+"/"+e.Name, fn)
			}
		}
		if !a.More {
			return
		}
	}
}

// files returns the content of each regular file by path, and "dir" for each directory.
func (s *testSite) files(root cfs.Ino) map[string]string {
	all := map[string]string{}
	s.walk(root, "", func(path string, _ repl.Place, a *cfs.Attr) {
		if all[path] = "dir"; !a.IsDir() {
			all[path] = string(s.content(a.Ino))
		}
	})
	return all
}

// dump describes everything that must be equal at both sites. ids translates the IDs, if it is not
// nil.
func (s *testSite) dump(ids localsite.IDMap) string {
	var out strings.Builder
	translator := &Applier{site: site{Config: Config{IDs: ids}}}
	describe := func(path string, _ repl.Place, a *cfs.Attr) {
		n, _ := s.replica().Inode(a.Ino)
		s.check(translator.admit(&n))
		n.Links = slices.DeleteFunc(n.Links, func(l repl.Link) bool { return !l.Live() })
		slices.SortFunc(n.Links, func(x, y repl.Link) int { return int(int64(x.ID) - int64(y.ID)) })
		n.Xattrs = slices.DeleteFunc(n.Xattrs, func(x repl.Xattr) bool { return x.Removed })
		n.Permissions.Version.Seen = [2]uint64{}
		if a.Ino == cfs.RootIno {
			n.Birth, n.Content = &repl.Birth{}, &repl.Content{}
		}
		fmt.Fprintf(&out, "%s %x nlink %d %v %v %v %v %v %v", path, a.Ino, a.Nlink, *n.Birth, n.Links, *n.Content, *n.Permissions, *n.Times, n.Xattrs)
		if a.IsRegular() {
			fmt.Fprintf(&out, " %.4096q", s.content(a.Ino))
		}
		out.WriteByte('\n')
	}
	root := s.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: cfs.RootIno}).Attr
	describe("/", repl.Place{}, &root)
	s.walk(cfs.RootIno, "", describe)
	return out.String()
}

// wantSound checks the whole state, and that every inode with a name is below the root.
func (s *testSite) wantSound() {
	s.t.Helper()
	report, err := fsm.Check(s.store.View())
	if s.check(err); report.Faults > 0 {
		s.t.Fatalf("site %d is inconsistent: %q", s.number, report.Examples)
	}
	reached := map[cfs.Ino]bool{cfs.RootIno: true}
	s.walk(cfs.RootIno, "", func(_ string, _ repl.Place, a *cfs.Attr) { reached[a.Ino] = true })
	for q := (&cfs.Query{Kind: cfs.QueryScan}); ; {
		a := s.read(q)
		for _, n := range a.Inodes {
			if !reached[n.Attr.Ino] {
				s.t.Fatalf("site %d: inode %x is not below the root", s.number, n.Attr.Ino)
			}
		}
		if q.Ino, q.Dir, q.Name = a.Next.Ino, a.Dir.Ino, string(a.Value); !a.More {
			return
		}
	}
}

// wantEqual drains both sites, and compares them.
func wantEqual(a, b *testSite) {
	a.t.Helper()
	drain(a, b)
	a.wantSound()
	b.wantSound()
	if x, y := a.dump(nil), b.dump(a.ids); x != y {
		left, right := strings.Split(x, "\n"), strings.Split(y, "\n")
		both := slices.DeleteFunc(slices.Clone(left), func(line string) bool { return !slices.Contains(right, line) })
		only := func(lines []string) string {
			return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return slices.Contains(both, line) }), "\n")
		}
		a.t.Fatalf("the sites differ:\n%s\n--- and ---\n%s", only(left), only(right))
	}
}
