package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// TestVolumeModel changes a tree at random while volumes come and go, keys rotate and backups
// retain stripes. Every snapshot must stay as it was, and the state must stay consistent.
func TestVolumeModel(t *testing.T) {
	testkit.Long(t)
	seeds := []uint64{1, 2, 3}
	for i := range *flagOps / *flagSteps {
		seeds = append(seeds, uint64(4+i))
	}
	if *flagSeed != 0 {
		seeds = []uint64{*flagSeed}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			h, s := newVolumesHarness(t)
			v := &volumeRun{moments: &moments{harness: h, rng: rand.New(rand.NewPCG(seed, 1)), origins: map[cfs.StripeID]cfs.Extent{}}, sess: s}
			if v.scratch = seed%2 == 0; v.scratch {
				h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelPolicies})
			}
			for range *flagSteps {
				v.step()
			}
			v.finish()
		})
	}
}

type volumeRun struct {
	*moments
	sess    cfs.SessionID
	backups []uint64
	scratch bool // the level allows scratch volumes
}

// ballast is the name of a directory that is large enough to keep a relabelling busy.
const ballast = "ballast"

// pick returns a random inode that want accepts, or the root.
func (v *volumeRun) pick(want func(*schema.Inode) bool) *schema.Inode {
	root, _ := inspect(v.kv).inode(cfs.RootIno)
	found, seen := root, 0
	v.kv.each(string(schema.PrefixInode), func(_, val []byte) {
		if n, _ := schema.DecodeInode(val); n.Mode&cfs.ModeType != cfs.ModeFIFO && want(n) {
			if seen++; v.rng.IntN(seen) == 0 {
				found = n
			}
		}
	})
	return found
}

func (v *volumeRun) dir() cfs.Ino {
	return v.pick(func(n *schema.Inode) bool { return n.IsDir() && n.Link.Name != ballast }).Ino
}
func (v *volumeRun) file() cfs.Ino {
	return v.pick(func(n *schema.Inode) bool { return n.IsRegular() }).Ino
}
func (v *volumeRun) name() string { return string(rune('a' + v.rng.IntN(5))) }

// attempt applies operations that may be refused.
func (v *volumeRun) attempt(s cfs.SessionID, ops ...cfs.Op) *cfs.Reply {
	return v.apply(&cfs.Command{Session: s, Ops: ops})
}

func (v *volumeRun) step() {
	switch n := v.rng.IntN(100); {
	case n < 55:
		v.changeNames()
	case n < 75:
		v.changeFile()
	case n < 79:
		v.changeVolumes()
	case n < 80 && v.scratch:
		v.takeFor(cfs.RootIno, "sync/test")
	case n < 82 && v.scratch:
		dir := v.pick(func(n *schema.Inode) bool { return n.IsDir() && n.Nlink == 2 })
		v.attempt(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: dir.Ino, Exclusive: !dir.IsVolumeRoot, Flags: cfs.VolumeScratch})
	case n < 85:
		v.take(v.dir())
	case n < 88 && len(v.taken) > 0 || len(v.taken) > 8:
		v.drop()
	case n < 89:
		v.changeBackups()
	case n < 90:
		v.do(0, cfs.Op{Kind: cfs.OpAddDataKey, Value: []byte("key")})
		v.planEncrypted()
	case n < 93:
		v.relocate(1 + v.rng.IntN(8))
	case n < 97:
		v.do(0, cfs.Op{Kind: cfs.OpReap})
	case n < 98:
		v.verifyAll()
		v.verifyScan(0, v.walk(v.harness, cfs.RootIno).links)
		v.wantSound()
	}
}

