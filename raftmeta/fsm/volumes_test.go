package fsm

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func (h *harness) volumes() []cfs.Volume { return h.read(&cfs.Query{Kind: cfs.QueryVolumes}).Volumes }

func (h *harness) attr(i cfs.Ino) cfs.Attr {
	return h.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: i}).Attr
}

func TestQuotas(t *testing.T) {
	h, s := newVolumesHarness(t)
	outer := h.mkdir(s, cfs.RootIno, "outer")
	h.do(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: outer, Exclusive: true, Quota: cfs.Quota{Bytes: 10, Inodes: 4}})
	inner := h.mkdir(s, outer, "inner")
	h.do(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: inner, Exclusive: true, Quota: cfs.Quota{Bytes: 100}})
	file := h.do(s, createOp(inner, "a"), createOp(inner, "b")).Results[0].Attr.Ino
	h.wantKind(cfs.QuotaExceeded, s, createOp(inner, "c"))
	h.wantKind(cfs.KindOK, s, createOp(inner, "a"))

	write := func(off uint64, data string, checked bool) cfs.Op {
		return cfs.Op{Kind: cfs.OpWrite, Ino: file, Extents: []cfs.Extent{inline(off, data)}, CheckQuota: checked}
	}
	h.wantKind(cfs.KindOK, s, write(1000, "12345678", true))
	a := h.read(&cfs.Query{Kind: cfs.QueryStatfs, Ino: file})
	if want := (cfs.Statfs{TotalBytes: 10, FreeBytes: 2, Inodes: 4, MaxInodes: 4}); a.Statfs != want || a.Room != (cfs.Room{Bytes: 2}) {
		t.Errorf("statfs returned %+v and room %+v, want %+v", a.Statfs, a.Room, want)
	}
	h.wantKind(cfs.QuotaExceeded, s, write(0, "123", true))
	h.wantKind(cfs.KindOK, s, write(0, "123", false)) // a write-back
	h.wantKind(cfs.KindOK, s, write(1000, "87654321", true))
	want := []cfs.Volume{
		{Root: cfs.RootIno, Path: "/", State: cfs.VolumeReady, Bytes: 11, Inodes: 5},
		{ID: 1, Root: outer, Path: "/outer", State: cfs.VolumeReady, Quota: cfs.Quota{Bytes: 10, Inodes: 4}, Bytes: 11, Inodes: 4},
		{ID: 2, Parent: 1, Root: inner, Path: "/outer/inner", State: cfs.VolumeReady, Quota: cfs.Quota{Bytes: 100}, Bytes: 11, Inodes: 3},
	}
	if got := h.volumes(); !slices.Equal(got, want) {
		t.Errorf("volumes\n%+v\nwant\n%+v", got, want)
	}
	h.wantKind(cfs.CrossDevice, s, cfs.Op{Kind: cfs.OpRename, Dir: inner, Name: "a", NewDir: outer, NewName: "a"})
	h.wantKind(cfs.CrossDevice, s, cfs.Op{Kind: cfs.OpLink, Ino: file, Dir: cfs.RootIno, Name: "a"})
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: inner, Name: "a"}, cfs.Op{Kind: cfs.OpUnlink, Dir: inner, Name: "b"}, cfs.Op{Kind: cfs.OpRmdir, Dir: outer, Name: "inner"})
	if got := h.volumes(); len(got) != 2 || got[1].Bytes != 0 || got[1].Inodes != 1 {
		t.Errorf("after rmdir of the inner volume: %+v", got)
	}
	h.wantSound()
}

