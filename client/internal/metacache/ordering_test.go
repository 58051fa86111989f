package metacache

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

func TestCache(t *testing.T) {
	c := New()
	g := Grant{LeaseGen: 1}
	c.PutAttr(&cfs.Attr{Ino: 5, Gen: 10, Size: 1}, g)
	c.PutAttr(&cfs.Attr{Ino: 5, Gen: 9, Size: 2}, g)
	if got, ok := c.Attr(5, 1); !ok || got.Size != 1 {
		t.Errorf("an older response won: %+v", got)
	}
	if _, ok := c.Attr(5, 2); ok {
		t.Error("attributes of another generation")
	}
	c.PutAttr(&cfs.Attr{}, g)
	c.PutAttr(&cfs.Attr{Ino: 6, Gen: 1}, Grant{})
	for _, i := range []cfs.Ino{0, 6} {
		if _, ok := c.Attr(i, 0); ok {
			t.Errorf("attributes of %d without a lease", i)
		}
	}
	c.RecallAttr(5)
	if _, ok := c.Attr(5, 1); ok {
		t.Error("recalled attributes")
	}
	c.PutAttr(&cfs.Attr{Ino: 5, Gen: 11}, g)
	if _, ok := c.Attr(5, 1); ok {
		t.Error("a response from before a recall is cached")
	}
	g.Clock = c.seq.Load()
	c.PutAttr(&cfs.Attr{Ino: 5, Gen: 11}, g)
	if _, ok := c.Attr(5, 1); !ok {
		t.Error("a response from after the recall is not kept")
	}
	c.PutName(1, "a", 5, 10, g)
	c.PutName(1, "a", 0, 9, g)
	if i, ok, _ := c.Name(1, "a", 1); !ok || i != 5 {
		t.Errorf("name: %d, %v", i, ok)
	}
	c.PutName(1, "a", 0, 11, g)
	if i, ok, _ := c.Name(1, "a", 1); !ok || i != 0 {
		t.Errorf("negative: %d, %v", i, ok)
	}
	c.RecallName(1, "a")
	c.PutName(1, "a", 8, 12, g)
	if _, ok, _ := c.Name(1, "a", 1); ok {
		t.Error("a late response brought a recalled name back")
	}
}

func TestCacheDuringChanges(t *testing.T) {
	c := New()
	g := Grant{LeaseGen: 1}
	c.PutAttr(&cfs.Attr{Ino: 5, Gen: 10}, g)
	c.PutName(1, "a", 5, 10, g)
	ops := []cfs.Op{{Kind: cfs.OpUnlink, Dir: 1, Name: "a"}}
	ch := c.Begin(g, ops, func(cfs.Ino, string) (cfs.Ino, bool) { return 5, true })
	if _, ok := c.Attr(5, 1); ok {
		t.Error("attributes that are being changed")
	}
	if _, ok, _ := c.Name(1, "a", 1); ok {
		t.Error("a name that is being changed")
	}
	late := Grant{LeaseGen: 1, Clock: c.seq.Load()}
	ch.End([]cfs.Result{{Attr: cfs.Attr{Ino: 5, Gen: 12, Nlink: 1}, Dir: cfs.Attr{Ino: 1, Gen: 11}}}, false)
	if a, ok := c.Attr(5, 1); !ok || a.Gen != 12 {
		t.Errorf("the earlier lease did not survive the change: %+v, %v", a, ok)
	}
	if i, ok, _ := c.Name(1, "a", 1); !ok || i != 0 {
		t.Errorf("after the unlink: %d, %v", i, ok)
	}
	c.PutName(1, "b", 7, 11, late)
	c.PutAttr(&cfs.Attr{Ino: 1, Gen: 10}, late)
	if _, ok := c.Attr(1, 1); ok {
		t.Error("a response from before the change is kept")
	}
	ch = c.Begin(Grant{LeaseGen: 1, Clock: c.seq.Load()}, ops, func(cfs.Ino, string) (cfs.Ino, bool) { return 0, false })
	if _, ok := c.Attr(5, 1); ok {
		t.Error("attributes hit while the unlinked inode is unknown")
	}
	ch.End(nil, false)
	if _, ok := c.Attr(5, 1); !ok {
		t.Error("a refused command has changed something")
	}
	ch = c.Begin(Grant{LeaseGen: 1, Clock: c.seq.Load()}, ops, func(cfs.Ino, string) (cfs.Ino, bool) { return 5, true })
	ch.Abandon()
	ch.Fenced()
	if _, ok := c.Attr(5, 1); ok {
		t.Error("a hit after a canceled command")
	}
	if c.unresolved.Load() != 0 {
		t.Error("a mark is left")
	}
}

