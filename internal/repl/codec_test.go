package repl

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// filler sets every field of a message to a nonzero value. A field that Code omits then fails the
// round trip, including one that is added later.
type filler struct {
	next uint64
	only int // If not negative, only the boolean with this index is set.
	seen int // booleans
}

func (f *filler) fill(v reflect.Value) {
	f.next++
	if xs, ok := v.Addr().Interface().(*[]cfs.Extent); ok {
		*xs = sampleExtents() // The kind decides which fields are coded.
		return
	}
	switch p := v.Addr().Interface().(type) { // The decoder validates these.
	case *Transition:
		*p = Transition{Rewound, Incomplete}
		return
	case *[]Piece:
		*p = []Piece{{1, 2, Origin{1, cfs.StripeRef{PG: 3, Stripe: cfs.StripeID{Session: 4, Counter: 5}}}, 6}}
		return
	}
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(f.only < 0 || f.only == f.seen)
		f.seen++
	case reflect.Int64:
		v.SetInt(-int64(f.next))
	case reflect.Uint8, reflect.Uint32, reflect.Uint64:
		v.SetUint(f.next*0x9e3779b97f4a7c15>>(64-v.Type().Bits()) | 1)
	case reflect.String:
		v.SetString(string(rune(f.next)) + "\xff")
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		f.fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			f.fill(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			f.fill(v.Field(i))
		}
	default:
		panic("cannot fill a " + v.Type().String())
	}
}

func sampleExtents() []cfs.Extent {
	return []cfs.Extent{
		{Off: 1, Len: 2, Kind: cfs.ExtentInline, Inline: []byte("ab")},
		{Off: 3, Len: 4, Kind: cfs.ExtentStripe, PG: 5, Stripe: cfs.StripeID{Session: 6, Counter: 7}, StripeOff: 8, StripeLen: 12},
		{Off: 7, Len: 1, Kind: cfs.ExtentUnwritten},
		{Off: 8, Len: 1},
	}
}

func allMessages() []Message {
	return []Message{new(Record), new(Step), new(Control), new(Stage), new(Config), new(Status), new(Inode), new(Conflict), new(PolicyUpdate), new(PolicyState)}
}

// zero returns a zero message of the same type as m.
func zero(m Message) Message { return reflect.New(reflect.TypeOf(m).Elem()).Interface().(Message) }

// filled returns a message of the same type as m with every field set.
func filled(m Message) Message {
	m = zero(m)
	(&filler{only: -1}).fill(reflect.ValueOf(m).Elem())
	return m
}

func roundTrip(t *testing.T, m Message) {
	t.Helper()
	got := zero(m)
	if err := Decode(Encode(m), got); err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("%T: got %.2000v, %v; want %.2000v", m, got, err, m)
	}
}

func TestRoundTrip(t *testing.T) {
	for _, m := range allMessages() {
		roundTrip(t, m)
		roundTrip(t, filled(m))
		for only, booleans := 0, 1; only < booleans; only++ {
			f := filler{only: only}
			f.fill(reflect.ValueOf(m).Elem())
			roundTrip(t, m)
			booleans = f.seen
		}
	}
}

func TestRoundTripOfExtremeValues(t *testing.T) {
	for _, n := range []uint64{0, 1, 127, 128, math.MaxInt64, math.MaxInt64 + 1, math.MaxUint64} {
		roundTrip(t, &Content{Cut: n, Size: n, Version: cfs.Version{Time: n, Site: uint8(n)}, Base: cfs.Version{Seen: [2]uint64{n, n}}})
		roundTrip(t, &Record{TimeNS: int64(n)})
	}
}

