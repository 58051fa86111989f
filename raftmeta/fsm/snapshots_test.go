package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// moments takes and deletes snapshots at random, and compares each with a copy of the state from
// when it was taken.
type moments struct {
	*harness
	rng    *rand.Rand
	taken  []moment
	serial int
	// origins says where each relocated stripe's bytes were at first.
	origins map[cfs.StripeID]cfs.Extent
}

type moment struct {
	id        uint64
	dir, root cfs.Ino
	name      string
	state     *memKV
	full      bool
}

// take reports whether it took a snapshot of dir.
func (m *moments) take(dir cfs.Ino) bool { return m.takeFor(dir, "") }

func (m *moments) takeFor(dir cfs.Ino, schedule string) bool {
	m.serial++
	name := fmt.Sprint("s", m.serial)
	r := m.apply(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: name, NewName: schedule}}})
	if r.Kind == cfs.KindOK {
		m.taken = append(m.taken, moment{r.Index, dir, r.Results[0].Attr.Ino, name, m.kv.clone(), schedule != ""})
	} else if r.Kind != cfs.Busy {
		m.t.Fatalf("index %d: snapshot of %d: %v", m.index, dir, r.Kind)
	}
	return r.Kind == cfs.KindOK
}

// drop verifies a random snapshot and deletes it.
func (m *moments) drop() {
	at := m.rng.IntN(len(m.taken))
	s := m.taken[at]
	m.verify(s)
	m.do(0, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: s.dir, Name: s.name})
	m.taken = slices.Delete(m.taken, at, at+1)
	if k := m.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: s.root}).Kind; k != cfs.Stale {
		m.t.Fatalf("index %d: the root of a deleted snapshot: %v", m.index, k)
	}
}

func (m *moments) verifyAll() {
	for _, s := range m.taken {
		m.verify(s)
	}
}

func (m *moments) verify(s moment) {
	dir := m.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: s.dir, Name: cfs.SnapshotsDirName}).Attr.Ino
	if root := m.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: s.name}).Attr.Ino; root != s.root {
		m.t.Fatalf("index %d: snapshot %s resolves to %x, want %x", m.index, s.name, root, s.root)
	}
	then, now := &tree{moments: m, h: &harness{t: m.t, kv: s.state}}, m.walk(m.harness, s.root)
	then.leavesOut = func(a *cfs.Attr) bool { return a.Scratch && a.Ino != s.dir && !s.full }
	then.inode(s.dir)
	if a, b := then.text.String(), now.text.String(); a != b {
		m.t.Fatalf("index %d: snapshot %d of directory %d has changed:\n%s", m.index, s.id, s.dir, diff(a, b))
	}
	m.verifyScan(s.id, then.links)
}

// verifyScan compares the links that a scan returns with those of a walk.
func (m *moments) verifyScan(snapshot uint64, want []string) {
	var got []string
	for q := (&cfs.Query{Kind: cfs.QueryScan, Snapshot: snapshot, Limit: 1 + m.rng.Uint32N(20)}); ; {
		a := m.read(q)
		for _, n := range a.Inodes {
			for _, l := range n.Links {
				got = append(got, fmt.Sprintf("%d/%s = %d", l.Dir, l.Name, n.Attr.Ino))
			}
		}
		if q.Ino, q.Dir, q.Name = a.Next.Ino, a.Dir.Ino, string(a.Value); !a.More {
			break
		}
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		m.t.Fatalf("index %d: the scan of snapshot %d returned\n%q\nwant\n%q", m.index, snapshot, got, want)
	}
}

// tree is everything that queries say of a tree, under live inode numbers.
type tree struct {
	*moments
	h     *harness
	text  strings.Builder
	links []string
	// leavesOut, if set, selects the directories to print as a snapshot that leaves them out would.
	leavesOut func(*cfs.Attr) bool
}

func (m *moments) walk(h *harness, root cfs.Ino) *tree {
	w := &tree{moments: m, h: h}
	w.inode(root)
	return w
}

