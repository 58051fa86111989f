package dirty

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// compareWithScan returns an error if a query of f differs from a look at each of its chunks.
func compareWithScan(f *File, off uint64, n int) error {
	var from, to Mark
	if f.HasData() {
		from, to = f.chunks[len(f.chunks)/4].Mark(), f.chunks[int(off)%len(f.chunks)].Mark()
	}
	end, size := f.attrs.size(0), f.attrs.size(0)
	var total, between int64
	want, wantGaps := make([]byte, n), []Span{{off, off + uint64(n)}}
	for _, k := range f.chunks {
		end, total = max(end, k.end()), total+int64(k.Len())
		if from.seq < k.seq && k.seq <= to.seq {
			between += int64(k.Len())
		}
		if !k.key.Mode.visible() {
			continue
		}
		size = max(size, k.end())
		if k.overlaps(off, off+uint64(n)) {
			at := max(off, k.off)
			copy(want[at-off:], k.data[at-k.off:])
			wantGaps = cut(wantGaps, k.off, k.end())
		}
	}
	got := make([]byte, n)
	gaps := f.Read(got, off)
	switch {
	case f.End(0) != end || f.Size(0) != size:
		return fmt.Errorf("end %d and size %d, want %d and %d", f.End(0), f.Size(0), end, size)
	case f.BytesBetween(Mark{}, f.Mark()) != total || f.BytesBetween(from, to) != between:
		return fmt.Errorf("%d bytes in all and %d in a part, want %d and %d", f.BytesBetween(Mark{}, f.Mark()), f.BytesBetween(from, to), total, between)
	case !bytes.Equal(got, want):
		return fmt.Errorf("wrong bytes at %d", off)
	case !f.attrs.emptied && !slices.Equal(gaps, wantGaps):
		return fmt.Errorf("gaps %v, want %v", gaps, wantGaps)
	}
	return nil
}

// addStored adds a chunk and puts it.
func addStored(f *File, key Key, p []byte, off uint64) *Chunk {
	w, k := Write{Key: key, Off: off, Len: len(p)}, new(Chunk)
	f.Add(k, &w, p, time.Time{})
	f.Fill(k, p, &w, 1, cfs.MaxFileSize)
	f.Seal(f.Mark(), false, key.Session)
	k.SetLocation([]cfs.Extent{{Off: off, Len: uint64(len(p)), Kind: cfs.ExtentStripe}}, nil)
	f.PutDone(new(recorder), []*Chunk{k}, nil)
	return k
}

func commitOldest(f *File, chunks int, err error) {
	var c Commit
	if f.Begin(&c, &Conditions{Session: inSession.Session, MaxExtents: chunks}) != nil {
		f.Finish(new(recorder), &c, Reply{Err: err})
	}
}

func TestIndexAgreesWithAScan(t *testing.T) {
	const fileBytes = 8 * regionBytes
	var f File
	rng, indexed := rand.New(rand.NewPCG(1, 2)), 0
	// Whole blocks often cover each other exactly, and meet the borders of regions.
	position := func(limit int) int { return rng.IntN(limit/4096)*4096 + rng.IntN(2)*rng.IntN(2) }
	for step := range 3000 {
		switch n := rng.IntN(200); {
		case n == 0:
			commitOldest(&f, 3, cfs.IO)
		case n < 10:
			commitOldest(&f, 1+rng.IntN(40), nil)
		default:
			size := max(1, position(4096<<rng.IntN(7)))
			addStored(&f, inSession, bytes.Repeat([]byte{byte(step)}, size), uint64(position(fileBytes)))
		}
		if err := compareWithScan(&f, uint64(position(fileBytes)), 1+position(2*regionBytes)); err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		if f.index != nil {
			indexed++
		}
	}
	if indexed < 1000 {
		t.Errorf("only %d steps had an index", indexed)
	}
}

// An operation that walked the backlog would dereference nil. A binary search for the oldest or
// the newest chunks never comes to those that are removed.
func TestReadsStatAndCommitsDoNotScanTheBacklog(t *testing.T) {
	const chunks, block = 16384, 4096
	var f File
	for _, i := range rand.New(rand.NewPCG(3, 4)).Perm(chunks) {
		addStored(&f, inSession, []byte{byte(i)}, uint64(i)*block)
	}
	f.Size(0)
	clear(f.chunks[chunks*9/16 : chunks*11/16])

	request := Key{Session: inSession.Session, Request: new(Request)}
	newest := addStored(&f, request, []byte{1}, chunks*block)
	f.Acknowledge(request.Request)
	if newest.Request() != nil {
		t.Error("the chunk still belongs to its request")
	}
	commitOldest(&f, 100, nil)
	if size, end := f.Size(0), f.End(0); size != chunks*block+1 || end != size {
		t.Errorf("size %d, end %d", size, end)
	}
	if got := f.BytesBetween(Mark{}, f.Mark()); got != chunks+1-100 {
		t.Errorf("%d dirty bytes", got)
	}
	if p := make([]byte, 1); len(f.Read(p, newest.off)) > 0 || p[0] != 1 {
		t.Errorf("read %v", p)
	}
}

func TestRewritesDoNotSlowReads(t *testing.T) {
	var f File
	for range 1000 {
		addStored(&f, inSession, make([]byte, 100), regionBytes-50)
	}
	x, _ := f.indexed()
	if n := len(x.regions[0]) + len(x.regions[1]); n != 2 {
		t.Errorf("a read looks at %d chunks", n)
	}
	commitOldest(&f, 999, nil)
	if len(x.all) != 1 || len(x.regions) != 2 {
		t.Errorf("%d ends and %d regions are left for one chunk", len(x.all), len(x.regions))
	}
	commitOldest(&f, 1, nil)
	if f.index != nil {
		t.Error("a clean file keeps its index")
	}
}
