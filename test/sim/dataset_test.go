package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const (
	dataSetFiles = 10
	// recordsBytes is the size of file 0, which is read in small ranges.
	recordsBytes = 512 << 10
)

// dataSet is a directory of files that are replaced by rename, and a snapshot of their first
// versions. The first word of a file holds its version.
type dataSet struct {
	*site
	live, frozen cfs.Ino
	sizes        []int
	version      uint64
	reader       *mount // has the snapshot's lease
}

func newDataSet(s *site, rng *rand.Rand) *dataSet {
	ctx, m := within(callTimeout), s.steady[0]
	w := &dataSet{site: s, live: m.mkdir(cfs.RootIno, "set"), sizes: []int{recordsBytes}}
	w.reader = s.newMountWith(client.Config{MemoryBytes: client.MinMemoryBytes}) // no stripe cache
	for len(w.sizes) < dataSetFiles {
		w.sizes = append(w.sizes, 8+rng.IntN(pick(rng, 4000, 60_000)))
	}
	for i := range w.sizes {
		s.must(m.writeFile(ctx, w.live, fmt.Sprint(i), 0, w.content(i, 0)))
	}
	s.must(m.SyncDir(ctx, w.live))
	s.succeeds(s.Admin.CreateSnapshot(ctx, "/set", "first"))
	top, err := m.resolve(ctx, "/set/.snapshots/first")
	s.must(err)
	w.reader.client.LeaseSnapshot(top.Ino)
	top, err = w.reader.resolve(ctx, "/set/.snapshots/first") // Its kernel needs the inode too.
	s.must(err)
	w.frozen = top.Ino
	return w
}

func (w *dataSet) content(file int, version uint64) []byte {
	return content(uint64(file), version, w.sizes[file])
}

// startDataSet reads shuffled files and small ranges, from a leased snapshot and from its live
// directory. It ends with the deletion of the snapshot.
func startDataSet(ctx context.Context, r *run) func(*mount) {
	w := newDataSet(r.sites[0], r.rng)
	r.repeat(ctx, 2*time.Second, func(ctx context.Context, rng *rand.Rand) {
		m := w.anyMount(rng)
		w.note(m, w.epoch(ctx, m, w.live, rng), "read the live data set")
		w.note(m, w.readRanges(ctx, m, w.live, rng), "read ranges of the live data set")
		w.note(w.steady[0], w.replace(ctx, w.steady[0], rng), "replace a file of the data set")
	})
	rng := rand.New(rand.NewPCG(r.rng.Uint64(), 0))
	r.workers.Go(func() {
		for ctx.Err() == nil && !r.t.Failed() {
			time.Sleep(time.Duration(rng.Int64N(int64(4 * time.Second))))
			w.note(w.reader, w.epoch(within(callTimeout), w.reader, w.frozen, rng), "read the snapshot")
			w.note(w.reader, w.readRanges(within(callTimeout), w.reader, w.frozen, rng), "read ranges of the snapshot")
		}
		w.deleteSnapshot()
	})
	return func(*mount) {}
}

// epoch reads the small files in a random order.
func (w *dataSet) epoch(ctx context.Context, m *mount, dir cfs.Ino, rng *rand.Rand) error {
	for _, i := range rng.Perm(dataSetFiles - 1) {
		data, err := m.readFile(ctx, dir, fmt.Sprint(i+1))
		if err != nil {
			return err
		}
		version := uint64(0)
		if dir == w.live && len(data) >= 8 {
			version = binary.LittleEndian.Uint64(data) - word(uint64(i+1), 0)
		}
		if version > w.version || !bytes.Equal(data, w.content(i+1, version)) {
			return fmt.Errorf("file %d: %w", i+1, errWrongContent)
		}
	}
	return nil
}

func (w *dataSet) replace(ctx context.Context, m *mount, rng *rand.Rand) error {
	w.version++
	file, temporary := 1+rng.IntN(dataSetFiles-1), fmt.Sprint("new-", w.version)
	if err := m.writeFile(ctx, w.live, temporary, 0, w.content(file, w.version)); err != nil {
		return err
	}
	return m.Rename(ctx, root, w.live, temporary, w.live, fmt.Sprint(file), 0)
}

// readRanges reads random ranges of file 0 with one call.
func (w *dataSet) readRanges(ctx context.Context, m *mount, dir cfs.Ino, rng *rand.Rand) error {
	a, err := m.client.Lookup(ctx, dir, "0")
	if err != nil {
		return err
	}
	f, err := m.client.Open(ctx, a.Ino, os.O_RDONLY)
	if err != nil {
		return err
	}
	ranges, want := make([]client.Range, 12), w.content(0, 0)
	for i := range ranges {
		ranges[i] = client.Range{File: f, Off: rng.Uint64N(recordsBytes), Buf: make([]byte, 1+rng.IntN(8<<10))}
	}
	m.client.ReadRanges(ctx, ranges)
	for _, r := range ranges {
		if r.Err == nil && !bytes.Equal(r.Buf[:r.N], want[r.Off:min(recordsBytes, r.Off+uint64(len(r.Buf)))]) {
			r.Err = fmt.Errorf("%d bytes at %d: %w", len(r.Buf), r.Off, errWrongContent)
		}
		err = errors.Join(err, r.Err)
	}
	return errors.Join(err, f.Close(ctx))
}

// deleteSnapshot checks that the reader soon serves nothing of a deleted snapshot.
func (w *dataSet) deleteSnapshot() {
	if _, err := w.Admin.DeleteSnapshot(within(callTimeout), "/set", "first"); err != nil {
		return // A fault may outlast the call.
	}
	time.Sleep(5 * time.Second)
	if _, err := w.reader.client.Lookup(within(time.Second), w.frozen, "1"); err == nil {
		w.violated("%s: a deleted snapshot still has its files", w.reader.name)
	}
}

// The ranges of a silent server are reconstructed long before their request times out.
func TestRangesOutliveAServer(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		w := newDataSet(s, r.rng)
		r.must(w.readRanges(within(callTimeout), w.reader, w.frozen, r.rng))
		_, followers := s.leader()
		defer r.world.Net.Block(followers[0].Machine.IP, w.reader.machine.IP)()
		start := time.Now()
		for range 3 {
			r.must(w.readRanges(within(callTimeout), w.reader, w.frozen, r.rng))
		}
		if took := time.Since(start); took > time.Second || w.reader.client.Stats().HedgeWins() == 0 {
			r.violated("the reads took %v, with %d hedges", took, w.reader.client.Stats().HedgeWins())
		}
	})
}
