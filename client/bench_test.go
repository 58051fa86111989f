package client_test

import (
	"context"
	"fmt"
	"testing"

	"golang.org/x/sync/errgroup"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func TestAllocWriteIntoChunk(t *testing.T) { inBubble(t, testAllocWriteIntoChunk) }

func testAllocWriteIntoChunk(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c := cl.mount(t)
	f := create(t, c, "f")
	p := make([]byte, 4096)
	write(t, f, make([]byte, 64<<10), 0)
	if n := allocs(t, func() { write(t, f, p, 4096) }); n > 0 {
		t.Errorf("a write into a chunk allocates %v times", n)
	}
	if n := allocs(t, func() { f.Read(t.Context(), p, 4096) }); n > 1 {
		t.Errorf("a read from a chunk allocates %v times", n)
	}
}

// BenchmarkRead reads committed bytes: 4 KiB from one shard, 1 MiB from all of them.
func BenchmarkRead(b *testing.B) {
	cl := newCluster(b, sixDevices).withoutHooks()
	c := cl.mount(b)
	put(b, c, "f", randomBytes(1, 16<<20))
	f := open(b, c, "f", unix.O_RDONLY)
	defer f.Close(context.Background())
	for _, n := range []int{4 << 10, 1 << 20, 4 << 20} {
		b.Run(fmt.Sprintf("%dKiB", n>>10), func(b *testing.B) {
			p := make([]byte, n)
			b.SetBytes(int64(n))
			b.ReportAllocs()
			off := uint64(0)
			for b.Loop() {
				if _, err := f.Read(b.Context(), p, off); err != nil {
					b.Fatal(err)
				}
				off = (off + uint64(n)) % (16 << 20)
			}
		})
	}
}

// BenchmarkWrite writes 128 KiB at a time, as the kernel does.
func BenchmarkWrite(b *testing.B) {
	cl := newCluster(b, sixDevices).withoutHooks()
	c := cl.mount(b)
	f := create(b, c, "f")
	p := randomBytes(1, 128<<10)
	b.SetBytes(int64(len(p)))
	b.ReportAllocs()
	off := uint64(0)
	for b.Loop() {
		write(b, f, p, off)
		off = (off + uint64(len(p))) % (32 << 20)
	}
	if err := f.Close(context.Background()); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkThreadsWriteOneFile has four threads, of which each writes its own part of a file.
func BenchmarkThreadsWriteOneFile(b *testing.B) {
	const threads, partBytes = 4, 16 << 20
	cl := newCluster(b, sixDevices).withoutHooks()
	f := create(b, cl.mount(b), "f")
	p := randomBytes(1, 1<<20)
	b.SetBytes(threads * partBytes)
	for b.Loop() {
		var g errgroup.Group
		for part := range uint64(threads) {
			g.Go(func() (err error) {
				for off := 0; off < partBytes && err == nil; off += len(p) {
					_, err = f.Write(b.Context(), p, part*partBytes+uint64(off))
				}
				return err
			})
		}
		must(b, g.Wait())
	}
	must(b, f.Close(context.Background()))
}

// BenchmarkCreateClose makes small files: a create and a commit each.
func BenchmarkCreateClose(b *testing.B) {
	cl := newCluster(b, sixDevices).withoutHooks()
	c := cl.mount(b)
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		i++
		f := create(b, c, fmt.Sprint(i))
		write(b, f, []byte("contents"), 0)
		if err := f.Close(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkLeasedGetAttr(b *testing.B) {
	benchLeased(b, func(c *client.Client, i cfs.Ino) error {
		_, err := c.GetAttr(context.Background(), i)
		return err
	})
}

func BenchmarkLeasedLookup(b *testing.B) {
	benchLeased(b, func(c *client.Client, _ cfs.Ino) error {
		_, err := c.Lookup(context.Background(), cfs.RootIno, "f")
		return err
	})
}

// benchLeased measures what is answered under the leases of the file f.
func benchLeased(b *testing.B, answer func(c *client.Client, i cfs.Ino) error) {
	cl := newCluster(b, sixDevices).withoutHooks()
	i := cl.existing(b, "f", cfs.ModeRegular|0o644)
	c := cl.mount(b)
	cacheAttr(b, c, i)
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if err := answer(c, i); err != nil {
				b.Error(err)
			}
		}
	})
}
