package stream

import (
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// sight is a site's tree as a user finds it.
type sight struct {
	*world
	site  *testSite
	dirs  []cfs.Ino
	names []sighted
}

type sighted struct {
	repl.Place
	cfs.Attr
}

func (w *world) look(s *testSite) *sight {
	v := &sight{world: w, site: s, dirs: []cfs.Ino{cfs.RootIno}}
	s.walk(cfs.RootIno, "", func(_ string, at repl.Place, a *cfs.Attr) {
		if v.names = append(v.names, sighted{at, *a}); a.IsDir() {
			v.dirs = append(v.dirs, a.Ino)
		}
	})
	return v
}

func (v *sight) dir() cfs.Ino { return v.dirs[v.rng.IntN(len(v.dirs))] }

// change makes one random change, which the site may refuse.
func (w *world) change(s *testSite) {
	v := w.look(s)
	to := repl.Place{Dir: v.dir(), Name: string(rune('a' + w.rng.IntN(3)))}
	if w.settings && w.rng.IntN(8) == 0 {
		to.Name = cfs.SnapshotsDirName
	}
	kind := w.rng.IntN(18)
	if len(v.names) == 0 {
		v.create(to, kind%3)
		return
	}
	from := v.names[w.rng.IntN(len(v.names))]
	if w.moves && len(v.dirs) > 1 && w.rng.IntN(3) > 0 {
		dir := v.dirs[1+w.rng.IntN(len(v.dirs)-1)]
		from, kind = v.names[slices.IndexFunc(v.names, func(n sighted) bool { return n.Ino == dir })], []int{1, 5, 6, 7}[w.rng.IntN(4)]
	}
	hold := w.rng.IntN(4) == 0
	switch {
	case kind < 3:
		v.create(to, kind)
	case kind < 5 && from.IsDir():
		v.attempt(cfs.Op{Kind: cfs.OpRmdir, Dir: from.Dir, Name: from.Name}, from.Ino)
	case kind < 5:
		v.attempt(cfs.Op{Kind: cfs.OpUnlink, Dir: from.Dir, Name: from.Name, Hold: hold}, from.Ino)
	case kind < 8:
		op := cfs.Op{Kind: cfs.OpRename, Dir: from.Dir, Name: from.Name, NewDir: to.Dir, NewName: to.Name, Hold: hold}
		other := s.replica().Entry(to)
		if other != 0 && kind == 7 {
			op.Flags = cfs.RenameExchange
		}
		v.attempt(op, from.Ino, other)
	case kind >= 14:
		v.changeAttributes(from)
	case from.IsDir():
		v.create(to, 3+w.rng.IntN(3))
	case kind == 8:
		v.attempt(cfs.Op{Kind: cfs.OpLink, Ino: from.Ino, Dir: to.Dir, Name: to.Name}, from.Ino)
	case from.IsRegular():
		v.write(from.Ino, kind)
	}
}

func (v *sight) create(at repl.Place, kind int) {
	op := cfs.Op{Kind: cfs.OpCreate, Dir: at.Dir, Name: at.Name, Exclusive: true, Attr: cfs.Attr{Mode: cfs.ModeRegular | 0o755, UID: 1000}}
	switch kind {
	case 1, 2:
		op.Attr.Mode, op.Attr.UID = cfs.ModeDir|0o755, 0
	case 4:
		op.Attr.Mode, op.Value = cfs.ModeSymlink|0o777, []byte("target")
	case 5:
		if op.Name, op.Hold, op.Exclusive = "", true, false; v.site.replica().Entry(at) != 0 || at.Name == cfs.SnapshotsDirName {
			return
		}
	}
	reply := v.attempt(op)
	if reply.Kind != cfs.KindOK || op.Attr.Mode&cfs.ModeType != cfs.ModeRegular {
		return
	}
	i := reply.Results[0].Attr.Ino
	if v.write(i, 9+v.rng.IntN(2)); op.Hold {
		v.site.must(v.attempt(cfs.Op{Kind: cfs.OpLink, Ino: i, Dir: at.Dir, Name: at.Name}, i))
	}
}

// write appends to a file, in one extent or many, or first overwrites or truncates a part of it.
func (v *sight) write(i cfs.Ino, kind int) {
	s := v.site
	old := tokensOf(s.content(i))
	at, count := len(old), 1
	switch {
	case kind == 10 && v.rng.IntN(3) == 0:
		count = describedExtents + 2
	case kind == 11 && at > 0:
		at = v.rng.IntN(at)
		v.excused[old[at]] = true
	case kind >= 12 && at > 0:
		at = v.rng.IntN(at) * (kind - 12)
		for _, token := range old[at:] {
			v.excused[token] = true
		}
		s.must(v.attempt(cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetSize, Attr: cfs.Attr{Size: uint64(8 * at)}}, i))
	}
	op := cfs.Op{Kind: cfs.OpWrite, Ino: i}
	if v.rng.IntN(2) == 0 {
		op.Mask = cfs.SetKillPriv
	}
	for k := range count {
		v.tokens++
		x := cfs.Extent{Len: 8, Kind: cfs.ExtentInline, Inline: binary.BigEndian.AppendUint64(nil, v.tokens)}
		if v.rng.IntN(2) == 0 {
			put := s.put(s.user, x.Inline)
			defer put.Release()
			x, op.Epochs = put.Extents[0], put.Epochs
		}
		x.Off = uint64(8 * (at + k))
		op.Extents = append(op.Extents, x)
	}
	s.must(v.attempt(op, i))
}

