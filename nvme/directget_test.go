package nvme

import (
	"bytes"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestBeginGet(t *testing.T) {
	testkit.NeedIOURing(t)
	const size, off = 64 << 10, 8192
	r, k := newRig(t), testKey(1)
	l, uncached := r.log(r.device(8), LogOptions{}), r.log(r.device(8), LogOptions{CRCCacheBytes: 1})
	r.mustPut(l, k, size)
	r.mustPut(uncached, k, size)
	buf := r.arena.TryGet(cfs.BlockSize)
	defer buf.Release()
	for name, c := range map[string]struct {
		log *Log
		key Key
		off uint32
	}{"missing": {l, testKey(2), 0}, "unaligned": {l, k, 1}, "past the end": {l, k, size}, "uncached checksums": {uncached, k, 0}} {
		if _, ok := c.log.BeginGet(c.key, c.off, buf); ok {
			t.Fatalf("%s: the get has begun", name)
		}
	}

	g, ok := l.BeginGet(k, off, buf)
	if !ok {
		t.Fatal("the get has not begun")
	}
	l.Delete([]Key{k})
	waitUntil(t, l, func() bool { return l.space.segs[g.entry.seg].readers == 1 })
	_, err := r.ring.Read(g.File, buf.Bytes(), g.Off)
	want := payload(k, size)
	if err != nil || !bytes.Equal(buf.Bytes(), want[off:][:cfs.BlockSize]) || !bytes.Equal(g.CRCs, checksums(k, want)[off/1024:][:crcBytes]) {
		t.Errorf("wrong bytes or checksums, or %v", err)
	}
	if g.End(true); l.Stats().Gets != 1 {
		t.Errorf("%d gets are counted", l.Stats().Gets)
	}
	waitUntil(t, l, func() bool { return l.space.segs[g.entry.seg].readers == 0 })
}

func TestStartGetReadsUncachedChecksums(t *testing.T) {
	testkit.NeedIOURing(t)
	const size, off = 64 << 10, 8192
	r, k := newRig(t), testKey(1)
	l := r.log(r.device(8), LogOptions{CRCCacheBytes: 1})
	r.mustPut(l, k, size)
	buf := r.arena.TryGet(cfs.BlockSize)
	defer buf.Release()
	for _, damaged := range []bool{false, true} {
		g, ok := l.StartGet(k, off, buf)
		if !ok || g.CRCs != nil {
			t.Fatalf("begun: %v, with checksums %x", ok, g.CRCs)
		}
		if _, err := r.ring.Read(g.File, g.Header, g.HeaderOff); err != nil {
			t.Fatal(err)
		}
		want := checksums(k, payload(k, size))[off/1024:][:crcBytes]
		if damaged {
			g.Header[20], want = ^g.Header[20], nil
		}
		if g.End(true); !bytes.Equal(g.CRCs, want) {
			t.Errorf("checksums %x, want %x", g.CRCs, want)
		}
		waitUntil(t, l, func() bool { return l.space.segs[g.entry.seg].readers == 0 })
	}
}
