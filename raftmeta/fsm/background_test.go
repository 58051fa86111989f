package fsm

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func TestUpdateMapEqualsReadMap(t *testing.T) {
	r := &random{harness: newHarness(t), rng: rand.New(rand.NewPCG(3, 0)), m: newModel(), low: map[cfs.SessionID]uint64{},
		counter: map[cfs.SessionID]uint64{}, kinds: map[string]int{}}
	r.start()
	for range 1000 {
		r.step()
	}
	var machine Machine
	var edits MapEdits
	state, m, updates := newState(t), &cfs.Map{}, 0
	for _, e := range r.log {
		if _, err := machine.Apply(state, e.index, e.stampNS, e.cmd); err != nil {
			t.Fatal(err)
		}
		// Some updates cover several commands.
		if edits.Note(&machine); !machine.ChangedMap() || e.index%3 == 0 {
			continue
		}
		want, err := ReadMap(state)
		if err != nil {
			t.Fatal(err)
		}
		if m, err = UpdateMap(state, m, edits); err != nil || !reflect.DeepEqual(m, want) {
			t.Fatalf("index %d: %v\n%+v\nwant\n%+v", e.index, err, m, want)
		}
		edits, updates = MapEdits{}, updates+1
	}
	if updates < 10 {
		t.Errorf("only %d updates", updates)
	}
}

// pointReads counts the calls of Get.
type pointReads struct {
	Reader
	n int
}

func (p *pointReads) Get(key []byte) ([]byte, bool, error) {
	p.n++
	return p.Reader.Get(key)
}

func TestFatesOfRuns(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	s, rng := h.open("x"), rand.New(rand.NewPCG(1, 1))
	x := newTx(h.kv, 0)
	var all []cfs.StripeRef
	for i := range uint64(cfs.MaxFates) {
		ref := cfs.StripeRef{PG: cfs.PGID(1 + i/400), Stripe: cfs.StripeID{Session: s + cfs.SessionID(i%400/300), Counter: i}}
		if all = append(all, ref); rng.IntN(10) > 0 && i%400 < 390 {
			x.Put(schema.StripeKey(ref.PG, ref.Stripe), schema.EncodeStripe(&schema.Stripe{Len: 1}))
		}
	}
	if err := x.Commit(h.kv); err != nil {
		t.Fatal(err)
	}
	sparse := slices.DeleteFunc(slices.Clone(all), func(cfs.StripeRef) bool { return rng.IntN(20) > 0 })
	twice := slices.SortedFunc(slices.Values(slices.Repeat(all[:500], 2)), schema.CompareStripes)
	shuffled := slices.Clone(all)
	rng.Shuffle(len(all), reflect.Swapper(shuffled))
	for n, refs := range [][]cfs.StripeRef{all, twice, sparse, shuffled} {
		reads := &pointReads{Reader: h.kv}
		a, err := Read(reads, &cfs.Query{Kind: cfs.QueryFates, Stripes: refs})
		if err != nil || len(a.Fates) != len(refs) || n < 2 && reads.n > 10 {
			t.Fatalf("list %d: %d fates after %d point reads: %v", n, len(a.Fates), reads.n, err)
		}
		for i, ref := range refs {
			if want := h.fate(ref); a.Fates[i] != want {
				t.Fatalf("list %d: %v has fate %d, want %d", n, ref, a.Fates[i], want)
			}
		}
	}
}

func TestCheckpointSizesAndTrimsTheFeed(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	h.wantKind(cfs.Unsupported, 0, Checkpoint{}.Op())
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelCheckpoints})
	h.wantKind(cfs.Invalid, 0, Checkpoint{Trimmed: 1}.Op())
	h.wantKind(cfs.Invalid, 0, cfs.Op{Kind: cfs.OpCheckpoint, Value: []byte{1}})
	want := Checkpoint{FeedExtra: 2, Sweep: 7, Relocation: 8}
	h.do(0, want.Op())
	x := newTx(h.kv, 0)
	x.SetCounter(schema.FeedNext, 1+MaxFeed)
	for pos := range 3 {
		x.stripes.appendToFeed(cfs.StripeRef{PG: cfs.PGID(pos)})
	}
	if err := x.Commit(h.kv); err != nil {
		t.Fatal(err)
	}
	for _, trimmed := range []uint64{1, 1 + MaxTrimmed} { // by the limit, then by the command
		want.Trimmed = trimmed
		if got, newest, err := ReadCheckpoint(h.kv); got != want || newest != MaxFeed+3 || err != nil {
			t.Fatalf("ReadCheckpoint = %+v, %d, %v; want %+v", got, newest, err, want)
		}
		want.Trimmed = MaxFeed
		h.do(0, want.Op())
	}
}

func TestStatfsFollowsWritesBetweenMeasurements(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	s := h.open("x")
	m := h.clusterMap()
	old, err := MeasureSpace(h.kv, m)
	if err != nil {
		t.Fatal(err)
	}
	q := &cfs.Query{Kind: cfs.QueryStatfs}
	before := h.read(q).Statfs
	h.writeStripe(s, h.create(s, "a"), 0, 1<<20)
	a, err := old.Statfs(h.kv, q)
	if now := h.read(q).Statfs; err != nil || a.Statfs != now || now.FreeBytes >= before.FreeBytes {
		t.Errorf("Statfs = %+v, %v; a new measurement has %+v", a.Statfs, err, now)
	}
	if current, err := old.Current(h.kv, m); current || err != nil {
		t.Errorf("Current = %v, %v after a write", current, err)
	}
}