// aclFor returns an ACL that names a user.
func aclFor(uid uint32) []byte {
	b := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][3]uint32{{0x01, 7, ^uint32(0)}, {0x02, 5, uid}, {0x04, 5, ^uint32(0)}, {0x10, 5, ^uint32(0)}, {0x20, 0, ^uint32(0)}} {
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, e[0]|e[1]<<16), e[2])
	}
	return b
}

func (v *sight) changeAttributes(of sighted) {
	op := cfs.Op{Kind: cfs.OpSetXattr, Ino: of.Ino, Name: []string{"user.x", "user.y"}[v.rng.IntN(2)], Value: []byte{byte(v.rng.IntN(256))}}
	switch v.rng.IntN(10) {
	case 0:
		op = cfs.Op{Kind: cfs.OpSetAttr, Ino: of.Ino, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o700}}
	case 1, 2:
		op = cfs.Op{Kind: cfs.OpSetAttr, Ino: of.Ino, Mask: cfs.SetMode | cfs.SetUID, Attr: cfs.Attr{Mode: 0o4755, UID: 2000}}
	case 3:
		op = cfs.Op{Kind: cfs.OpSetAttr, Ino: of.Ino, Mask: cfs.SetMtime, Attr: cfs.Attr{MtimeNS: v.rng.Int64()}}
	case 4:
		op.Name, op.Value = []string{cfs.XattrACLAccess, cfs.XattrACLDefault}[v.rng.IntN(2)], aclFor(1000)
	case 5, 6:
		op.Kind, op.Value = cfs.OpRemoveXattr, nil
	case 7:
		if op = (cfs.Op{Kind: cfs.OpSetVolume, Ino: of.Ino, Exclusive: true}); v.site.apply(nil, op).Kind == cfs.Exists {
			v.site.apply(nil, cfs.Op{Kind: cfs.OpRemoveVolume, Ino: of.Ino})
		}
		v.say("site %d toggles the volume %x", v.site.number, of.Ino)
		return
	}
	v.attempt(op)
}

// attempt applies an operation, and records what it did to the inodes.
func (v *sight) attempt(op cfs.Op, inos ...cfs.Ino) *cfs.Reply {
	s, before := v.site, v.site.replica()
	contents := map[cfs.Ino][]byte{}
	for _, i := range inos {
		if a := s.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: i}).Attr; a.IsRegular() {
			contents[i] = s.content(i)
		}
	}
	reply := s.apply(s.user, op)
	if reply.Kind != cfs.KindOK {
		return reply
	}
	v.say("site %d: %v %x %x/%s %x/%s flags %d hold %v -> %x (token %d)", s.number, op.Kind, op.Ino, op.Dir, op.Name, op.NewDir, op.NewName, op.Flags, op.Hold, reply.Results[0].Attr.Ino, v.tokens)
	if op.Hold && op.Kind != cfs.OpCreate {
		v.held[s.number] = append(v.held[s.number], reply.Results[0].Attr.Ino)
	}
	touch := func(id linkID, time uint64) {
		times := v.touched[id]
		times[s.number] = time
		v.touched[id] = times
	}
	for _, i := range inos {
		was, _ := before.Inode(i)
		is, _ := s.replica().Inode(i)
		if is.Content != nil && was.Content != nil && is.Content.Version != was.Content.Version {
			touch(linkID{i, contentID}, is.Content.Version.Time)
		}
		for _, l := range is.Links {
			switch {
			case slices.Contains(was.Links, l):
			case l.Live():
				touch(linkID{i, l.ID}, l.Version.Time)
			default:
				v.removed[linkID{i, l.ID}] = l
			}
		}
		if liveLinks(&is) < liveLinks(&was) {
			for _, token := range tokensOf(contents[i]) {
				v.excused[token] = true
			}
		}
	}
	return reply
}

func liveLinks(n *repl.Inode) (count int) {
	for i := range n.Links {
		if n.Links[i].Live() {
			count++
		}
	}
	return count
}