// Clusters store these bytes, so they cannot change.
func TestEncodingIsStable(t *testing.T) {
	m := &Stage{Version: cfs.Version{Time: 300, Site: 1, Repairs: 2, Seen: [2]uint64{5, 300}}, From: 1, To: NoCut}
	const want = "01" + "ac02" + "010200" + "0005" + "01" + "ffffffffffffffffff01"
	if got := hex.EncodeToString(Encode(m)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := hex.EncodeToString(Append([]byte{0xee}, m)); got != "ee"+want {
		t.Errorf("appended: got %s, want ee%s", got, want)
	}
}

func TestWrongLengthIsRefused(t *testing.T) {
	for _, m := range allMessages() {
		b := Encode(filled(m))
		for n := range b {
			cut := zero(m)
			err := Decode(b[:n], cut)
			_, extensible := cut.(interface{ Extended() bool })
			if _, isStep := cut.(*Step); (extensible || isStep) && err == nil && bytes.Equal(Encode(cut), b[:n]) {
				continue // It is the whole message of an earlier level.
			}
			if !errors.Is(err, cfs.BadRequest) {
				t.Fatalf("%T cut to %d of %d bytes: %v", m, n, len(b), err)
			}
		}
		if err := Decode(append(b, 0), zero(m)); !errors.Is(err, cfs.BadRequest) {
			t.Errorf("%T with a trailing byte: %v", m, err)
		}
	}
}

// fields adapts a function to Message.
type fields func(*Codec)

func (f fields) Code(c *Codec) { f(c) }

func TestMalformedFields(t *testing.T) {
	huge := binary.AppendUvarint(nil, math.MaxUint64)
	for name, tc := range map[string]struct {
		code fields
		b    []byte
	}{
		"padded varint":     {func(c *Codec) { Uint(c, new(uint64)) }, []byte{0x81, 0}},
		"above 64 bits":     {func(c *Codec) { Uint(c, new(uint64)) }, append(bytes.Repeat([]byte{0xff}, 9), 2)},
		"above 32 bits":     {func(c *Codec) { Uint(c, new(uint32)) }, binary.AppendUvarint(nil, 1<<32)},
		"above 8 bits":      {func(c *Codec) { Uint(c, new(uint8)) }, []byte{0x80, 2}},
		"unknown flag":      {func(c *Codec) { c.Flags(new(bool), new(bool)) }, []byte{4}},
		"unknown presence":  {func(c *Codec) { Optional(c, new(*Counters), (*Counters).Code) }, []byte{3, 0, 0, 0}},
		"short string":      {func(c *Codec) { c.String(new(string)) }, []byte{2, 'a'}},
		"huge string":       {func(c *Codec) { c.String(new(string)) }, huge},
		"huge byte string":  {func(c *Codec) { c.Bytes(new([]byte)) }, huge},
		"huge list":         {func(c *Codec) { c.Inos(new([]cfs.Ino)) }, huge},
		"truncated element": {func(c *Codec) { c.Inos(new([]cfs.Ino)) }, []byte{2, 1, 0x80}},
	} {
		if err := Decode(append([]byte{formatVersion}, tc.b...), tc.code); !errors.Is(err, cfs.BadRequest) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if err := Decode([]byte{formatVersion + 1, 0, 0, 0}, new(Counters)); !errors.Is(err, cfs.Unsupported) {
		t.Errorf("a later version: got %v", err)
	}
}

func TestListLimit(t *testing.T) {
	inos := make([]cfs.Ino, maxItems)
	for i := range inos {
		inos[i] = cfs.Ino(i)
	}
	for _, n := range []int{maxReserved, maxReserved + 1, 4*maxReserved + 1, maxItems - 1} {
		var got Control
		if err := Decode(Encode(&Control{SetAside: inos[:n], TakeUp: inos[:1]}), &got); err != nil || !slices.Equal(got.SetAside, inos[:n]) {
			t.Errorf("a list of %d: got %d elements, %v", n, len(got.SetAside), err)
		}
	}
	if err := Decode(Encode(&Control{SetAside: inos, TakeUp: inos[:1]}), new(Control)); !errors.Is(err, cfs.BadRequest) {
		t.Errorf("two lists that exceed the limit together: got %v", err)
	}
}

func TestFalseListLengthAllocatesLittle(t *testing.T) {
	b := binary.AppendUvarint([]byte{formatVersion, 0, 0, 0}, maxItems)
	b = append(b, bytes.Repeat([]byte{0xff}, maxItems)...)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := Decode(b, new(Record))
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; err == nil || n > uint64(len(b)) {
		t.Errorf("%d bytes of input allocated %d: %v", len(b), n, err)
	}
}

func TestOwnershipOfDecodedBytes(t *testing.T) {
	b := Encode(&Config{IDMap: []byte("map"), Trust: []byte("trust")})
	var shared, copied Config
	if err := errors.Join(Decode(b, &shared), DecodeCopy(b, &copied)); err != nil {
		t.Fatal(err)
	}
	if longer := append(shared.IDMap, "more"...); string(shared.Trust) != "trust" {
		t.Errorf("appending to get %q changed the next field to %q", longer, shared.Trust)
	}
	if clear(b); string(copied.Trust) != "trust" {
		t.Errorf("DecodeCopy shares its input: %q", copied.Trust)
	}
}

func TestRecordStripes(t *testing.T) {
	r := Record{Entries: []Entry{{Retained: sampleExtents()}, {Inodes: []Inode{{}, {Content: &Content{Extents: sampleExtents()}}}}}}
	var got []*cfs.Extent
	r.Stripes(func(x *cfs.Extent) { got = append(got, x) })
	if want := []*cfs.Extent{&r.Entries[0].Retained[1], &r.Entries[1].Inodes[1].Content.Extents[1]}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// fuzz checks that a message has only one encoding. It passes each decoded message to use, which
// must not panic. The first seed gives the type.
func fuzz[M Message](f *testing.F, use func(M), seeds ...M) {
	f.Add(Encode(filled(seeds[0])))
	for _, m := range seeds {
		f.Add(Encode(m))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m := zero(seeds[0]).(M)
		if err := Decode(b, m); err != nil {
			if !errors.Is(err, cfs.BadRequest) && !errors.Is(err, cfs.Unsupported) {
				t.Errorf("%x: %v", b, err)
			}
			return
		}
		if use != nil {
			use(m)
		}
		if again := Encode(m); !bytes.Equal(again, b) {
			t.Errorf("%x was encoded again as %x", b, again)
		}
	})
}

func FuzzRecord(f *testing.F) {
	fuzz(f, func(r *Record) {
		r.Stripes(func(*cfs.Extent) {})
		for _, e := range r.Entries {
			for i := range e.Inodes {
				_ = e.Inodes[i].Validate()
			}
		}
	}, new(Record), &Record{Entries: []Entry{{Inodes: []Inode{*validFile(), *validDir()}}}})
}

func FuzzStep(f *testing.F) {
	fuzz(f, func(s *Step) { _ = s.Validate() }, new(Step), &Step{Inode: *validFile()}, &Step{Inode: *validDir()})
}

func FuzzControl(f *testing.F) { fuzz(f, nil, new(Control)) }
func FuzzStage(f *testing.F)   { fuzz(f, nil, new(Stage)) }
func FuzzConfig(f *testing.F)  { fuzz(f, nil, new(Config)) }
