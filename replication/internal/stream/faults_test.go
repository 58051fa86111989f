package stream

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// tamper returns a hook that changes the first record that a site sends.
func tamper(t *testing.T, change func(r *repl.Record)) func(*request, []byte) ([]byte, error) {
	done := false
	return func(req *request, b []byte) ([]byte, error) {
		if req.verb != verbPull || done {
			return b, nil
		}
		var r repl.Record
		if done = true; repl.Decode(b, &r) != nil {
			t.Fatal("the source has sent an invalid record")
		}
		change(&r)
		return repl.Encode(&r), nil
	}
}

func TestBadRecordDoesNotStopTheStream(t *testing.T) {
	created := func(r *repl.Record) *repl.Inode { return &r.Entries[0].Inodes[0] }
	for name, change := range map[string]func(*repl.Record){
		"no entries":             func(r *repl.Record) { r.Entries = nil },
		"another position":       func(r *repl.Record) { r.Position += 5 },
		"a slash in a name":      func(r *repl.Record) { created(r).Links[0].Name = "a/b" },
		"an unknown parent":      func(r *repl.Record) { created(r).Links[0].Dir = 999 },
		"its own parent":         func(r *repl.Record) { created(r).Links[0].Dir = created(r).Ino },
		"an invalid number":      func(r *repl.Record) { created(r).Ino |= 1 << 60 },
		"a missing register":     func(r *repl.Record) { created(r).Times = nil },
		"an invalid ACL":         func(r *repl.Record) { created(r).Permissions.AccessACL = []byte("x") },
		"a directory with bytes": func(r *repl.Record) { created(r).Content.Extents = []cfs.Extent{inline(0, "x")} },
	} {
		t.Run(name, func(t *testing.T) {
			a, b := newPair(t)
			a.sh("mkdir d; mkdir empty; write d/f 1")
			a.afterServe = tamper(t, change)
			if wantEqual(a, b); b.listing() != "d/f=1 d=dir empty=dir" || b.conflictKinds() != "" {
				t.Errorf("the tree is %q, with the conflicts %q", b.listing(), b.conflictKinds())
			}
		})
	}
}

func TestUnreadableFileIsSetAsideAndRetried(t *testing.T) {
	a, b := newPair(t)
	a.writeBlocks("bad", 0, 1, 1)
	stripes := a.stripes
	a.stripes = map[cfs.StripeID][]byte{}
	a.writeBlocks("good", 0, 1, 2)
	a.sh("write gone x; rm gone")
	a.barrier()
	drain(a, b)
	conflicts := b.replica().Conflicts(nil, 10)
	if b.ino("good") == 0 || b.status().SetAside != 1 || len(conflicts) != 1 || !strings.Contains(conflicts[0].Detail, "is lost") {
		t.Fatalf("good is inode %d, and the conflicts are %+v", b.ino("good"), conflicts)
	}
	if a.status().Tombstones == 0 {
		t.Error("a barrier has passed an inode that is set aside")
	}
	for id, data := range stripes {
		a.stripes[id] = data
	}
	b.tick(retryEvery)
	if wantSameBytes(a, b, "bad"); b.status().SetAside != 0 {
		t.Error("the file is still set aside")
	}
}

func TestRemedyTakesUpAFileWithoutDelay(t *testing.T) {
	for _, remedy := range []string{"rm bad", "write bad new"} {
		a, b := newPair(t)
		a.writeBlocks("bad", 0, 1, 1)
		a.stripes = map[cfs.StripeID][]byte{}
		if drain(a, b); b.status().SetAside != 1 {
			t.Fatal("the file is not set aside")
		}
		a.sh(remedy)
		b.tick(time.Second)
		if drain(a, b); b.status().SetAside != 0 {
			t.Errorf("the file is still set aside after %q", remedy)
		}
	}
}

func TestClockFarAheadStopsTheApplier(t *testing.T) {
	for _, resync := range []bool{false, true} {
		a, b := newPair(t)
		a.tick(time.Hour)
		if a.sh("write f 1"); resync {
			a.loseOutbox()
		}
		var err error
		for worked := true; worked && err == nil; {
			worked, err = b.step(10)
		}
		ahead, ok := errors.AsType[*ClockError](err)
		if !ok || ahead.Lead.Round(time.Minute) != time.Hour || b.ino("f") != 0 || b.status().Counters.Clock > uint64(b.clock().UnixNano()) {
			t.Fatalf("error %v, and f is inode %d", err, b.ino("f"))
		}
		b.configure(func(c *repl.Config) { c.Clock = a.status().Counters.Clock })
		wantEqual(a, b)
		if ctime := b.read(&cfs.Query{Kind: cfs.QueryGetAttr, Ino: b.ino("f")}).Attr.CtimeNS; ctime > b.clock().UnixNano() {
			t.Error("the other site's clock has moved this site's change times")
		}
	}
}

