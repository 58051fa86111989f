package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// region is a range of a file that all mounts of one site overwrite, one at a time, and read at
// any time. Each word of it shows the version that it belongs to.
type region struct {
	site      *site
	dir       cfs.Ino
	file      string
	id        uint64
	off, size int
	writes    *writeCounts // of the file

	mu       sync.Mutex
	writing  bool
	started  uint64   // the newest version
	promised uint64   // the newest version that was synced, or closed on a steady mount
	inDoubt  []uint64 // versions whose write failed, and may take effect at any time
}

// writeCounts counts the writes that have begun and ended, to tell whether two overlap.
type writeCounts struct{ begun, ended atomic.Int64 }

func (g *region) String() string { return fmt.Sprintf("%s[%d+%d]", g.file, g.off, g.size) }

// startRegions checks that shared files are coherent, and that accepted writes are durable.
func startRegions(ctx context.Context, r *run) func(*mount) {
	var all []*region
	for _, s := range r.sites {
		dir := s.steady[0].mkdir(cfs.RootIno, "regions-"+s.name)
		for file := range 3 {
			name, off, writes := fmt.Sprint(s.name, file), 0, new(writeCounts)
			r.must(s.steady[0].writeFile(ctx, dir, name, 0, nil))
			for range 3 {
				g := &region{site: s, dir: dir, file: name, id: uint64(len(all)), off: off, size: (anySize(r.rng) + 7) &^ 7, writes: writes}
				all, off = append(all, g), off+g.size
			}
		}
	}
	for range 3 {
		r.repeat(ctx, 400*time.Millisecond, func(ctx context.Context, rng *rand.Rand) {
			g := pick(rng, all...)
			if m := g.site.anyMount(rng); rng.IntN(2) == 0 {
				g.write(ctx, m, rng)
			} else {
				r.note(m, g.read(ctx, m), "read %s", g)
			}
		})
	}
	return func(m *mount) {
		for _, g := range all {
			r.must(g.read(within(callTimeout), m))
		}
	}
}

// begin returns the next version, or 0 if a write is in progress.
func (g *region) begin() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.writing {
		return 0
	}
	g.writing = true
	g.started++
	return g.started
}

func (g *region) write(ctx context.Context, m *mount, rng *rand.Rand) {
	version := g.begin()
	if version == 0 {
		return
	}
	earlier := g.writes.ended.Load()
	g.writes.begun.Add(1)
	sync := rng.IntN(2) == 0 || !slices.Contains(g.site.steady, m)
	err := m.withFile(ctx, g.dir, g.file, os.O_RDWR, func(f openFile) error {
		_, err := f.WriteAt(ctx, content(g.id, version, g.size), uint64(g.off))
		time.Sleep(pick(rng, 0, 0, 0, time.Second)) // Others may open the file meanwhile.
		if err != nil || !sync {
			return err
		}
		return f.Sync(ctx)
	})
	g.site.note(m, err, "write version %d of %s, sync %t", version, g, sync)
	if m.mayBeSuperseded(err) && !m.interrupted() && g.writes.begun.Load() == earlier+1 {
		g.site.violated("%s lost version %d of %s, although no other mount wrote to the file", m.name, version, g)
	}
	g.writes.ended.Add(1)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.writing = false; err == nil {
		g.promised = version
	} else {
		g.inDoubt = append(g.inDoubt, version)
	}
}

func (g *region) read(ctx context.Context, m *mount) error {
	g.mu.Lock()
	oldest := g.promised
	g.mu.Unlock()
	data := make([]byte, g.size)
	err := m.withFile(ctx, g.dir, g.file, os.O_RDONLY, func(f openFile) error {
		n, err := f.ReadAt(ctx, data, uint64(g.off))
		clear(data[n:])
		return err
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	for at := 0; err == nil && at < g.size; at += 8 {
		version := binary.LittleEndian.Uint64(data[at:])
		if version != 0 { // A hole is version 0.
			version -= word(g.id, at)
		}
		if version > g.started || version < oldest && !slices.Contains(g.inDoubt, version) {
			g.site.violated("%s read version %d at byte %d of %s, want %d to %d", m.name, version, at, g, oldest, g.started)
			break
		}
	}
	return err
}
