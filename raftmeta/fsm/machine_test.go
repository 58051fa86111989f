package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/config"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func TestBootstrapIsIdempotent(t *testing.T) {
	h := newHarness(t)
	h.create(h.open("x"), "a")
	before := h.kv.dump()
	if err := Bootstrap(h.kv, "another", 5); err != nil || h.kv.dump() != before {
		t.Errorf("a second bootstrap: %v, changes:\n%s", err, diff(before, h.kv.dump()))
	}
}

// TestTimeNeverGoesBack: a new leader's clock may be behind the old one's.
func TestTimeNeverGoesBack(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	h.now = 5000
	first := h.do(s, cfs.Op{Kind: cfs.OpCreate, Dir: 1, Name: "a", Attr: cfs.Attr{Mode: cfs.ModeRegular}}).Results[0].Attr.CtimeNS
	h.now = -1 << 62
	second := h.do(s, cfs.Op{Kind: cfs.OpCreate, Dir: 1, Name: "b", Attr: cfs.Attr{Mode: cfs.ModeRegular}}).Results[0].Attr.CtimeNS
	if second < first {
		t.Errorf("time went from %d to %d", first, second)
	}
}

// refused applies a command that must be refused whole.
func (h *harness) refused(want cfs.Kind, op int, cmd *cfs.Command) {
	h.t.Helper()
	if r := h.apply(cmd); r.Kind != want || int(r.Failed) != op {
		h.t.Errorf("op %d: %s, want op %d: %s", r.Failed, r.Kind.Name(), op, want.Name())
	}
	if broken := checkState(h.kv); broken != "" {
		h.t.Errorf("invariants broken:\n%s", broken)
	}
}

func TestBoundsOfACommand(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	ino := h.create(s, "a")
	h.refused(cfs.TooBig, 0, &cfs.Command{Session: s, Ops: make([]cfs.Op, MaxOps+1)})

	bytes1 := func(n, from int) (xs []cfs.Extent) {
		for i := range n {
			xs = append(xs, inline(uint64(2*(from+i)), "x"))
		}
		return xs
	}
	write := func(xs []cfs.Extent) cfs.Op { return cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: xs} }
	h.refused(cfs.TooBig, 0, &cfs.Command{Session: s, Ops: []cfs.Op{write(bytes1(cfs.MaxCommandExtents+1, 0))}})
	// The extents of all operations count together, and expectations with them.
	h.refused(cfs.TooBig, 1, &cfs.Command{Session: s, Ops: []cfs.Op{write(bytes1(600, 0)), write(bytes1(600, 600))}})
	h.refused(cfs.TooBig, 0, &cfs.Command{Session: s, Ops: []cfs.Op{{Kind: cfs.OpSwap, Ino: ino, Expect: bytes1(600, 0), Extents: bytes1(600, 0)}}})

	// So do the rows that they replace.
	for from := 0; from < MaxReplaced+2; from += cfs.MaxCommandExtents {
		h.do(s, write(bytes1(cfs.MaxCommandExtents, from)))
	}
	hole := func(rows int) cfs.Op {
		return write([]cfs.Extent{{Off: 0, Len: uint64(2 * rows), Kind: cfs.ExtentHole}})
	}
	h.refused(cfs.TooBig, 0, &cfs.Command{Session: s, Ops: []cfs.Op{hole(MaxReplaced + 1)}})
	far := write([]cfs.Extent{{Off: 2 * MaxReplaced, Len: 2, Kind: cfs.ExtentHole}})
	h.refused(cfs.TooBig, 1, &cfs.Command{Session: s, Ops: []cfs.Op{hole(MaxReplaced), far}})
	h.do(s, hole(MaxReplaced))
}

// An answer fits a message: inline bytes count, not only extents.
func TestAnswersAreBounded(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	ino := h.create(s, "a")
	data := strings.Repeat("i", cfs.MaxInline)
	for i := range uint64(200) {
		h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{inline(i*cfs.MaxInline, data)}})
	}
	total, answers := 0, 0
	for off, more := uint64(0), true; more; answers++ {
		a := h.read(&cfs.Query{Kind: cfs.QueryExtents, Ino: ino, Off: off, End: ^uint64(0)})
		if len(a.Extents) == 0 || len(a.Extents)*cfs.MaxInline > maxListingInline {
			t.Fatalf("%d extents of %d bytes in one answer", len(a.Extents), cfs.MaxInline)
		}
		total += len(a.Extents)
		more, off = a.More, a.Extents[len(a.Extents)-1].End()
	}
	if total != 200 || answers != 4 {
		t.Errorf("%d extents in %d answers, want 200 in 4", total, answers)
	}
}