func (v *volumeRun) changeNames() {
	at := v.pick(func(n *schema.Inode) bool { return n.Link.Dir != 0 && n.Link.Name != ballast }).Link
	switch op := createOp(v.dir(), v.name()); v.rng.IntN(12) {
	case 0, 1:
		v.attempt(v.sess, op)
	case 2, 3:
		op.Attr.Mode, op.Lease = cfs.ModeDir|0o755, true
		v.attempt(v.sess, op)
	case 4:
		op.Attr.Mode, op.Value = cfs.ModeSymlink, []byte(v.name())
		v.attempt(v.sess, op)
	case 5:
		v.attempt(v.sess, cfs.Op{Kind: cfs.OpLink, Ino: v.file(), Dir: op.Dir, Name: op.Name})
	case 6:
		v.attempt(v.sess, cfs.Op{Kind: cfs.OpUnlink, Dir: at.Dir, Name: at.Name, Hold: v.rng.IntN(4) == 0})
	case 7:
		v.attempt(v.sess, cfs.Op{Kind: cfs.OpRmdir, Dir: at.Dir, Name: at.Name})
		v.attempt(v.sess, cfs.Op{Kind: cfs.OpRelease, Ino: v.pick(func(n *schema.Inode) bool { return n.Nlink == 0 }).Ino})
	default: // With Lease it is a write-back, which may leave its volume.
		op = cfs.Op{Kind: cfs.OpRename, Dir: at.Dir, Name: at.Name, NewDir: op.Dir, NewName: op.Name, Lease: v.rng.IntN(2) == 0}
		if v.rng.IntN(4) == 0 {
			op.Flags = cfs.RenameExchange
		}
		v.attempt(v.sess, op)
	}
}

func (v *volumeRun) changeFile() {
	i := v.file()
	if i == cfs.RootIno {
		return
	}
	switch v.rng.IntN(40) {
	case 0: // So many rows are deleted in the background.
		for part := range 2 {
			op := cfs.Op{Kind: cfs.OpWrite, Ino: i}
			for j := range 520 {
				op.Extents = append(op.Extents, inline(uint64(2*(520*part+j)), "s"))
			}
			v.do(v.sess, op)
		}
		v.take(v.dir())
		v.attempt(v.sess, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetSize, Attr: cfs.Attr{Size: v.rng.Uint64N(2) * 9}})
	case 1, 2, 3, 4:
		v.attempt(v.sess, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetSize, Attr: cfs.Attr{Size: v.rng.Uint64N(200)}})
	case 5, 6, 7, 8:
		v.do(v.sess, cfs.Op{Kind: cfs.OpSetXattr, Ino: i, Name: "user." + v.name(), Value: []byte(v.name())})
		v.attempt(v.sess, cfs.Op{Kind: cfs.OpRemoveXattr, Ino: i, Name: "user." + v.name()})
	case 9, 10:
		v.do(v.sess, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetRelatime, Attr: cfs.Attr{AtimeNS: v.now + 5}})
	case 11, 12, 13, 14: // a copy by reference
		if rows := v.read(&cfs.Query{Kind: cfs.QueryExtents, Ino: v.file(), End: schema.Forever, Limit: 4}).Extents; len(rows) > 0 {
			v.do(v.sess, cfs.Op{Kind: cfs.OpWrite, Ino: i, Extents: rows})
		}
	default:
		v.writeStripe(v.sess, i, v.rng.Uint64N(200), 2+v.rng.Uint64N(60))
	}
}

func (v *volumeRun) changeVolumes() {
	op := cfs.Op{Kind: cfs.OpSetVolume, Ino: v.dir(), Exclusive: true}
	if v.rng.IntN(3) == 0 {
		op = cfs.Op{Kind: cfs.OpRemoveVolume, Ino: v.pick(func(n *schema.Inode) bool { return n.IsVolumeRoot }).Ino}
	}
	if v.rng.IntN(2) == 0 && v.rowCount(schema.PrefixInode) < 2*relabelBatch {
		mkdir := createOp(op.Ino, ballast)
		mkdir.Attr.Mode = cfs.ModeDir
		if r := v.attempt(v.sess, mkdir); r.Kind == cfs.KindOK {
			for i := range relabelBatch {
				v.do(v.sess, cfs.Op{Kind: cfs.OpCreate, Dir: r.Results[0].Attr.Ino, Name: fmt.Sprint(i), Attr: cfs.Attr{Mode: cfs.ModeFIFO}})
			}
		}
	}
	v.attempt(0, op)
}

