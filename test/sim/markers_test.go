package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	markersDir   = "markers"
	markerPrefix = "done-"
	// markedFile starts with the number of its round, and is too large to be inline.
	markedFile  = "state"
	markedBytes = 64 << 10
)

// markers spreads a job over two mounts. In each round, one overwrites and syncs a file, and the
// other then creates a marker. A reader that finds a marker must find that round or a later one.
type markers struct {
	writer, marker *mount
	dir            cfs.Ino
	round          uint64
}

func newMarkers(s *site) *markers {
	w := &markers{writer: s.steady[0], marker: s.steady[1], dir: s.steady[0].mkdir(cfs.RootIno, markersDir)}
	s.must(w.advance(within(callTimeout)))
	s.drain()
	return w
}

func markerName(round uint64) string { return fmt.Sprintf("%s%08d", markerPrefix, round) }

func startMarkers(ctx context.Context, r *run) func(*mount) {
	w := newMarkers(r.sites[0])
	check := func(ctx context.Context, m *mount) {
		m.checkUsable(ctx, w.writer.site, markersDir, func(dir cfs.Ino) error { return checkMarkers(ctx, m, dir) })
	}
	marked := w.round
	r.repeat(ctx, time.Second, func(ctx context.Context, rng *rand.Rand) {
		err := w.advance(ctx)
		if err == nil {
			err = w.marker.Unlink(ctx, root, w.dir, markerName(marked))
			marked = w.round
		}
		r.note(w.marker, err, "mark round %d", w.round)
		time.Sleep(time.Duration(rng.Int64N(int64(50 * time.Millisecond)))) // The changes are in flight.
		check(ctx, r.sites[1].anyMount(rng))
	})
	r.repeat(ctx, 500*time.Millisecond, func(ctx context.Context, rng *rand.Rand) { check(ctx, r.sites[1].anyMount(rng)) })
	return func(m *mount) { check(within(settleTimeout), m) }
}

func (w *markers) advance(ctx context.Context) error {
	w.round++
	data := content(w.round, 0, markedBytes)
	binary.BigEndian.PutUint64(data, w.round)
	if err := w.writer.writeFile(ctx, w.dir, markedFile, 0, data); err != nil {
		return err
	}
	return w.marker.writeFile(ctx, w.dir, markerName(w.round), os.O_EXCL, []byte("complete"))
}

func checkMarkers(ctx context.Context, m *mount, dir cfs.Ino) error {
	names, err := m.list(ctx, dir)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, markerPrefix) })
	if err != nil || len(names) == 0 {
		return err
	}
	data, err := m.readFile(ctx, dir, markedFile)
	if newest := slices.Max(names); err == nil && (len(data) < markedBytes || markerName(binary.BigEndian.Uint64(data)) < newest) {
		return fmt.Errorf("%s is ahead of its data: %w", newest, errWrongContent)
	}
	return err
}

// The backlog has superseded data, and more names than one command can create.
func TestMarkersOfABacklogFollowTheirData(t *testing.T) {
	simulate(t, twoSites(), func(r *run) {
		a, reader, ctx := r.sites[0], r.sites[1].steady[0], within(settleTimeout)
		w, others := newMarkers(a), a.steady[1].mkdir(cfs.RootIno, "others")
		a.backlog(func() {
			for range 3 {
				r.must(w.advance(ctx))
				for i := range 100 {
					r.must(w.marker.writeAndClose(ctx, others, fmt.Sprint(w.round, "-", i), nil))
				}
			}
			r.must(w.advance(ctx))
		})
		for arrived := false; !arrived; time.Sleep(time.Millisecond) {
			_, err := reader.Lookup(ctx, root, w.dir, markerName(w.round))
			arrived = err == nil
			r.must(checkMarkers(ctx, reader, w.dir))
			r.must(ctx.Err())
		}
		if r.sites[1].reached.fallbacks.Load() > 0 {
			r.violated("the second site has left the order of the log")
		}
		r.checkTrees()
	})
}