func TestInlineBound(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	s := h.open("x")
	ino := h.create(s, "a")
	h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{inline(0, "0123456789")}})
	setMark := func(v uint64) { // as though other files held that much
		other := newTx(h.kv, 0)
		other.SetCounter(schema.InlineBytes, v)
		if err := other.Commit(h.kv); err != nil {
			t.Fatal(err)
		}
	}
	reply := func(xs ...cfs.Extent) cfs.Kind {
		return h.apply(&cfs.Command{Session: s, Ops: []cfs.Op{{Kind: cfs.OpWrite, Ino: ino, Extents: xs, Epochs: []cfs.PGEpoch{{PG: 7, Epoch: 1}}}}}).Kind
	}
	setMark(config.MaxInlineBytes - 10)
	if k := reply(inline(100, "0123456789")); k != cfs.KindOK {
		t.Errorf("up to the bound: %v", k)
	}
	if k := reply(inline(200, "x")); k != cfs.InlineFull {
		t.Errorf("above the bound: %v", k)
	}
	if u, err := ReadUsage(h.kv); err != nil || !u.InlineFull {
		t.Errorf("usage %+v %v", u, err)
	}
	stripes := cfs.Extent{Off: 0, Len: 10, Kind: cfs.ExtentStripe, Stripe: cfs.StripeID{Session: s, Counter: 1}, PG: 7, StripeLen: 10}
	if k := reply(stripes); k != cfs.KindOK {
		t.Errorf("a stripe instead: %v", k)
	}
	if k := reply(inline(200, "0123456789")); k != cfs.KindOK {
		t.Errorf("what the stripe replaced makes room: %v", k)
	}
	setMark(config.MaxInlineBytes - 7)
	if k := reply(inline(300, "1234"), inline(400, "1234")); k != cfs.InlineFull {
		t.Errorf("two extents above the bound together: %v", k)
	}

	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelScale})
	h.do(0, cfs.Op{Kind: cfs.OpSetInlineLimit, Index: 4 * config.MaxInlineBytes})
	if u, err := ReadUsage(h.kv); err != nil || u.InlineFull {
		t.Errorf("usage with a raised limit: %+v, %v", u, err)
	}
	setMark(4*config.MaxInlineBytes - 4)
	if at, above := reply(inline(300, "1234")), reply(inline(400, "1")); at != cfs.KindOK || above != cfs.InlineFull {
		t.Errorf("at the raised limit: %v; above it: %v", at, above)
	}
}

func TestLinkBound(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	file := h.create(s, "f")
	set := func(i cfs.Ino, nlink uint32) {
		x := newTx(h.kv, 0)
		n, _ := x.inode(i)
		n.Nlink = nlink
		x.putInode(n)
		if err := x.Commit(h.kv); err != nil {
			t.Fatal(err)
		}
	}
	dir := h.do(s, cfs.Op{Kind: cfs.OpCreate, Dir: 1, Name: "d", Attr: cfs.Attr{Mode: cfs.ModeDir}},
		cfs.Op{Kind: cfs.OpCreate, Dir: 1, Name: "e", Attr: cfs.Attr{Mode: cfs.ModeDir}},
		cfs.Op{Kind: cfs.OpCreate, Dir: 2 + 1, Name: "x", Attr: cfs.Attr{Mode: cfs.ModeRegular}}).Results[0].Attr.Ino
	set(file, cfs.MaxLinks)
	set(dir, cfs.MaxDirLinks)
	for _, op := range []cfs.Op{
		{Kind: cfs.OpLink, Ino: file, Dir: 1, Name: "g"},
		{Kind: cfs.OpCreate, Dir: dir, Name: "sub", Attr: cfs.Attr{Mode: cfs.ModeDir}},
		{Kind: cfs.OpRename, Dir: 1, Name: "e", NewDir: dir, NewName: "sub"},
		{Kind: cfs.OpRename, Dir: 1, Name: "e", NewDir: dir, NewName: "x", Flags: cfs.RenameExchange},
		{Kind: cfs.OpRename, Dir: dir, Name: "x", NewDir: 1, NewName: "e", Flags: cfs.RenameExchange},
	} {
		if r := h.apply(&cfs.Command{Session: s, Ops: []cfs.Op{op}}); r.Kind != cfs.TooManyLinks {
			t.Errorf("%+v: %v", op, r.Kind)
		}
	}
}

