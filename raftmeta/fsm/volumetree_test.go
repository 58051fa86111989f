package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestVolumeTreeAgreesWithScope(t *testing.T) {
	const volumes = 20
	h, s := newVolumesHarness(t)
	rng := rand.New(rand.NewPCG(1, 2))
	dirs := []cfs.Ino{cfs.RootIno}
	for i := range volumes {
		dir := h.mkdir(s, dirs[rng.IntN(len(dirs))], fmt.Sprint(i))
		h.makeVolume(dir)
		dirs = append(dirs, dir)
	}
	tree, err := ReadVolumeTree(h.kv)
	if err != nil {
		t.Fatal(err)
	}
	modes := []cfs.GrantMode{cfs.GrantReadOnly, cfs.GrantClosing, cfs.GrantReadWrite}
	for range 500 {
		g := &cfs.Grant{}
		for range rng.IntN(6) {
			id := cfs.VolumeID(rng.IntN(volumes + 2)) // The last one does not exist.
			g.Volumes = append(g.Volumes, cfs.GrantVolume{Volume: id, Mode: modes[rng.IntN(len(modes))]})
		}
		var want []cfs.VolumeID
		scope := NewScope(h.kv, g)
		for id := range cfs.VolumeID(volumes + 1) {
			if mode, listed := scope.VolumeMode(id); listed && mode != cfs.GrantReadWrite {
				want = append(want, id)
			}
		}
		if got := tree.ReadOnly(g); !slices.Equal(got, want) {
			t.Fatalf("grant %+v: read-only volumes %v, want %v", g.Volumes, got, want)
		}
	}
}