// A state from before the level is converted in steps, and so is a tree that becomes a volume.
func TestExistingTreeBecomesVolume(t *testing.T) {
	const files = 3 * relabelBatch
	h := newHarness(t)
	s := h.open("test")
	dir := h.mkdir(s, cfs.RootIno, "d")
	for i := range files {
		file := h.do(s, createOp(dir, fmt.Sprintf("f%04d", i))).Results[0].Attr.Ino
		h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: file, Extents: []cfs.Extent{inline(0, "x")}})
	}
	create := cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Exclusive: true}
	h.wantKind(cfs.Unsupported, 0, create)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelVolumes}, cfs.Op{Kind: cfs.OpReap})
	h.wantKind(cfs.Busy, 0, create)
	// Move a name behind the cursor.
	h.do(s, cfs.Op{Kind: cfs.OpRename, Dir: dir, Name: "f1500", NewDir: dir, NewName: "a"})
	h.wantSound()
	h.reapAll()

	h.do(0, create)
	h.wantKind(cfs.Busy, 0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: "s"})
	h.do(s, cfs.Op{Kind: cfs.OpRename, Dir: dir, Name: "f1501", NewDir: dir, NewName: "b"})
	h.do(s, cfs.Op{Kind: cfs.OpRename, Dir: dir, Name: "f0000", NewDir: cfs.RootIno, NewName: "out"})
	if v := h.volumes()[1]; v.State != cfs.VolumeConverting {
		t.Errorf("during the conversion: %+v", v)
	}
	h.reapAll()
	if v := h.volumes()[1]; v.State != cfs.VolumeReady || v.Bytes != files-1 || v.Inodes != files {
		t.Errorf("after the conversion: %+v", v)
	}
	h.do(0, cfs.Op{Kind: cfs.OpRemoveVolume, Ino: dir})
	h.reapAll()
	if all := h.volumes(); len(all) != 1 || all[0].Bytes != files || h.rowCount(schema.PrefixVolume) != 1 {
		t.Errorf("after the removal: %+v", all)
	}
	h.wantSound()
}

func TestScan(t *testing.T) {
	h, s := newVolumesHarness(t)
	old, many := h.create(s, "old"), h.create(s, "many")
	for i := range 2 * maxScanLinks {
		h.do(s, cfs.Op{Kind: cfs.OpLink, Ino: many, Dir: cfs.RootIno, Name: fmt.Sprint(i)})
	}
	ids, pieces := map[uint64]bool{}, 0
	for q, more := (&cfs.Query{Kind: cfs.QueryScan, Ino: many}), true; more; pieces++ {
		a := h.read(q)
		for _, l := range a.Inodes[0].Links {
			ids[l.ID] = true
		}
		q.Ino, q.Dir, q.Name, more = a.Next.Ino, a.Dir.Ino, string(a.Value), a.More
	}
	if len(ids) != 2*maxScanLinks+1 || pieces != 3 {
		t.Errorf("%d link IDs in %d pieces", len(ids), pieces)
	}

	since := h.index
	h.do(s, cfs.Op{Kind: cfs.OpSetXattr, Ino: old, Name: "user.a", Value: []byte("v")})
	got := h.read(&cfs.Query{Kind: cfs.QueryScan, Index: since, WithAttrs: true}).Inodes
	want := []cfs.ScannedInode{{
		Attr: h.attr(old), Born: got[0].Born, Links: []cfs.Link{{Dir: cfs.RootIno, Name: "old"}}, Xattrs: []cfs.Xattr{{Name: "user.a", Value: []byte("v")}},
	}}
	if !reflect.DeepEqual(got, want) || got[0].Born == 0 {
		t.Errorf("above generation %d:\n%+v\nwant\n%+v", since, got, want)
	}
}

