package dirty

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const testStripe = 100

// recorder is an Env that counts.
type recorder struct{ freed, salvaged, losses, putsAgain int }

func (r *recorder) Free(*Chunk)               { r.freed++ }
func (r *recorder) Salvage(*Chunk, error)     { r.salvaged++ }
func (r *recorder) Lose(error)                { r.losses++ }
func (r *recorder) ReleaseNames()             {}
func (r *recorder) PutAgain(chunks []*Chunk)  { r.putsAgain += len(chunks) }
func (r *recorder) IsAbandoned(*Request) bool { return false }

// write writes bytes that fit one chunk, and returns that.
func write(f *File, key Key, text string, off uint64, atNS int64) *Chunk {
	w := Write{Key: key, Off: off, Len: len(text)}
	k := f.Place(&w, testStripe).Chunk
	if k == nil {
		k = new(Chunk)
		f.Add(k, &w, make([]byte, testStripe), time.Time{})
	}
	f.Fill(k, []byte(text), &w, atNS, testStripe)
	return k
}

// begin puts all chunks inline, and begins a commit under the exclusive lease of session 1.
func begin(f *File) (*Commit, []cfs.Op) {
	session := Session{ID: 1}
	for _, k := range f.Seal(f.Mark(), true, session) {
		k.SetLocation([]cfs.Extent{{Off: k.Off(), Len: uint64(k.Len()), Kind: cfs.ExtentInline, Inline: k.Data()}}, nil)
		f.PutDone(new(recorder), []*Chunk{k}, nil)
	}
	c := new(Commit)
	return c, f.Begin(c, &Conditions{Session: session, Lease: 1, StripeBytes: testStripe, MaxExtents: 10, MaxInlineBytes: 1000})
}

var inSession = Key{Session: Session{ID: 1}}

func TestWhichWritesAChunkTakes(t *testing.T) {
	var f File
	k := write(&f, inSession, "abcdef", 100, 1)
	write(&f, inSession, "XY", 104, 2)
	write(&f, inSession, "Z", 106, 3)
	if string(k.Data()) != "abcdXYZ" {
		t.Errorf("the chunk has %q", k.Data())
	}
	for name, tc := range map[string]struct {
		key         Key
		off         uint64
		stripeBytes int
		want        bool
	}{
		"before it":           {inSession, 99, 100, false},
		"at its start":        {inSession, 100, 100, true},
		"at its end":          {inSession, 107, 100, true},
		"after a gap":         {inSession, 108, 100, false},
		"when it is full":     {inSession, 107, 7, false},
		"within a full one":   {inSession, 106, 7, true},
		"of another session":  {Key{Session: Session{ID: 2}}, 107, 100, false},
		"of a reused ID":      {Key{Session: Session{ID: 1, Value: "restored"}}, 107, 100, false},
		"in another mode":     {Key{Session: Session{ID: 1}, Mode: Awaited}, 107, 100, false},
		"of a gateway's call": {Key{Session: Session{ID: 1}, Request: new(Request)}, 107, 100, false},
	} {
		if got := f.Place(&Write{Key: tc.key, Off: tc.off, Len: 1}, tc.stripeBytes).Chunk == k; got != tc.want {
			t.Errorf("a write %s: taken = %v", name, got)
		}
	}
	f.Seal(f.Mark(), false, inSession.Session)
	if f.Place(&Write{Key: inSession, Off: 100, Len: 1}, testStripe).Chunk != nil {
		t.Error("a sealed chunk takes writes")
	}
}

// A write that looked at a chunk of the backlog would dereference nil.
func TestWriteDoesNotScanTheBacklog(t *testing.T) {
	const testStripe = 2 * MaxOpen
	f := File{chunks: make([]*Chunk, 1000)}
	for i := range uint64(MaxOpen) {
		if f.Gap(i*10, 0) != 0 || f.IsCrowded(Buffered, testStripe) {
			t.Fatalf("%d chunks are a crowd", i)
		}
		write(&f, inSession, "x", i*10, 1)
	}
	if !f.IsCrowded(Buffered, testStripe) || len(f.Seal(f.Mark(), false, inSession.Session)) != MaxOpen {
		t.Error("the open chunks are not bounded")
	}
}