func TestListings(t *testing.T) {
	c := New()
	c.NewListing(7, 1, 0)
	list := func(dir cfs.Ino, g Grant, entries ...cfs.Dirent) {
		c.AddPage(dir, &Page{Entries: entries, Grant: g}, true, 1, false)
	}
	if _, ok := c.Listed(7, "a", 1, false); ok {
		t.Error("a listing without a lease hit")
	}
	if i, ok := c.Listed(7, "a", 1, true); !ok || i != 0 {
		t.Error("a new directory is empty")
	}
	know := func(cfs.Ino, string) (cfs.Ino, bool) { return 0, true }
	create := c.Begin(Grant{}, []cfs.Op{{Kind: cfs.OpCreate, Dir: 7, Name: "a"}}, know)
	unlink := c.Begin(Grant{}, []cfs.Op{{Kind: cfs.OpUnlink, Dir: 7, Name: "a"}}, know)
	// overtakes the reply to the create
	unlink.End([]cfs.Result{{Attr: cfs.Attr{Ino: 9, Gen: 6}, Dir: cfs.Attr{Ino: 7, Gen: 6}}}, false)
	create.End([]cfs.Result{{Attr: cfs.Attr{Ino: 9, Gen: 5}, Dir: cfs.Attr{Ino: 7, Gen: 5}}}, false)
	if i, ok := c.Listed(7, "a", 1, true); !ok || i != 0 {
		t.Errorf("a reply that came late won: %d, %v", i, ok)
	}
	if n := c.names.Load(); n != 0 {
		t.Errorf("%d names are counted", n)
	}
	c.Begin(Grant{}, []cfs.Op{{Kind: cfs.OpCreate, Dir: 7, Name: "b"}}, know).
		End([]cfs.Result{{Attr: cfs.Attr{Ino: 10, Gen: 7, Mode: cfs.ModeRegular}, Dir: cfs.Attr{Ino: 7, Gen: 7}}}, false)
	if p, _ := c.Entries(7, 1, true, MaxGrown); p == nil || len(p.Entries) != 1 || p.Entries[0].Name != "b" || p.Entries[0].Ino != 10 {
		t.Errorf("entries %+v", p)
	}
	g := Grant{LeaseGen: 1, Clock: c.seq.Load()}
	list(8, g, cfs.Dirent{Name: "x", Ino: 3})
	if i, ok := c.Listed(8, "x", 1, false); !ok || i != 3 {
		t.Errorf("a leased listing: %d, %v", i, ok)
	}
	c.RecallListing(8)
	list(8, g)
	if _, ok := c.Listed(8, "x", 1, false); ok {
		t.Error("a listing from before its recall is kept")
	}
	for i := range cfs.Ino(3 * cacheShards * maxListings) {
		c.NewListing(1000+i, 1, c.Clock())
	}
	kept := 0
	for i := range c.shards {
		kept += len(c.shards[i].listings)
	}
	if kept > cacheShards*maxListings || c.names.Load() > int64(kept) {
		t.Errorf("%d listings with %d names", kept, c.names.Load())
	}
	var long []cfs.Dirent
	for i := range 10_000 {
		long = append(long, cfs.Dirent{Name: fmt.Sprint(i), Ino: 3})
	}
	for i := range cfs.Ino(maxListedAll/10_000 + 30) {
		list(1_000_000+i, Grant{LeaseGen: 1, Clock: c.Clock()}, long...)
	}
	if n := c.names.Load(); n > maxListedAll || n < maxListedAll/2 {
		t.Errorf("%d names are kept, at most %d may be", n, maxListedAll)
	}
	c.NewListing(9, 1, c.Clock())
	if _, ok := c.Listed(9, "a", 1, true); !ok {
		t.Error("a new directory is not known where many others are")
	}
}

