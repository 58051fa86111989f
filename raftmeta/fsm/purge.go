package fsm

import "github.com/claudefs/claudefs/cfs"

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
	return cfs.Op{
		Kind: cfs.OpUnlink, Flags: cfs.UnlinkIfUnused, Dir: f.Dir, Name: f.Name, Ino: f.Ino, Value: []byte(f.DirPath),
		Attr: cfs.Attr{Volume: volume, AtimeNS: beforeNS, CtimeNS: f.OwnCtimeNS},
	}
}

// isUnused reports whether an unlink with cfs.UnlinkIfUnused takes effect.
func (t *tx) isUnused(op *cfs.Op) bool {
	n, k := t.entry(op.Dir, op.Name)
	if k != cfs.KindOK || n.Ino != op.Ino || !n.IsRegular() || n.Volume != op.Attr.Volume || len(op.Holds) > 0 || t.owner(&n.Attr) != 0 {
		return false
	}
	// The purge has checked its exclusions against this path, so an unchanged one passes them too.
	if p := t.paths.of(&t.view, op.Dir); p.leased || p.path == "" || p.path != string(op.Value) {
		return false
	}
	last := max(n.AtimeNS, n.MtimeNS, n.BtimeNS)
	if n.CtimeNS != op.Attr.CtimeNS && n.Gen != t.Index { // Removing another link changes it.
		last = max(last, n.CtimeNS)
	}
	return last < op.Attr.AtimeNS
}
