package optrace

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
)

// do has an operation happen that takes so long, with what is done under its context.
func do(r *Recorder, kind string, ino, request uint64, took time.Duration, work func(ctx context.Context)) {
	o, start := &Op{}, time.Now()
	o.Begin(r, request, start)
	o.Is(kind, ino)
	if work != nil {
		work(With(context.Background(), o))
	}
	time.Sleep(took - time.Since(start))
	o.End(took, "ok")
}

// ask is a request to a server that takes so long there and on each way.
func ask(ctx context.Context, server *Recorder, what string, way, took time.Duration, work func(ctx context.Context)) {
	id, from := From(ctx).Request(), time.Now()
	time.Sleep(way)
	do(server, "served_"+what, 0, id, took, work)
	time.Sleep(way)
	From(ctx).Asked(what, server.node, id, from, time.Now())
}

// show is a tree as text.
func show(s Span, depth int) string {
	name := s.Name
	if s.Part {
		name = fmt.Sprintf("[%d] %s", s.Node, s.Name)
	}
	out := fmt.Sprintf("%s%s %v+%v\n", strings.Repeat("  ", depth), name, s.From, s.Took)
	for _, b := range s.Below {
		out += show(b, depth+1)
	}
	return out
}

const ms = time.Millisecond

// An fsync waits for what the mount commits by itself, which two servers take part in: each is told, and knows its own part. Together they
// know all.
func TestOneOperationAcrossProcesses(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		mount, one, two := New(0, 16), New(1, 16), New(2, 16)
		var behind sync.WaitGroup
		behind.Go(func() {
			do(mount, Commit, 5, 0, 20*ms, func(ctx context.Context) {
				ask(ctx, two, "put", ms, 6*ms, func(ctx context.Context) {
					defer From(ctx).Since(Device, time.Now())
					time.Sleep(5 * ms)
				})
				ask(ctx, one, "command", ms, 10*ms, func(ctx context.Context) {
					began := time.Now()
					time.Sleep(7 * ms)
					From(ctx).Note(Sync, began, time.Now())
					time.Sleep(2 * ms)
					From(ctx).Note(Replicate, began, time.Now())
				})
			})
			do(mount, Commit, 6, 0, 2*ms, nil) // of another file
		})
		time.Sleep(4 * ms)
		do(mount, "fsync", 5, 0, 18*ms, func(ctx context.Context) {
			defer From(ctx).Since(Commit, time.Now())
			behind.Wait()
		})
		told := mount.Take()
		if len(told) != 3 || len(mount.Take()) != 0 {
			t.Fatalf("%d told, %d more", len(told), len(mount.Take()))
		}
		i := slices.IndexFunc(told, func(o Trace) bool { return o.Kind == NameOf("fsync") })
		if got := told[i].Servers(); !slices.Equal(got, []uint16{2, 1}) {
			t.Errorf("servers %v took part", got)
		}
		for _, r := range []*Recorder{one, two} {
			own := slices.Clone(told)
			r.Keep("here", own)
		}
		said := append(one.Slowest("fsync", time.Hour, 5), two.Slowest("fsync", time.Hour, 5)...)
		all := Join(said)
		if len(said) != 2 || len(all) != 1 || all[0].Client != "here" {
			t.Fatalf("%d said, %d put together: %+v", len(said), len(all), all)
		}
		const want = `[0] fsync 0s+18ms
  commit 0s+18ms
    [0] commit -4ms+20ms
      put -4ms+8ms
        [2] served_put -3ms+6ms
          device -3ms+5ms
      command 4ms+12ms
        [1] served_command 5ms+10ms
          replicate 5ms+9ms
            sync 5ms+7ms
`
		tree := all[0].Tree()
		if got := show(tree, 0); got != want {
			t.Errorf("got:\n%swant:\n%s", got, want)
		}
		if s, own := tree.Longest(); s.Name != Sync || own != 7*ms {
			t.Errorf("most of it is %v of %s", own, s.Name)
		}
		if found := Join(append(one.Find(all[0].ID), two.Find(all[0].ID)...)); len(found) != 1 || len(found[0].With) != len(all[0].With) {
			t.Errorf("found by its id: %+v", found)
		}
		// What belongs to it is not listed beside it.
		if all := one.Slowest("", time.Hour, 5); len(all) != 1 || all[0].Kind != NameOf("fsync") {
			t.Errorf("of all kinds: %+v", all)
		}
		// A request by itself, where nobody has told of more.
		if alone := Join(one.Slowest("served_command", time.Hour, 5)); len(alone) != 1 || !alone[0].Served() || alone[0].Took != 10*ms {
			t.Errorf("alone: %+v", alone)
		}
	})
}