func TestAllocCache(t *testing.T) {
	c := New()
	g := Grant{LeaseGen: 1}
	a := cfs.Attr{Ino: 5, Gen: 1}
	c.PutAttr(&a, g)
	c.PutName(1, "a", 5, 1, g)
	if n := testing.AllocsPerRun(200, func() { c.Attr(5, 1); c.Name(1, "a", 1); c.PutAttr(&a, g) }); n != 0 && !invariants.Race {
		t.Errorf("a hit of the cache allocates %v times", n)
	}
}

func TestRecallEndsOpenState(t *testing.T) {
	c := New()
	ask := func() Grant { return Grant{LeaseGen: 1, Clock: c.seq.Load()} }
	late := ask()
	c.PutOpen(5, Open{Gen: 7, Grant: ask()})
	if o, ok := c.Open(5, 1); !ok || o.Gen != 7 {
		t.Fatalf("%+v, %v", o, ok)
	}
	if _, ok := c.Open(5, 2); ok {
		t.Error("it is known in another generation")
	}
	c.RecallAttr(5)
	c.PutAttr(&cfs.Attr{Ino: 5, Gen: 7}, ask())
	if _, ok := c.Open(5, 1); ok {
		t.Error("it is known after its recall")
	}
	c.PutOpen(5, Open{Gen: 7, Grant: late})
	if _, ok := c.Open(5, 1); ok {
		t.Error("a response from before the recall is kept")
	}
	rows := []cfs.Extent{{Kind: cfs.ExtentInline, Inline: make([]byte, cfs.MaxInline)}}
	for i := range cfs.Ino(10_000) {
		c.PutOpen(i+1, Open{Extents: rows, Grant: ask()})
	}
	for i := range c.shards {
		if n := c.shards[i].opened.RecentLen() * cfs.MaxInline; n > maxOpenedBytes {
			t.Errorf("%d bytes of files in a shard", n)
		}
	}
}

func TestRepliesOutOfOrder(t *testing.T) {
	c := New()
	begin := func() *Change {
		return c.Begin(Grant{LeaseGen: 1, Clock: c.Clock()}, []cfs.Op{{Kind: cfs.OpSetAttr, Ino: 5}}, nil)
	}
	first := begin()
	c.RecallAttr(5)
	second := begin()
	first.End([]cfs.Result{{Attr: cfs.Attr{Ino: 5, Gen: 12}}}, true)
	second.End([]cfs.Result{{Attr: cfs.Attr{Ino: 5, Gen: 11}}}, true)
	if a, ok := c.Attr(5, 1); ok && a.Gen != 12 {
		t.Errorf("generation %d is cached after generation 12", a.Gen)
	}
}

func TestACLsEndWithAnExclusiveLease(t *testing.T) {
	const ino = 7
	c, acls := New(), cfs.ACLs{Known: true, Access: "x"}
	now := func() Grant { return Grant{LeaseGen: 1, Clock: c.Clock()} }
	inFlight := now()
	c.PutACLs(ino, acls, inFlight)
	if got, ok := c.ACLs(ino, now()); !ok || got != acls {
		t.Fatalf("ACLs = %v, %v", got, ok)
	}
	c.NoteLeaseReturned(ino)
	c.PutACLs(ino, acls, inFlight)
	if _, ok := c.ACLs(ino, now()); ok {
		t.Error("the ACLs have outlasted the lease")
	}
}