func TestVersions(t *testing.T) {
	h, s := newVolumesHarness(t)
	file := h.create(s, "f")
	scan := func() cfs.ScannedInode { return h.read(&cfs.Query{Kind: cfs.QueryScan, Ino: file}).Inodes[0] }
	if n := scan(); n.Versions != (cfs.Versions{}) {
		t.Errorf("versions without replication: %+v", n.Versions)
	}
	h.do(0, cfs.Op{Kind: cfs.OpSetSettings, Settings: cfs.Settings{Replicated: true, Site: 1}}, cfs.Op{Kind: cfs.OpSetConsumer, Name: "peer"})
	h.wantKind(cfs.Conflict, 0, cfs.Op{Kind: cfs.OpSetSettings})
	for _, c := range []struct {
		op   cfs.Op
		want [4]bool // content, permissions, times, link
	}{
		{cfs.Op{Kind: cfs.OpWrite, Ino: file, Extents: []cfs.Extent{inline(0, "x")}}, [4]bool{true, false, true, false}},
		{cfs.Op{Kind: cfs.OpSetAttr, Ino: file, Mask: cfs.SetMode}, [4]bool{false, true, false, false}},
		{cfs.Op{Kind: cfs.OpSetXattr, Ino: file, Name: "security.capability"}, [4]bool{false, true, false, false}},
		{cfs.Op{Kind: cfs.OpRename, Dir: cfs.RootIno, Name: "f", NewDir: cfs.RootIno, NewName: "g"}, [4]bool{false, false, false, true}},
	} {
		before := inspect(h.kv).Counter(schema.HybridClock)
		h.do(s, c.op)
		n := scan()
		for i, v := range []cfs.Version{n.Versions.Content, n.Versions.Permissions, n.Versions.Times, n.Links[0].Version} {
			if advanced := v.Time > before && v.Site == 1 && v.Seen[1] == v.Time; advanced != c.want[i] {
				t.Errorf("%v: version %d is %+v", c.op.Kind, i, v)
			}
		}
	}
	changes := h.read(&cfs.Query{Kind: cfs.QueryJournal}).Changes
	if i := h.create(s, "new"); i.Site() != 1 || changes[0].Origin != 1 {
		t.Errorf("new inode %x, change %+v", i, changes[0])
	}
	h.wantSound()
}

// planEncrypted is like plan, and salts the new groups as the leader does.
func (h *harness) planEncrypted() {
	h.propose(func(m *cfs.Map, usage func(cfs.PGID) cfs.GroupUsage) []cfs.PG {
		groups := PlanGroups(m, usage)
		for i := range groups {
			if groups[i].ID == 0 && groups[i].Key != 0 {
				groups[i].Salt[0] = 1
			}
		}
		return groups
	})
}

func TestDataKeys(t *testing.T) {
	h, _ := newVolumesHarness(t)
	current := func() *cfs.Map { return h.read(&cfs.Query{Kind: cfs.QueryMap}).Map }
	h.do(0, cfs.Op{Kind: cfs.OpAddDataKey, Value: []byte("one")})
	m := current()
	unsalted := PlanGroups(m, h.usage())
	h.wantKind(cfs.Invalid, 0, cfs.Op{Kind: cfs.OpSetGroups, Groups: unsalted, MapVersion: m.Version})
	h.planEncrypted()
	h.do(0, cfs.Op{Kind: cfs.OpAddDataKey, Value: []byte("two")})
	h.planEncrypted()
	for _, g := range current().Groups {
		if g.Writable != (g.Key == 2) {
			t.Errorf("group %+v", g)
		}
	}
	h.do(0, cfs.Op{Kind: cfs.OpDropGroups, Groups: DroppableGroups(current(), h.usage())})
	h.wantKind(cfs.NotFound, 0, cfs.Op{Kind: cfs.OpAddDataKey, Index: 1, Value: []byte("rewrapped")})
	h.do(0, cfs.Op{Kind: cfs.OpAddDataKey, Index: 2, Value: []byte("rewrapped")})
	if keys, err := DataKeys(h.kv); err != nil || len(keys) != 1 || keys[0].ID != 2 || string(keys[0].Secret) != "rewrapped" {
		t.Errorf("keys %+v, %v", keys, err)
	}

	before := current().Groups
	h.index += 1000
	if err := Recover(h.kv, Recovery{Survivor: Member{ID: 1}, Index: h.index}); err != nil {
		t.Fatal(err)
	}
	h.planEncrypted()
	after := current().Groups
	if slices.ContainsFunc(after[:len(before)], func(g cfs.PG) bool { return g.Writable }) || !after[len(after)-1].Writable {
		t.Errorf("after a recovery, only new groups may be writable: %+v", after)
	}
	h.wantSound()
}

