package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// maxUseGaps bounds the stored gaps of directories other than the root.
const maxUseGaps = 1024

// NoteGapOp returns the operation that stores a gap at the command's time.
func NoteGapOp(reason use.Reason, dir cfs.Ino, client string) cfs.Op {
	return ops.NoteUseGap{Dir: dir, Reason: reason, Client: client[:min(len(client), cfs.MaxName)]}.Op()
}

func (t *tx) noteUseGap(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	gap := ops.AsNoteUseGap(op)
	if !gap.Reason.Valid() {
		return cfs.Invalid
	}
	t.noteGap(gap.Reason, gap.Dir, gap.Client)
	return cfs.KindOK
}

// noteGap stores a gap, unless its directory is gone.
func (t *tx) noteGap(reason use.Reason, dir cfs.Ino, client string) {
	n, ok := t.inode(dir)
	if !ok || !t.features().contained {
		return
	}
	key := schema.UseGapKey(reason, dir)
	if _, known := t.Get(key); !known && dir != cfs.RootIno {
		t.makeRoomForGap()
	}
	t.set(key, schema.EncodeUseGap(&use.Gap{TimeNS: t.Now, Volume: n.Volume, Client: client}))
}

// makeRoomForGap widens the oldest gap to the root if the table is full. Dropping it could let a
// purge remove a file that was in use.
func (t *tx) makeRoomForGap() {
	all := t.useGaps()
	below := slices.DeleteFunc(slices.Clone(all), func(g use.Gap) bool { return g.Dir == cfs.RootIno })
	if len(below) < maxUseGaps {
		return
	}
	oldest := slices.MinFunc(below, func(a, b use.Gap) int { return cmp.Compare(a.TimeNS, b.TimeNS) })
	t.del(schema.UseGapKey(oldest.Reason, oldest.Dir))
	oldest.Reason = oldest.Reason.AtRoot()
	covers := func(g use.Gap) bool {
		return g.Reason == oldest.Reason && g.Dir == cfs.RootIno && g.TimeNS >= oldest.TimeNS
	}
	if !slices.ContainsFunc(all, covers) {
		oldest.Volume = 0
		t.set(schema.UseGapKey(oldest.Reason, cfs.RootIno), schema.EncodeUseGap(&oldest))
	}
}

func (vw *view) useGaps() (all []use.Gap) {
	vw.Scan([]byte{schema.PrefixUseGap}, []byte{schema.PrefixUseGap + 1}, func(k, v []byte) bool {
		g, ok := schema.DecodeUseGap(k, v)
		if all = append(all, g); !ok {
			vw.Corrupt(k)
		}
		return ok
	})
	return all
}

// UseGaps returns the stored gaps.
func UseGaps(r Reader) ([]use.Gap, error) {
	t := inspect(r)
	return t.useGaps(), t.Err()
}

// PurgeScope describes the directory below which files are purged.
type PurgeScope struct {
	Volume  cfs.VolumeID
	Scratch bool // the volume is a scratch volume, or is nested in one
	Paired  bool // the cluster has a second site

	ancestors []cfs.Ino // with the directory itself
	// inScratch is the first of them, up to the nearest scratch volume. The snapshots of the others
	// leave the directory out.
	inScratch []cfs.Ino
}

// ReadPurgeScope returns the scope of a directory.
func ReadPurgeScope(r Reader, dir cfs.Ino) (s PurgeScope, _ error) {
	t := inspect(r)
	n, k := t.dir(dir)
	if k != cfs.KindOK {
		return s, cmp.Or[error](t.Err(), cfs.Errorf("", cfs.NotFound, "the directory has been removed"))
	}
	s.Volume, s.Scratch, s.Paired = n.Volume, t.scratchSince(n.Volume, schema.Forever) != 0, t.Counter(schema.Pairing) != 0
	for ok := true; ok && n.Ino != cfs.RootIno && len(s.ancestors) < maxDepth; n, ok = t.inode(n.Parent) {
		s.ancestors = append(s.ancestors, n.Ino)
		if n.Scratch && s.inScratch == nil {
			s.inScratch = slices.Clip(s.ancestors)
		}
	}
	s.ancestors = append(s.ancestors, cfs.RootIno)
	return s, t.Err()
}

// Reaches reports whether a client that served g.Dir could have read files that are now in the
// scope. That includes all of its volume, because directories can move within one.
func (s *PurgeScope) Reaches(g *use.Gap) bool {
	if g.Reason == use.SnapshotMount && s.inScratch != nil {
		return g.Volume == s.Volume || slices.Contains(s.inScratch, g.Dir)
	}
	return g.Volume == s.Volume || slices.Contains(s.ancestors, g.Dir)
}