// An fsync of a big file waits for many puts at once and then for the leader, again and again: each server is told, and its part is
// found, even of what the rings have lost when the fsync ends.
func TestWhatTakesManyCommits(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		mount, store, leader := New(0, 8), New(1, 2*MaxWith), New(2, 1)
		tell := func() (told []Trace) {
			told = mount.Take()
			for _, r := range []*Recorder{store, leader} {
				own := slices.Clone(told)
				for i := range own {
					own[i].With = slices.Clone(own[i].With)
				}
				r.Keep("here", own)
			}
			return told
		}
		const rounds = maxBehind / 2
		do(mount, "fsync", 5, 0, rounds*80*ms, func(ctx context.Context) {
			defer From(ctx).Since(Commit, time.Now())
			for range rounds {
				var puts sync.WaitGroup
				for i := range 2 * MaxWith {
					puts.Go(func() {
						do(mount, Commit, 5, 0, 31*ms+time.Duration(i)*time.Microsecond, func(ctx context.Context) { ask(ctx, store, "put", ms, 28*ms, nil) })
					})
				}
				puts.Wait()
				do(mount, Commit, 5, 0, 40*ms, func(ctx context.Context) { ask(ctx, leader, "command", ms, 37*ms, nil) })
				tell()
			}
		})
		told := tell()
		i := slices.IndexFunc(told, func(o Trace) bool { return o.Kind == NameOf("fsync") })
		if got := told[i].Servers(); len(got) != 2 {
			t.Errorf("servers %v took part", got)
		}
		for _, r := range []*Recorder{store, leader} {
			said := r.Slowest("fsync", time.Hour, 1)
			parts := 0
			for _, w := range said[0].With {
				if w.Served() {
					parts++
				}
			}
			if parts != rounds || len(said[0].With) != maxBehind+rounds {
				t.Errorf("node %d knows %d parts of its own, and %d in all", r.node, parts, len(said[0].With))
			}
		}
	})
}

// Of each kind the slowest of a while are kept, for about an hour, and within bounds whatever happens.
func TestSlowestOfAWhile(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := New(1, 4)
		took := func(ops []Trace) (all []time.Duration) {
			for _, o := range ops {
				all = append(all, o.Took/ms)
			}
			return all
		}
		for i := range 3 * keepEach {
			do(r, "lookup", 0, 1, time.Duration(1+i*7%(3*keepEach))*ms, nil)
		}
		do(r, "quick", 0, 1, ms-1, nil)
		if got, want := took(r.Slowest("lookup", time.Hour, 3)), []time.Duration{3 * keepEach, 3*keepEach - 1, 3*keepEach - 2}; !slices.Equal(got, want) {
			t.Errorf("the slowest took %v ms, want %v", got, want)
		}
		if all := r.Slowest("", time.Hour, 1000); len(all) != keepEach {
			t.Errorf("%d are kept, want %d", len(all), keepEach)
		}
		time.Sleep(2 * window)
		do(r, "lookup", 0, 1, 2*ms, nil)
		if got := took(r.Slowest("lookup", window, 5)); !slices.Equal(got, []time.Duration{2}) {
			t.Errorf("of the last while: %v ms", got)
		}
		time.Sleep(windows * window)
		do(r, "lookup", 0, 1, 3*ms, nil)
		if got := took(r.Slowest("lookup", 24*time.Hour, 1000)); !slices.Contains(got, 3) || len(got) > 1+keepEach {
			t.Errorf("after that: %v ms", got)
		}
	})
}

// A client may make up kinds: the server's own are kept all the same, and others again when those are forgotten.
func TestTooManyKinds(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := New(1, 4)
		tell := func(kind string) {
			r.Keep("here", []Trace{{Record: Record{ID: 1 << 8, Kind: NameOf(kind), Took: time.Second}, With: make([]Record, 3)}})
		}
		for i := range 2 * maxKinds {
			tell(fmt.Sprint("kind", i))
		}
		tell("fsync")
		do(r, "lookup", 0, 1, ms, nil)
		if len(r.kinds) != maxKinds+1 || len(r.Slowest("lookup", time.Hour, 1)) != 1 || len(r.Slowest("fsync", time.Hour, 1)) != 0 {
			t.Errorf("%d kinds", len(r.kinds))
		}
		time.Sleep(windows * window)
		tell("fsync")
		if len(r.kinds) != 1 || r.with != 3 || len(r.Slowest("fsync", time.Hour, 1)) != 1 {
			t.Errorf("after that %d kinds, with %d records", len(r.kinds), r.with)
		}
	})
}

// What is kept with operations that mounts tell of is counted, and bounded.
func TestWhatIsKeptWithThem(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := New(1, 1)
		for i := range 40000 {
			op := Trace{Record: Record{ID: uint64(i+1) << 8, Kind: NameOf(fmt.Sprint("kind", i%maxKinds)), Took: time.Duration(i) * ms}, With: make([]Record, MaxWith)}
			r.Keep("here", []Trace{op})
			if i%100 == 0 {
				time.Sleep(window / 50)
			}
		}
		with := 0
		r.eachLocked(func(k *kept) { with += len(k.With) })
		if with != r.with || with > maxWith || with < maxWith/2 {
			t.Errorf("%d records, counted %d, at most %d", with, r.with, maxWith)
		}
	})
}

