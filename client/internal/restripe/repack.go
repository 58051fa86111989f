package restripe

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// isSmallFile reports whether a window is a file that should share its stripe with others.
func isSmallFile(w cfs.Window) bool { return w.Off == 0 && w.End < cfs.MaxPacked }

// pack is a set of small files of one volume that fit in one stripe.
type pack struct {
	files []*rewrite
	bytes int
}

// repack moves small files into new shared stripes, and returns how many it has moved. It fails
// only if the cluster is full.
func (r *Worker) repack(ctx context.Context, windows []cfs.Window) (moved int, err error) {
	var packs []*pack
	filling := map[cfs.VolumeID]*pack{}
	l := r.mover.Sessions.Maps.Current()
	for _, win := range windows {
		rows, hi, volume, err := r.mover.windowRows(ctx, win)
		if err := r.counted(ctx, win.Ino, err); err != nil {
			return 0, err
		}
		w := planRewrite(win.Ino, rows, 0, hi, true)
		if w.n == 0 || w.isOptimal(l) {
			continue
		}
		p := filling[volume]
		if p == nil || p.bytes+w.n > l.StripeBytes() {
			p = &pack{}
			filling[volume], packs = p, append(packs, p)
		}
		p.files, p.bytes = append(p.files, w), p.bytes+w.n
	}
	for _, p := range packs {
		n, err := r.writePack(ctx, p)
		moved += n
		if err := r.counted(ctx, 0, err); err != nil {
			return moved, err
		}
	}
	return moved, nil
}

// writePack copies the files of p into one stripe. It leaves out those that cannot be read, or have
// changed.
func (r *Worker) writePack(ctx context.Context, p *pack) (moved int, err error) {
	m := r.mover
	buf, err := m.Alloc(ctx, p.bytes)
	if err != nil {
		return 0, err
	}
	defer buf.Free()
	if err := r.pace.take(ctx, p.bytes); err != nil {
		return 0, err
	}
	var read []*rewrite
	size := 0
	for _, w := range p.files {
		if err := m.readLive(ctx, w, buf.Bytes[size:]); err == nil {
			read, size = append(read, w), size+w.n
		} else if err := r.counted(ctx, w.ino, err); err != nil {
			return 0, err
		}
	}
	s := m.Sessions.Current()
	stripes, epochs, err := m.putWindow(ctx, s, &rewrite{n: size}, buf.Bytes, &r.pace)
	defer s.SettleStripes(stripes)
	if err != nil {
		return 0, err
	}
	at := uint64(0)
	for _, w := range read {
		part := span{at, at + uint64(w.n)}
		at = part.end
		if err := m.swapUnchanged(ctx, s, w, unpack(w.runs, clip(stripes, []span{part})), epochs); err == nil {
			moved++
			m.Stats.Windows.Add(1)
			m.Stats.Bytes.Add(uint64(w.n))
		} else if err := r.counted(ctx, w.ino, err); err != nil {
			return moved, err
		}
	}
	return moved, nil
}