func (w *tree) ask(q cfs.Query) *cfs.Answer {
	a := w.h.read(&q)
	if a.Kind != cfs.KindOK {
		w.t.Fatalf("index %d: %+v: %v", w.index, q, a.Kind)
	}
	return a
}

func (w *tree) inode(i cfs.Ino) {
	a := w.ask(cfs.Query{Kind: cfs.QueryGetAttr, Ino: i}).Attr
	a.Ino, a.Gen, a.Owner, a.HasSnapshots = a.Ino.Live(), 0, 0, false
	skip := w.leavesOut != nil && w.leavesOut(&a)
	if skip {
		a.LeftOut, a.Nlink = true, 2
	}
	fmt.Fprintf(&w.text, "%+v\n", a)
	for _, name := range w.ask(cfs.Query{Kind: cfs.QueryListXattr, Ino: i}).Names {
		fmt.Fprintf(&w.text, "%d %s=%q\n", a.Ino, name, w.ask(cfs.Query{Kind: cfs.QueryGetXattr, Ino: i, Name: name}).Value)
	}
	switch a.Mode & cfs.ModeType {
	case cfs.ModeSymlink:
		fmt.Fprintf(&w.text, "%d -> %s\n", a.Ino, w.ask(cfs.Query{Kind: cfs.QueryReadlink, Ino: i}).Value)
	case cfs.ModeRegular:
		w.data(i)
	case cfs.ModeDir:
		if skip {
			return
		}
		w.entries(i, true)
		for _, e := range w.entries(i, false) {
			if found := w.ask(cfs.Query{Kind: cfs.QueryLookup, Dir: i, Name: e.Name}).Attr; found != *e.Attr {
				w.t.Fatalf("index %d: lookup returned %+v, the listing %+v", w.index, found, *e.Attr)
			}
			w.links = append(w.links, fmt.Sprintf("%d/%s = %d", a.Ino, e.Name, e.Ino.Live()))
			w.inode(e.Ino)
		}
	}
}

func (w *tree) entries(dir cfs.Ino, byCookie bool) (all []cfs.Dirent) {
	for q := (cfs.Query{Kind: cfs.QueryReadDir, Dir: dir, ByCookie: byCookie, WithAttrs: true, Limit: 1 + w.rng.Uint32N(6)}); ; {
		a := w.ask(q)
		for _, e := range a.Entries {
			fmt.Fprintf(&w.text, "%d/%s %d %v\n", dir.Live(), e.Name, e.Ino.Live(), e.NoXattrs)
			q.Off, q.Name = cfs.Cookie(e.Name), e.Name
		}
		if all = append(all, a.Entries...); !a.More {
			return all
		}
	}
}

// data prints a file's extents as they were before any relocation.
func (w *tree) data(i cfs.Ino) {
	var rows []cfs.Extent
	for q := (cfs.Query{Kind: cfs.QueryExtents, Ino: i, End: schema.Forever, Limit: 1 + w.rng.Uint32N(300)}); ; {
		a := w.ask(q)
		for _, x := range a.Extents {
			q.Off = x.End()
			if o, moved := w.origins[x.Stripe]; moved {
				x.PG, x.Stripe, x.StripeOff, x.StripeLen = o.PG, o.Stripe, o.StripeOff+x.StripeOff, o.StripeLen
			}
			if last := len(rows) - 1; last >= 0 && continues(&rows[last], &x) {
				rows[last].Len += x.Len
			} else {
				rows = append(rows, x)
			}
		}
		if !a.More {
			break
		}
	}
	for _, x := range rows {
		fmt.Fprintln(&w.text, i.Live(), x.Off, x.Len, x.Kind, x.Stripe, x.StripeOff, x.Inline)
	}
}

func continues(a, b *cfs.Extent) bool {
	return b.Kind == cfs.ExtentStripe && a.Stripe == b.Stripe && a.End() == b.Off && uint64(a.StripeOff)+a.Len == uint64(b.StripeOff)
}

// newVolumesHarness returns a cluster at cfs.LevelVolumes and a session.
func newVolumesHarness(t testing.TB) (*harness, cfs.SessionID) {
	h := newHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelVolumes})
	h.cluster(3, 2)
	return h, h.open("test")
}