func TestDeposedApplierIsFenced(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f 1")
	_, err := b.step(10)
	b.check(err)
	deposed := b.applier
	b.applier = nil
	a.sh("rm f")
	wantEqual(a, b)
	if err := deposed.advance(t.Context()); !errors.Is(err, cfs.NoLease) || b.listing() != "" {
		t.Errorf("error %v, and the tree is %q", err, b.listing())
	}
}

func TestInlineDataGoesToStripesIfTheSiteIsFull(t *testing.T) {
	a, b := newPair(t)
	setInline := func(n uint64) {
		batch := b.store.NewBatch()
		b.check(errors.Join(batch.Set([]byte("Ainline-bytes"), binary.LittleEndian.AppendUint64(nil, n)), batch.Commit()))
	}
	setInline(fsm.MaxInlineBytes)
	a.sh("write f 1; write g 2")
	drain(a, b)
	setInline(0)
	if wantEqual(a, b); len(b.stripes) != 2 {
		t.Errorf("the site has %d stripes, want 2", len(b.stripes))
	}
}

func TestDataIsCopiedAgainAfterItsGroupHasChanged(t *testing.T) {
	a, b := newPair(t)
	a.writeBlocks("f", 0, 2, 1)
	_, err := b.step(10)
	b.check(err)
	for _, writable := range []bool{false, true} {
		m := b.read(&cfs.Query{Kind: cfs.QueryMap}).Map
		m.Groups[0].Writable = writable
		b.lead(cfs.Op{Kind: cfs.OpSetGroups, MapVersion: m.Version, Groups: m.Groups})
	}
	b.group = b.read(&cfs.Query{Kind: cfs.QueryMap}).Map.Groups[0]
	if wantSameBytes(a, b, "f"); a.readFrom != 4*blockBytes || len(b.service.pending) > 0 {
		t.Errorf("%d blocks were read, want 4; %d stripes are not released", a.readFrom/blockBytes, len(b.service.pending))
	}
}

// delayed is a peer behind a path with a one-way delay.
type delayed struct {
	Peer
	delay time.Duration
}

func (d delayed) Call(ctx context.Context, bulk bool, request []byte) ([]byte, error) {
	if ctxtime.Sleep(ctx, d.delay) != nil {
		return nil, canceled(ctx)
	}
	response, err := d.Peer.Call(ctx, bulk, request)
	if ctxtime.Sleep(ctx, d.delay) != nil {
		err = errors.Join(err, canceled(ctx))
	}
	return response, err
}

// TestRun runs the real loops in virtual time, in which only the path takes any.
func TestRun(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const delay = 20 * time.Millisecond
		a, b := newTestSite(t, 0), newTestSite(t, 1)
		a.sh("write old 0")
		pair(a, b, testPairing)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 4)
		for _, s := range []*testSite{a, b} {
			cfg := s.config(testPairing)
			cfg.Peer, cfg.Now, cfg.Observe = delayed{s.peer, delay}, time.Now, nil
			s.now = time.Now().Add(-time.Hour)
			go func() { ended <- NewApplier(cfg).Run(ctx) }()
			go func() { ended <- s.source.Run(ctx) }()
		}
		time.Sleep(time.Second)
		const every, lagging = 5 * time.Millisecond, 5 // files, within the delay and one more period
		for i := range 400 {
			a.sh(fmt.Sprintf("write %d x", i))
			if time.Sleep(every); i >= lagging && b.ino(fmt.Sprint(i-lagging)) == 0 {
				t.Fatalf("file %d has not arrived after %v", i-lagging, (lagging+1)*every)
			}
		}
		a.writeBlocks("large", 0, 100, 1)
		if time.Sleep(4 * delay); len(b.content(b.ino("large"))) != 100*blockBytes {
			t.Error("the blocks were not copied concurrently")
		}
		a.loseOutbox()
		a.sh("rm old")
		time.Sleep(3 * barrierEvery)
		indexes := a.status().Applied + b.status().Applied
		if time.Sleep(time.Hour); a.status().Applied+b.status().Applied != indexes {
			t.Error("two idle sites keep each other busy")
		}
		cancel()
		for range cap(ended) {
			if err := <-ended; !errors.Is(err, cfs.Canceled) {
				t.Error(err)
			}
		}
		if got := a.status(); a.dump(nil) != b.dump(nil) || got.Tombstones+got.Outbox.Bytes > 0 {
			t.Errorf("the sites differ, or the first still has %+v", got)
		}
	})
}
