package client_test

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const copiedBytes = 110_000

// queueCopy copies a file as cp does, and returns the copy while it is still open.
func queueCopy(t *testing.T, c *client.Client, from, dir cfs.Ino, name string) *client.File {
	t.Helper()
	ctx := t.Context()
	src, err := c.Open(ctx, from, unix.O_RDONLY)
	must(t, err)
	a, err := c.Create(ctx, me, dir, name, cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	dst := c.OpenNew(a, unix.O_RDWR)
	for _, want := range [...]struct{ off, n uint64 }{{0, copiedBytes}, {copiedBytes, 0}} {
		if n, ok, err := src.QueueCopy(ctx, dst, want.off, want.off, 1<<30, cfs.SetKillPriv); n != want.n || !ok || err != nil {
			t.Fatalf("the copy at %d returned %d, %v, %v", want.off, n, ok, err)
		}
	}
	must(t, src.Close(ctx))
	return dst
}

func readIno(t *testing.T, c *client.Client, i cfs.Ino) []byte {
	t.Helper()
	f, err := c.Open(t.Context(), i, unix.O_RDONLY)
	must(t, err)
	defer func() { must(t, f.Close(t.Context())) }()
	return readAll(t, f, 1<<20)
}

func TestQueuedCopiesShareCommandsAndData(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		c, dir := cl.mountWriteBehind(t)
		const files = 100
		var sources, copies []cfs.Ino
		for i := range files {
			sources = append(sources, untar(t, c, dir, fmt.Sprint("source", i), randomBytes(uint64(i), copiedBytes)))
		}
		must(t, c.SyncAll(ctx))
		_, commands := cl.countCommands()
		shards := counter(t, c, "shards_put")
		for i, from := range sources {
			dst := queueCopy(t, c, from, dir, fmt.Sprint("copy", i))
			copies = append(copies, inoOf(dst))
			must(t, dst.Close(ctx))
		}
		must(t, c.SyncAll(ctx))
		if put := counter(t, c, "shards_put") - shards; commands() > files/4 || put > 0 {
			t.Errorf("%d copies took %d commands, and put %d shards", files, commands(), put)
		}
		reader := cl.mount(t)
		for i, ino := range copies {
			same(t, "a copy", readIno(t, reader, ino), randomBytes(uint64(i), copiedBytes))
		}
	})
}

func TestQueuedCopyKeepsItsBytes(t *testing.T) {
	data := randomBytes(1, copiedBytes)
	for name, change := range map[string]func(t *testing.T, other *client.Client, dst *client.File) []byte{
		"the source is removed": func(t *testing.T, other *client.Client, _ *client.File) []byte {
			must(t, other.Unlink(t.Context(), me, cfs.RootIno, "source"))
			return data
		},
		"the source is overwritten": func(t *testing.T, other *client.Client, _ *client.File) []byte {
			f := open(t, other, "source", unix.O_WRONLY)
			write(t, f, randomBytes(2, copiedBytes), 0)
			must(t, f.Close(t.Context()))
			return data
		},
		"the copy is changed": func(t *testing.T, _ *client.Client, dst *client.File) []byte {
			write(t, dst, []byte("new"), 0)
			return append([]byte("new"), data[3:]...)
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			cl := newCluster(t, oneDevice)
			other := cl.mount(t)
			source := put(t, other, "source", data)
			c, dir := cl.mountWriteBehind(t)
			dst := queueCopy(t, c, source, dir, "copy")
			want := change(t, other, dst)
			time.Sleep(2 * client.FloorAfter) // The source's stripe is freed.
			must(t, dst.Sync(t.Context()))
			if counter(t, c, "shards_put") == 0 {
				t.Error("the copy's own bytes were not written")
			}
			same(t, "the copy", readIno(t, other, inoOf(dst)), want)
			must(t, dst.Close(t.Context()))
		})
	}
}