func (h *harness) mkdir(s cfs.SessionID, dir cfs.Ino, name string) cfs.Ino {
	h.t.Helper()
	return h.do(s, cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Attr: cfs.Attr{Mode: cfs.ModeDir | 0o755}}).Results[0].Attr.Ino
}

func createOp(dir cfs.Ino, name string) cfs.Op {
	return cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Attr: cfs.Attr{Mode: cfs.ModeRegular | 0o644}}
}

func (h *harness) wantKind(want cfs.Kind, s cfs.SessionID, op cfs.Op) {
	h.t.Helper()
	if got := h.apply(&cfs.Command{Session: s, Ops: []cfs.Op{op}}).Kind; got != want {
		h.t.Errorf("%v of %+v: %s, want %s", op.Kind, op, got.Name(), want.Name())
	}
}

func (h *harness) wantSound() {
	h.t.Helper()
	if broken := checkState(h.kv); broken != "" {
		h.t.Fatalf("index %d: %s", h.index, broken)
	}
}

func (h *harness) rowCount(prefix byte) (n int) {
	h.kv.each(string(prefix), func(_, _ []byte) { n++ })
	return n
}

// writeStripe commits a new stripe of size bytes at off, and raises the session's floor above it.
func (h *harness) writeStripe(s cfs.SessionID, i cfs.Ino, off, size uint64) cfs.StripeRef {
	h.t.Helper()
	x, epochs := h.newStripe(s, 0, size)
	x.Off = off
	r := h.apply(&cfs.Command{Session: s, Floor: x.Stripe.Counter + 1, Ops: []cfs.Op{{Kind: cfs.OpWrite, Ino: i, Extents: []cfs.Extent{x}, Epochs: epochs}}})
	if r.Kind != cfs.KindOK {
		h.t.Fatalf("index %d: write: %v", h.index, r.Kind)
	}
	return schema.RefOf(&x)
}

// newStripe returns the nth new stripe of the next command.
func (h *harness) newStripe(s cfs.SessionID, nth, size uint64) (cfs.Extent, []cfs.PGEpoch) {
	groups := h.read(&cfs.Query{Kind: cfs.QueryMap}).Map.Groups
	g := groups[slices.IndexFunc(groups, func(g cfs.PG) bool { return g.Writable })]
	id := cfs.StripeID{Session: s, Counter: (h.index+1)*maxPieces + nth}
	return cfs.Extent{Len: size, Kind: cfs.ExtentStripe, PG: g.ID, Stripe: id, StripeLen: uint32(size)}, []cfs.PGEpoch{{PG: g.ID, Epoch: g.Epoch}}
}

func (h *harness) fate(ref cfs.StripeRef) cfs.Fate {
	return h.read(&cfs.Query{Kind: cfs.QueryFates, Stripes: []cfs.StripeRef{ref}}).Fates[0]
}