func (h *harness) makeVolume(dir cfs.Ino) {
	h.t.Helper()
	h.do(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Exclusive: true})
}

func TestTreeIsDeletedWhileVolumeIsRemoved(t *testing.T) {
	h, s := newVolumesHarness(t)
	outer := h.mkdir(s, cfs.RootIno, "outer")
	h.makeVolume(outer)
	inner := h.mkdir(s, outer, "inner")
	h.makeVolume(inner)
	for i := range relabelBatch + 100 {
		h.mkdir(s, inner, fmt.Sprint(i))
	}
	file := h.do(s, createOp(inner, "open")).Results[0].Attr.Ino
	h.writeStripe(s, file, 0, 100)
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
	h.do(0, cfs.Op{Kind: cfs.OpRemoveVolume, Ino: inner})
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: inner, Name: "open", Hold: true})
	for i := range relabelBatch + 100 {
		h.do(s, cfs.Op{Kind: cfs.OpRmdir, Dir: inner, Name: fmt.Sprint(i)})
	}
	h.do(s, cfs.Op{Kind: cfs.OpRmdir, Dir: outer, Name: "inner"}, cfs.Op{Kind: cfs.OpRmdir, Dir: cfs.RootIno, Name: "outer"})
	h.do(s, cfs.Op{Kind: cfs.OpRelease, Ino: file})
	h.reapAll()
	h.wantSound()
}

func TestFileWithNamesInTwoVolumes(t *testing.T) {
	h, s := newVolumesHarness(t)
	a, b, c := h.mkdir(s, cfs.RootIno, "a"), h.mkdir(s, cfs.RootIno, "b"), h.mkdir(s, cfs.RootIno, "c")
	file := h.do(s, createOp(a, "f")).Results[0].Attr.Ino
	h.writeStripe(s, file, 0, 100)
	link := func(dir cfs.Ino, name string) cfs.Op {
		return cfs.Op{Kind: cfs.OpLink, Ino: file, Dir: dir, Name: name}
	}
	h.do(s, link(b, "f"))
	for _, dir := range []cfs.Ino{a, b, c} {
		h.makeVolume(dir)
	}
	wantBytes := func(want ...uint64) {
		t.Helper()
		if all := h.volumes(); all[1].Bytes != want[0] || all[2].Bytes != want[1] {
			t.Errorf("volumes %+v, want %d bytes", all[1:], want)
		}
	}
	h.wantKind(cfs.CrossDevice, s, link(c, "f"))
	h.wantKind(cfs.CrossDevice, s, link(cfs.RootIno, "f"))
	h.do(s, link(h.mkdir(s, a, "sub"), "f"))
	wantBytes(0, 100)
	h.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: b, Name: "f"})
	wantBytes(100, 0)
	h.wantSound()
}

func TestRotationWaitsForFullWidth(t *testing.T) {
	h, s := newVolumesHarness(t)
	h.writeStripe(s, h.create(s, "f"), 0, 100)
	h.do(0, cfs.Op{Kind: cfs.OpAddDataKey, Value: []byte("key")})
	for state, want := range map[cfs.State]int{cfs.StateDown: 0, cfs.StateUp: 1} {
		h.do(0, cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: 3, Addr: "n3:9400", State: state}})
		h.planEncrypted()
		if rows := h.read(&cfs.Query{Kind: cfs.QueryRelocations}).Rows; len(rows) != want {
			t.Errorf("node 3 is %v: %d rows to relocate, want %d", state, len(rows), want)
		}
	}
}