func TestManyOpenChunksHaveOneStripeOfData(t *testing.T) {
	var f File
	for i := uint64(0); !f.IsCrowded(Buffered, testStripe); i++ {
		write(&f, inSession, "0123456789", i*20, 1)
	}
	if len(f.Open()) != manyOpen {
		t.Errorf("%d chunks of a tenth of a stripe are open", len(f.Open()))
	}
}

func TestRetriedMtimeDoesNotUndoWrite(t *testing.T) {
	for _, writesMeanwhile := range []bool{false, true} {
		var f File
		write(&f, inSession, "x", 0, 10)
		f.Defer(Change{Mask: cfs.SetMtime | cfs.SetMode, To: &cfs.Attr{MtimeNS: 5, Mode: 0o600}}, new(cfs.Attr), 0, time.Unix(0, 20))
		c, _ := begin(&f)
		if writesMeanwhile {
			write(&f, inSession, "y", 1, 30)
		}
		f.Finish(new(recorder), c, Reply{Err: cfs.StaleEpoch})
		if mask := f.AttrMask(); (mask&cfs.SetMtime == 0) != writesMeanwhile || mask&cfs.SetMode == 0 {
			t.Errorf("write meanwhile %v: the pending mask is %#x", writesMeanwhile, mask)
		}
	}
}

func TestCopyIsPutIfItsSourceHasLostTheStripes(t *testing.T) {
	for _, tc := range []struct {
		borrowed []cfs.Extent
		want     recorder
	}{
		{[]cfs.Extent{{Len: 1, Kind: cfs.ExtentStripe}}, recorder{putsAgain: 1}},
		{nil, recorder{freed: 1, salvaged: 1, losses: 1}},
	} {
		var f File
		var got recorder
		w, k := Write{Key: inSession, Len: 1, Borrowed: tc.borrowed}, new(Chunk)
		f.Add(k, &w, make([]byte, 1), time.Time{})
		f.Fill(k, []byte("x"), &w, 1, testStripe)
		c, _ := begin(&f)
		f.Finish(&got, c, Reply{Err: cfs.BelowFloor})
		if got != tc.want {
			t.Errorf("borrowed %v: %+v, want %+v", tc.borrowed, got, tc.want)
		}
	}
}

// The commit may still take effect, so reads and later flushes must not treat its data as gone.
func TestAbandonLeavesACommitItsChunks(t *testing.T) {
	var f File
	key := Key{Session: inSession.Session, Request: new(Request)}
	committing := write(&f, key, "x", 0, 1)
	begin(&f)
	write(&f, key, "y", 1, 2)
	var got recorder
	f.Abandon(&got, key.Request)
	if f.IsDone(committing.Mark()) || got != (recorder{freed: 1}) {
		t.Errorf("done = %v, effects = %+v", f.IsDone(committing.Mark()), got)
	}
}

func TestEveryPlacementHasAMode(t *testing.T) {
	for p := AtOffset; p <= AtContendedEnd; p++ {
		for _, awaited := range []bool{false, true} {
			if got := modes[ModeOf(p, awaited)]; got.placement != p || got.awaited != (awaited || p == AtContendedEnd) {
				t.Errorf("ModeOf(%d, %v) is %+v", p, awaited, got)
			}
		}
	}
}

func TestCut(t *testing.T) {
	for _, c := range []struct {
		in       []Span
		off, end uint64
		want     []Span
	}{
		{[]Span{{0, 10}}, 3, 5, []Span{{0, 3}, {5, 10}}},
		{[]Span{{0, 10}}, 0, 10, nil},
		{[]Span{{0, 10}}, 0, 4, []Span{{4, 10}}},
		{[]Span{{0, 10}}, 6, 20, []Span{{0, 6}}},
		{[]Span{{0, 10}}, 10, 20, []Span{{0, 10}}},
		{[]Span{{5, 10}}, 0, 5, []Span{{5, 10}}},
		{[]Span{{0, 4}, {6, 10}}, 2, 8, []Span{{0, 2}, {8, 10}}},
	} {
		if got := cut(c.in, c.off, c.end); !slices.Equal(got, c.want) {
			t.Errorf("%v without [%d, %d): %v, want %v", c.in, c.off, c.end, got, c.want)
		}
	}
}
