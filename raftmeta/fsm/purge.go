package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
)

// PurgedFile is a name that a purge removes if its file is still unused.
type PurgedFile struct {
	Dir, Ino cfs.Ino
	// DirPath is the path of Dir by which the purge has selected the file.
	DirPath, Name string
	// OwnCtimeNS is a change time that does not count, because the purge has caused it.
	OwnCtimeNS int64
}

// Op returns the operation that removes the file if all its times are before beforeNS.
func (f *PurgedFile) Op(volume cfs.VolumeID, beforeNS int64) cfs.Op {
	return ops.Purge{
		Dir: f.Dir, Ino: f.Ino, Name: f.Name, DirPath: []byte(f.DirPath),
		Volume: volume, CutoffNS: beforeNS, OwnCtimeNS: f.OwnCtimeNS,
	}.Op()
}

// isUnused reports whether an unlink with cfs.UnlinkIfUnused takes effect.
func (t *tx) isUnused(op *cfs.Op) bool {
	purge := ops.AsPurge(op)
	n, k := t.entry(purge.Dir, purge.Name)
	if k != cfs.KindOK || n.Ino != purge.Ino || !n.IsRegular() || n.Volume != purge.Volume || len(op.Holds) > 0 || t.owner(&n.Attr) != 0 {
		return false
	}
	// The purge has checked its exclusions against this path, so an unchanged one passes them too.
	if p := t.paths.of(&t.view, purge.Dir); p.leased || p.path == "" || p.path != string(purge.DirPath) {
		return false
	}
	last := max(n.AtimeNS, n.MtimeNS, n.BtimeNS)
	if n.CtimeNS != purge.OwnCtimeNS && n.Gen != t.Index { // Removing another link changes it.
		last = max(last, n.CtimeNS)
	}
	return last < purge.CutoffNS
}