func TestXattrListBound(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	ino := h.create(s, "a")
	set := func(i, n int) cfs.Kind {
		name := fmt.Sprintf("user.%06d", i)
		name += strings.Repeat("n", n-len(name)-1)
		return h.apply(&cfs.Command{Session: s, LowWater: uint64(h.index), Ops: []cfs.Op{{Kind: cfs.OpSetXattr, Ino: ino, Name: name}}}).Kind
	}
	for i := range cfs.MaxXattrList / 256 {
		if k := set(i, 256); k != cfs.KindOK {
			t.Fatalf("name %d: %v", i, k)
		}
	}
	if k := set(1000, 12); k != cfs.NoSpace {
		t.Errorf("a name too many: %v", k)
	}
	if k := set(0, 256); k != cfs.KindOK {
		t.Errorf("a name that is there: %v", k)
	}
}

func TestXattrBytesBound(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	ino := h.create(s, "a")
	set := func(i, n int) cfs.Kind {
		op := cfs.Op{Kind: cfs.OpSetXattr, Ino: ino, Name: fmt.Sprint("user.", i), Value: make([]byte, n)}
		return h.apply(&cfs.Command{Session: s, LowWater: uint64(h.index), Ops: []cfs.Op{op}}).Kind
	}
	for i := range cfs.MaxXattrBytes/cfs.MaxXattrValue - 1 {
		if k := set(i, cfs.MaxXattrValue); k != cfs.KindOK {
			t.Fatalf("value %d: %v", i, k)
		}
	}
	if k := set(100, cfs.MaxXattrValue); k != cfs.NoSpace {
		t.Errorf("a value too many: %v", k)
	}
	if k := set(0, 1); k != cfs.KindOK {
		t.Errorf("a smaller value: %v", k)
	}
	if k := set(100, cfs.MaxXattrValue); k != cfs.KindOK {
		t.Errorf("after it: %v", k)
	}
	if k := set(0, cfs.MaxXattrValue); k != cfs.NoSpace {
		t.Errorf("a value that grows: %v", k)
	}
}

// A directory that is too deep moves within its directory alone.
func TestRenameOfDepth(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	do := func(op cfs.Op) *cfs.Reply {
		return h.apply(&cfs.Command{Session: s, LowWater: uint64(h.index), Ops: []cfs.Op{op}})
	}
	mkdir := func(dir cfs.Ino, name string) cfs.Ino {
		return do(cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Attr: cfs.Attr{Mode: cfs.ModeDir}}).Results[0].Attr.Ino
	}
	at := cfs.RootIno
	for range maxDepth + 1 {
		at = mkdir(at, "d")
	}
	mkdir(at, "x")
	mkdir(1, "top")
	rename := func(op cfs.Op) cfs.Kind {
		op.Kind = cfs.OpRename
		return do(op).Kind
	}
	if k := rename(cfs.Op{Dir: at, Name: "x", NewDir: at, NewName: "y"}); k != cfs.KindOK {
		t.Errorf("in its directory: %v", k)
	}
	if k := rename(cfs.Op{Dir: 1, Name: "top", NewDir: at, NewName: "z"}); k != cfs.Loop {
		t.Errorf("to the depth: %v", k)
	}
	if k := rename(cfs.Op{Dir: at, Name: "y", NewDir: 1, NewName: "y"}); k != cfs.KindOK {
		t.Errorf("up: %v", k)
	}
}

