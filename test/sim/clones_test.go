package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	imageBytes = 512 << 10
	maxClones  = 12
)

// startClones writes an image at each site. Both sites then clone the images and their clones, from
// the live tree and from snapshots, and remove some. checkSpace finds bytes that were unshared.
func startClones(ctx context.Context, r *run) func(*mount) {
	dir := r.sites[0].steady[0].mkdir(cfs.RootIno, "clones")
	r.drain()
	var live []object
	for i, s := range r.sites {
		o := object{entry{dir, "image-" + s.name}, s, uint64(i), imageBytes}
		r.must(s.steady[0].writeFile(within(callTimeout), dir, o.name, 0, content(o.id, 0, o.size)))
		live = append(live, o)
	}
	r.drain()
	for _, s := range r.sites {
		_, err := s.Admin.CreateSnapshot(within(callTimeout), "/", "images")
		r.must(err)
	}
	images := slices.Clone(live)
	r.repeat(ctx, 700*time.Millisecond, func(ctx context.Context, rng *rand.Rand) {
		if i := rng.IntN(maxClones); i < len(live)-1 && rng.IntN(len(live)) >= maxClones/4 {
			o, m := live[i], pick(rng, live[i].site.steady...)
			live = slices.Delete(live, i, i+1)
			err := m.Unlink(ctx, root, dir, o.name)
			r.note(m, err, "remove %s", o.name)
			return
		}
		m, tree, from := pick(rng, pick(rng, r.sites...).steady...), "/", pick(rng, live...)
		if rng.IntN(3) == 0 {
			tree, from = "/.snapshots/images", pick(rng, images...)
		}
		next := object{entry{dir, fmt.Sprint("clone-", rng.Uint32())}, m.site, from.id, from.size}
		source, err := m.resolve(ctx, path.Join(tree, "clones"))
		if from.dir = source.Ino; err == nil {
			err = from.check(ctx, m)
		}
		if tree == "/" && m.site != from.site && (cfs.KindOf(err) == cfs.NotFound || errors.Is(err, errWrongContent)) {
			return // It has not arrived yet.
		}
		if err == nil {
			err = m.clone(ctx, from.entry, next.entry, imageBytes)
		}
		if r.note(m, err, "clone %s of %s to %s", from.name, tree, next.name); err == nil {
			live = append(live, next)
		}
	})
	return func(m *mount) {
		// Below this level, a site records no origins and copies each clone. An upgrade does not
		// merge those copies.
		if r.Level != 0 && r.Level < cfs.LevelSharing {
			r.unsharedBytes = uint64(len(live)) * imageBytes
		}
		for _, o := range live {
			if err := o.check(within(settleTimeout), m); err != nil {
				r.violated("%s: synced clone %s: %v", m.name, o.name, err)
			}
		}
	}
}