// What comes after the end, or is too much, is not noted; without a recorder there are only ids.
func TestOpBounds(t *testing.T) {
	r := New(0, 4)
	var o Op
	now := time.Now()
	o.Begin(r, 0, now)
	o.Is("read", 7)
	for i := range 2 * MaxStages { // each is longer than the one before, and one longer than all
		o.Note(Device, now, now.Add(ms+time.Duration(i)))
		if i == 0 {
			o.Note(Replicate, now, now.Add(time.Second))
		}
	}
	o.Note(Coding, now, now.Add(shortest-1))
	o.End(2*ms, "io")
	o.Note(Sync, now, now.Add(ms))
	o.End(3*ms, "ok")
	told := r.Take()
	if len(told) != 1 || len(told[0].Stages()) != MaxStages || told[0].Took != 2*ms || told[0].Outcome.String() != "io" || told[0].Ino != 7 {
		t.Errorf("%+v", told)
	}
	if s := told[0].Stages(); s[0].Name != NameOf(Replicate) || s[1].To != ms+MaxStages+1 || s[MaxStages-1].To != ms+2*MaxStages-1 {
		t.Errorf("the longest stages, in their order: %+v", s)
	}
	o = Op{}
	o.Begin(r, 0, now)
	o.Is("setlkw", 7)
	o.Note(Device, now.Add(-2*MaxTook), now.Add(2*MaxTook))
	o.End(2*MaxTook, "ok")
	if told := r.Take(); len(told) != 1 || told[0].Took != MaxTook || told[0].Stages()[0] != (Stage{Name: NameOf(Device), From: -MaxTook, To: MaxTook}) {
		t.Errorf("what took days: %+v", told)
	}
	var off, none *Op
	off = &Op{}
	off.Begin(nil, 0, now)
	for _, o := range []*Op{off, none} {
		o.Is("read", 1)
		o.Since(Device, now)
		o.End(time.Hour, "ok")
		if a, b := o.Request(), o.Request(); a == b || a&requestMask == 0 {
			t.Errorf("requests %x and %x", a, b)
		}
	}
	if id, ok := ParseID(FormatID(o.id)); !ok || id != o.id {
		t.Errorf("%x is read as %x", o.id, id)
	}
}

// record is a server's work for a request, as fast as it goes.
func record(r *Recorder, o *Op, took time.Duration) {
	now := time.Now()
	*o = Op{}
	o.Begin(r, 1<<8|1, now)
	o.Is("put_shard", 0)
	for _, stage := range []string{Receive, Device, Queue, Sync, Replicate, Apply} {
		o.Note(stage, now, now.Add(ms))
	}
	o.Asked("command", 2, o.Request(), now, now)
	o.End(took, "ok")
}

func TestRecordingAllocatesNothing(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector drops what is pooled")
	}
	r, o := New(1, 64), &Op{}
	for _, took := range []time.Duration{ms / 2, time.Second} { // among the newest alone, and among the slowest
		for range 128 {
			record(r, o, took)
		}
		if n := testing.AllocsPerRun(1000, func() { took++; record(r, o, took) }); n != 0 {
			t.Errorf("%v allocations for an operation of %v", n, took)
		}
	}
}

func TestConcurrentUse(t *testing.T) {
	r := New(1, 8)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for range 200 {
				record(r, &Op{}, 2*ms)
				r.Keep("here", r.Take())
				r.Slowest("", time.Hour, 3)
				r.Find(1 << 8)
			}
		})
	}
	wg.Wait()
	if ops := Join(r.Find(1 << 8)); len(ops) == 0 {
		t.Error("nothing is left")
	}
}

// BenchmarkRecord is what a server's request costs that has seven stages.
func BenchmarkRecord(b *testing.B) {
	r, o := New(1, 8192), &Op{}
	b.ReportAllocs()
	for b.Loop() {
		record(r, o, ms/2)
	}
}

// A client may tell of a request without an id: no place in the ring that is not used yet has it.
func TestRequestWithoutID(t *testing.T) {
	r, told := New(1, 4), Trace{Record: Record{ID: 1 << 8, Took: ms}}
	told.Add(Stage{Node: 1, To: ms})
	r.Keep("here", []Trace{told})
	if all := r.Find(1 << 8); len(all) != 1 || len(all[0].With) != 0 {
		t.Errorf("%+v", all)
	}
}

// BenchmarkKeep is what it costs a busy server that a mount tells of an operation: others wait for that long.
func BenchmarkKeep(b *testing.B) {
	r := New(1, 8192)
	for range 8192 {
		o := &Op{}
		o.Begin(r, newID()|1, time.Now())
		o.Is("put_shard", 0)
		o.End(ms/2, "ok")
	}
	t := Trace{Record: Record{ID: 1 << 8, Took: time.Second}}
	t.Add(Stage{Node: 1, ID: 1<<8 | 1, To: time.Second})
	for b.Loop() {
		r.Keep("here", []Trace{t})
	}
}

func TestPause(t *testing.T) {
	r := New(1, 4)
	for _, off := range []bool{true, false} {
		r.Pause(off)
		var o Op
		o.Begin(r, 0x700, time.Now())
		o.Is("work", 0)
		o.End(time.Second, "ok")
		if found := r.Find(0x700); (len(found) == 0) != off {
			t.Errorf("off %v: %d records", off, len(found))
		}
	}
}