func TestSnapshotsAreReadOnly(t *testing.T) {
	h, s := newVolumesHarness(t)
	dir := h.mkdir(s, cfs.RootIno, "d")
	file := h.do(s, createOp(dir, "f")).Results[0].Attr.Ino
	root := h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: "s"}).Results[0].Attr.Ino
	old := file.InSnapshot(root.SnapshotSlot())
	for _, op := range []cfs.Op{
		createOp(root, "new"), createOp(dir.SnapshotsDir(), "new"),
		{Kind: cfs.OpUnlink, Dir: root, Name: "f"},
		{Kind: cfs.OpRmdir, Dir: dir.SnapshotsDir(), Name: "s"},
		{Kind: cfs.OpRmdir, Dir: dir, Name: cfs.SnapshotsDirName},
		{Kind: cfs.OpRename, Dir: root, Name: "f", NewDir: dir, NewName: "g"},
		{Kind: cfs.OpRename, Dir: dir, Name: "f", NewDir: root, NewName: "g"},
		{Kind: cfs.OpLink, Ino: file, Dir: root, Name: "g"},
		{Kind: cfs.OpSetAttr, Ino: old, Mask: cfs.SetMode},
		{Kind: cfs.OpSetXattr, Ino: old, Name: "user.a"},
		{Kind: cfs.OpWrite, Ino: old, Extents: []cfs.Extent{inline(0, "x")}},
	} {
		h.wantKind(cfs.ReadOnly, s, op)
	}
	h.wantKind(cfs.CrossDevice, s, cfs.Op{Kind: cfs.OpLink, Ino: old, Dir: dir, Name: "g"})
	h.wantKind(cfs.Exists, s, createOp(dir, cfs.SnapshotsDirName))
	h.wantKind(cfs.Exists, 0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: "s"})
	h.wantKind(cfs.Invalid, 0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: "a/b"})
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: dir, Name: "f"})
	if a := h.read(&cfs.Query{Kind: cfs.QueryReadDir, Dir: dir}); len(a.Entries) != 0 {
		t.Errorf("the directory lists %+v", a.Entries)
	}
	h.wantKind(cfs.NotEmpty, s, cfs.Op{Kind: cfs.OpRmdir, Dir: cfs.RootIno, Name: "d"})
	h.do(0, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: dir, Name: "s"})
	h.do(s, createOp(dir, cfs.SnapshotsDirName))
	h.wantKind(cfs.Conflict, 0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: "s"})
	h.wantSound()
}

// A create saves nothing but its directory's inode, once, and a snapshot holds nothing of another
// volume.
func TestSnapshotsSaveLittle(t *testing.T) {
	h, s := newVolumesHarness(t)
	home, scratch := h.mkdir(s, cfs.RootIno, "home"), h.mkdir(s, cfs.RootIno, "scratch")
	h.do(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: home, Exclusive: true})
	kept := h.writeStripe(s, h.do(s, createOp(home, "kept")).Results[0].Attr.Ino, 0, 100)
	freed := h.writeStripe(s, h.do(s, createOp(scratch, "freed")).Results[0].Attr.Ino, 0, 100)
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: home, Name: "s"})
	for i := range 10 {
		h.writeStripe(s, h.do(s, createOp(home, fmt.Sprint(i))).Results[0].Attr.Ino, 0, 100)
	}
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: home, Name: "0"}, cfs.Op{Kind: cfs.OpUnlink, Dir: scratch, Name: "freed"})
	if n := h.rowCount(schema.PrefixImage); n != 1 || h.fate(freed) != cfs.FateDead {
		t.Errorf("%d images, want 1; the stripe in the other volume has fate %d", n, h.fate(freed))
	}
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: home, Name: "kept"})
	listed := h.read(&cfs.Query{Kind: cfs.QuerySnapshots}).Snapshots
	if len(listed) != 1 || listed[0].HeldBytes != 100 || listed[0].Path != "/home" || h.fate(kept) != cfs.FateLive {
		t.Errorf("snapshots %+v; the stripe has fate %d", listed, h.fate(kept))
	}
	h.do(0, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: home, Name: "s"})
	if h.reapAll(); h.fate(kept) != cfs.FateDead || h.rowCount(schema.PrefixImage) != 0 {
		t.Errorf("after the deletion the stripe has fate %d, and %d images are left", h.fate(kept), h.rowCount(schema.PrefixImage))
	}
}

func TestSlotsWrapAround(t *testing.T) {
	h, _ := newVolumesHarness(t)
	take := func(name string) uint16 {
		return h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: name}).Results[0].Attr.Ino.SnapshotSlot()
	}
	first := take("first")
	set := newTx(h.kv, 0)
	set.SetCounter(schema.LastSlot, cfs.MaxSnapshotSlot-1)
	if err := set.Commit(h.kv); err != nil {
		t.Fatal(err)
	}
	if last, next := take("last"), take("next"); first != 1 || last != cfs.MaxSnapshotSlot || next != 2 {
		t.Errorf("slots %d, %d and %d", first, last, next)
	}
}

