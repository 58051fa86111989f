package schema

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
)

// UseGapKey returns the key of a gap.
func UseGapKey(reason use.Reason, dir cfs.Ino) []byte {
	return SubKey(PrefixUseGap, byte(reason), uint64(dir))
}

// EncodeUseGap encodes a gap.
func EncodeUseGap(g *use.Gap) []byte {
	e := newEncoder(16 + len(g.Client))
	e.u64(uint64(g.TimeNS))
	e.u32(uint32(g.Volume))
	e.bytes([]byte(g.Client))
	return e.b
}

// DecodeUseGap decodes a gap.
func DecodeUseGap(k, v []byte) (use.Gap, bool) {
	if len(k) != 10 {
		return use.Gap{}, false
	}
	d := newDecoder(v)
	g := use.Gap{Reason: use.Reason(k[1]), Dir: InoAt(k, 2), TimeNS: int64(d.u64()), Volume: cfs.VolumeID(d.u32()), Client: string(d.bytes())}
	return g, d.ok() && g.Reason.Valid()
}