func (v *volumeRun) changeBackups() {
	if len(v.backups) > 0 && v.rng.IntN(2) == 0 {
		v.do(0, cfs.Op{Kind: cfs.OpDropBackup, Index: v.backups[0]})
		v.backups = v.backups[1:]
		return
	}
	id := v.do(0, cfs.Op{Kind: cfs.OpSetBackup}).Index
	v.do(0, cfs.Op{Kind: cfs.OpSetBackup, Index: id, Flags: uint32(cfs.BackupSealed)})
	v.backups = append(v.backups, id)
}

// relocate copies up to limit stripes, some to two pieces, and returns how many.
func (v *volumeRun) relocate(limit int) int {
	copies := map[cfs.StripeRef]cfs.Op{}
	for q, more := (&cfs.Query{Kind: cfs.QueryRelocations}), true; more; {
		a := v.read(q)
		for _, row := range a.Rows {
			op, known := copies[schema.RefOf(&row.Extent)]
			if !known && len(copies) == limit {
				continue
			}
			if !known {
				op = v.copyStripe(row.Extent)
				copies[schema.RefOf(&row.Extent)] = op
			}
			op.Ino, op.Flags, op.Expect = row.Ino, row.Map, []cfs.Extent{row.Extent}
			v.do(v.sess, op)
		}
		q.Ino, q.Index, q.Off, more = a.Next.Ino, a.Next.End, a.Next.Off, a.More
	}
	return len(copies)
}

func (v *volumeRun) copyStripe(old cfs.Extent) cfs.Op {
	origin, moved := v.origins[old.Stripe]
	if !moved {
		origin = cfs.Extent{PG: old.PG, Stripe: old.Stripe, StripeLen: old.StripeLen}
	}
	op := cfs.Op{Kind: cfs.OpRelocate}
	for at, size := uint64(0), uint64(old.StripeLen); at < size; {
		n := size - at
		if at == 0 && v.rng.IntN(2) == 0 {
			n = 1 + v.rng.Uint64N(n)
		}
		var x cfs.Extent
		x, op.Epochs = v.newStripe(v.sess, uint64(len(op.Extents)), n)
		x.Off, v.origins[x.Stripe] = at, origin
		op.Extents, origin.StripeOff, at = append(op.Extents, x), origin.StripeOff+uint32(n), at+n
	}
	return op
}

// finish checks that the old keys can be retired, and that nothing of a snapshot is left behind.
func (v *volumeRun) finish() {
	for _, id := range v.backups {
		v.do(0, cfs.Op{Kind: cfs.OpDropBackup, Index: id})
	}
	v.reapAll()
	v.relocate(1 << 20)
	v.do(0, cfs.Op{Kind: cfs.OpExpireSession, Sess: v.sess})
	v.reapAll()
	m := v.read(&cfs.Query{Kind: cfs.QueryMap}).Map
	for _, g := range m.Groups {
		if u := v.usage()(g.ID); g.Key != m.Encryption.Key && u.Stripes > 0 {
			v.t.Errorf("group %d of an old key still holds %+v", g.ID, u)
		}
	}
	for v.wantSound(); len(v.taken) > 0; v.reapAll() {
		v.drop()
	}
	v.wantSound()
	for _, prefix := range []byte{schema.PrefixImage, schema.PrefixImageIndex, schema.PrefixSnapshot, schema.PrefixBackup, schema.PrefixWalk} {
		if n := v.rowCount(prefix); n > 0 {
			v.t.Errorf("%d rows are left under %c", n, prefix)
		}
	}
}