// Restriping would double the space of data that a snapshot shares.
func TestWindowsSkipSharedData(t *testing.T) {
	h, s := newVolumesHarness(t)
	file := h.create(s, "f")
	for i := range uint64(2 * cfs.ManyExtents) {
		h.writeStripe(s, file, i*cfs.BlockSize, cfs.BlockSize)
	}
	windows := func() int { return len(h.read(&cfs.Query{Kind: cfs.QueryWindows, BeforeNS: 1 << 60}).Windows) }
	if windows() != 1 {
		t.Fatal("the fragmented file is not listed")
	}
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
	if windows() != 0 {
		t.Error("a file that a snapshot shares is listed")
	}
	for i := range uint64(2 * cfs.ManyExtents) {
		h.writeStripe(s, file, i*cfs.BlockSize, cfs.BlockSize)
	}
	if windows() != 1 {
		t.Error("a file that was overwritten after the snapshot is not listed")
	}
}

func TestBackupsRetainStripes(t *testing.T) {
	h, s := newVolumesHarness(t)
	file := h.create(s, "f")
	backup := func() uint64 {
		id := h.do(0, cfs.Op{Kind: cfs.OpSetBackup}).Index
		h.do(0, cfs.Op{Kind: cfs.OpSetBackup, Index: id, Flags: uint32(cfs.BackupComplete)})
		return id
	}
	inBoth := h.writeStripe(s, file, 0, 10)
	first := backup()
	inSecond := h.writeStripe(s, file, 10, 10)
	second := backup()
	inNone := h.writeStripe(s, file, 20, 10)
	h.do(s, cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetSize})
	wantLive := func(live ...cfs.StripeRef) {
		t.Helper()
		h.reapAll()
		h.wantSound()
		for _, ref := range []cfs.StripeRef{inBoth, inSecond, inNone} {
			if got := h.fate(ref) == cfs.FateLive; got != slices.Contains(live, ref) {
				t.Errorf("stripe %v is retained: %v", ref, got)
			}
		}
	}
	wantLive(inBoth, inSecond)
	h.wantKind(cfs.BelowFloor, s, cfs.Op{Kind: cfs.OpWrite, Ino: file,
		Extents: []cfs.Extent{{Len: 10, Kind: cfs.ExtentStripe, PG: inBoth.PG, Stripe: inBoth.Stripe, StripeLen: 10}}})

	third := backup()
	restored := &harness{t: t, kv: h.kv.clone()}
	if err := Restored(restored.kv, third); err != nil {
		t.Fatal(err)
	}
	if restored.wantSound(); restored.rowCount(schema.PrefixStripe) != 0 || restored.rowCount(schema.PrefixBackup) != 1 {
		t.Errorf("the restored state keeps what older backups retained:\n%s", restored.kv.dump())
	}

	h.do(0, cfs.Op{Kind: cfs.OpDropBackup, Index: second})
	wantLive(inBoth)
	h.do(0, cfs.Op{Kind: cfs.OpDropBackup, Index: first})
	wantLive()
}

// scanCounter counts the rows that scans visit.
type scanCounter struct {
	KV
	rows int
}

func (c *scanCounter) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return c.KV.Scan(lo, hi, func(k, v []byte) (bool, error) {
		c.rows++
		return fn(k, v)
	})
}

func TestReapSearchesSnapshotsOnce(t *testing.T) {
	const snapshots, extents = 100, 1000
	h, s := newVolumesHarness(t)
	a, b := h.mkdir(s, cfs.RootIno, "a"), h.mkdir(s, cfs.RootIno, "b")
	h.makeVolume(a)
	h.makeVolume(b)
	write := cfs.Op{Kind: cfs.OpWrite, Ino: h.do(s, createOp(b, "f")).Results[0].Attr.Ino}
	for i := range uint64(extents) {
		write.Extents = append(write.Extents, inline(2*i, "x"))
	}
	h.do(s, write)
	for i := range snapshots {
		h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: a, Name: fmt.Sprint(i)})
	}
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: b, Name: "f"})
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: b, Name: "s"})
	kv := &scanCounter{KV: h.kv}
	_, err := new(Machine).Apply(kv, h.index+1, 1, &cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpReap}}})
	if err != nil || kv.rows > 2*(snapshots+extents) {
		t.Errorf("one OpReap scanned %d rows: %v", kv.rows, err)
	}
}