// TestFeedBound: a full feed loses its oldest row, by which a device that is
// behind sees that it must reconcile.
func TestFeedBound(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	s := h.open("x")
	ino := h.create(s, "a")
	x := newTx(h.kv, 0)
	x.SetCounter(schema.FeedNext, 1+MaxFeed) // MaxFeed rows, of which the first is there
	x.set(schema.FeedKey(1), schema.EncodeFreed(&cfs.Freed{PG: 1, Stripe: cfs.StripeID{Session: 9, Counter: 9}}))
	if err := x.Commit(h.kv); err != nil {
		t.Fatal(err)
	}
	write := cfs.Op{Kind: cfs.OpWrite, Ino: ino, Epochs: []cfs.PGEpoch{{PG: 1, Epoch: 1}},
		Extents: []cfs.Extent{{Len: 1, Kind: cfs.ExtentStripe, Stripe: cfs.StripeID{Session: s, Counter: 1}, PG: 1, StripeLen: 1}}}
	h.do(s, write)
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: 1, Name: "a"})
	h.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: s})
	a := h.read(&cfs.Query{Kind: cfs.QueryFeed})
	if len(a.Freed) != 1 || a.Freed[0].Pos != 1+MaxFeed {
		t.Errorf("feed %+v", a.Freed)
	}
}

func TestSessionBounds(t *testing.T) {
	h := newHarness(t)
	r := h.do(0, cfs.Op{Kind: cfs.OpOpenSession, Name: strings.Repeat("s", 300)})
	if list, err := Sessions(h.kv); err != nil || len(list) != 1 || list[0].ID != r.Results[0].Session || len(list[0].Name) != cfs.MaxName {
		t.Errorf("sessions %v %v", list, err)
	}
	x := newTx(h.kv, 0)
	x.SetCounter(schema.Sessions, MaxSessions)
	if err := x.Commit(h.kv); err != nil {
		t.Fatal(err)
	}
	if k := h.apply(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpOpenSession}}}).Kind; k != cfs.Overloaded {
		t.Errorf("a session too many: %v", k)
	}
}

// TestPlanGroupsOnManyClusters: whatever is up, groups keep the rule of placement,
// use only what is up, and are planned once.
func TestPlanGroupsOnManyClusters(t *testing.T) {
	for nodes := 1; nodes <= 7; nodes++ {
		for devices := 1; devices <= 4; devices++ {
			h := newHarness(t)
			h.cluster(nodes, devices)
			for down := range nodes * devices {
				n, d := cfs.NodeID(down/devices+1), uint16(down%devices)
				h.do(0, cfs.Op{Kind: cfs.OpSetDevice, Device: testDevice(cfs.MakeDeviceID(n, d), cfs.StateDown)})
				h.plan()
				m, _ := ReadMap(h.kv)
				if again := PlanGroups(m, h.usage()); again != nil {
					t.Fatalf("%d nodes, %d devices, %d down: planned again: %+v", nodes, devices, down+1, again)
				}
				up, upNodes, leads := 0, map[cfs.NodeID]bool{}, map[cfs.DeviceID]bool{}
				for _, v := range m.Devices {
					if v.State == cfs.StateUp {
						up++
						upNodes[v.ID.Node()] = true
					}
				}
				small := 0
				for _, g := range m.Groups {
					for i, s := range g.Slots {
						if v := s.Device; g.Writable && (v.Node() < n || v.Node() == n && v.Slot() <= d) {
							t.Fatalf("group %+v takes stripes on %v, which is down", g, v)
						}
						if g.Writable && i == 0 {
							leads[s.Device] = true
						}
					}
					if g.Writable && g.Geometry == cfs.Geo1p2 {
						small++
					}
				}
				if can := up >= 3 && len(upNodes) >= 2; can != (small > 0) || can && (small != up || len(leads) != up) {
					t.Errorf("%d nodes, %d devices, %d down: %d groups of three copies led by %d of %d devices", nodes, devices, down+1, small, len(leads), up)
				}
				if broken := checkState(h.kv); broken != "" {
					t.Fatal(broken)
				}
			}
		}
	}
}

// TestAppend: of two who append at the same place the later one is told to look where the end is.
func TestAppend(t *testing.T) {
	h := newHarness(t)
	s := h.open("x")
	ino := h.create(s, "a")
	put := func(off uint64, data string) cfs.Kind {
		return h.apply(&cfs.Command{Session: s, Ops: []cfs.Op{{Kind: cfs.OpWrite, Ino: ino, Exclusive: true, Extents: []cfs.Extent{inline(off, data)}}}}).Kind
	}
	for _, c := range []struct {
		off  uint64
		want cfs.Kind
	}{{0, cfs.KindOK}, {0, cfs.Conflict}, {4, cfs.Conflict}, {3, cfs.KindOK}} {
		if k := put(c.off, "abc"); k != c.want {
			t.Errorf("at %d: %v, want %v", c.off, k, c.want)
		}
	}
}
