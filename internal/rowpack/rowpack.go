// Package rowpack plans the copying of single extent rows into new, shared stripes.
//
//	for pack := range rowpack.Split(rows, maxBytes) {
//		read pack.Extents() into pack.Bytes bytes, and write those as stripes
//		submit pack.Ops(stripes, epochs) as one command
//	}
//
// The files and the snapshots that have a row go on sharing its copy.
package rowpack

import (
	"iter"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
)

// maxRows bounds the rows of a pack, which share a command.
const maxRows = 128

// Pack is a run of rows of one volume.
type Pack struct {
	Rows  []cfs.MixedRow
	Bytes uint64
}

// Split divides rows into packs of up to maxBytes. A larger row is a pack of its own.
func Split(rows []cfs.MixedRow, maxBytes uint64) iter.Seq[Pack] {
	return func(yield func(Pack) bool) {
		for rest := rows; len(rest) > 0; {
			n, size := 1, rest[0].Extent.Len
			for ; n < min(len(rest), maxRows) && rest[n].Volume == rest[0].Volume && size+rest[n].Extent.Len <= maxBytes; n++ {
				size += rest[n].Extent.Len
			}
			if !yield(Pack{rest[:n], size}) {
				return
			}
			rest = rest[n:]
		}
	}
}

// Extents returns the bytes to copy, in order.
func (p Pack) Extents() []cfs.Extent {
	extents := make([]cfs.Extent, len(p.Rows))
	for i := range p.Rows {
		extents[i] = p.Rows[i].Extent
	}
	return extents
}

// Ops returns the operations that point the rows at their copy. The Off of each stripe is its
// offset in the bytes of the pack.
func (p Pack) Ops(stripes []cfs.Extent, epochs []cfs.PGEpoch) []cfs.Op {
	relocations, at := make([]cfs.Op, len(p.Rows)), uint64(0)
	for i, row := range p.Rows {
		r := ops.Relocate{Ino: row.Ino, Map: row.Map, Rows: []cfs.Extent{row.Extent}, Epochs: epochs, RowOnly: true, Volume: row.Volume}
		end := at + row.Extent.Len
		for _, x := range stripes {
			if x.Off < end && x.End() > at {
				piece := x.Slice(max(x.Off, at), min(x.End(), end))
				piece.Off += uint64(row.Extent.StripeOff) - at
				r.Copy = append(r.Copy, piece)
			}
		}
		relocations[i] = r.Op()
		at = end
	}
	return relocations
}
