package client

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

func TestDemotionWithAnOpenWriter(t *testing.T) { inBubble(t, testDemotionWithAnOpenWriter) }

func testDemotionWithAnOpenWriter(t *testing.T) {
	b, ctx := newVolumesBed(t), t.Context()
	configure := func(c repl.Config) {
		b.apply(0, cfs.Op{Kind: cfs.OpSetReplication, Value: repl.Encode(&c)})
	}
	b.apply(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelReplication}, cfs.Op{Kind: cfs.OpReap})
	configure(repl.Config{Revision: 1, Pairing: 1})
	c := b.mount(t)
	i := put(t, c, "f", []byte("old"))
	must(t, c.commitAll(ctx, c.inodes.all()))
	must(t, c.surrender(ctx, i))
	writer, err := c.Open(ctx, i, unix.O_RDWR)
	must(t, err)
	configure(repl.Config{Revision: 2, Pairing: 1, ReadOnly: true})
	must(t, c.maps.Refresh(ctx))

	runStep(t, "new changes are refused", func(t *testing.T) {
		_, err := writer.Write(ctx, []byte("x"), 0)
		wantKind(t, err, cfs.ReadOnly)
		_, err = writer.CopyRange(ctx, writer, 0, 3, 3, 0)
		wantKind(t, err, cfs.ReadOnly)
		_, err = c.Open(ctx, i, unix.O_RDWR)
		wantKind(t, err, cfs.ReadOnly)
	})
	runStep(t, "readers can open the file", func(t *testing.T) {
		same(t, "the file", readIn(t, c, cfs.RootIno, "f"), []byte("old"))
	})
	runStep(t, "earlier writes are written back", func(t *testing.T) {
		deferred := context.WithValue(ctx, OriginKey{}, &Origin{Opened: time.Now(), Deferred: true})
		f, err := c.Open(deferred, i, unix.O_RDWR)
		must(t, err)
		_, err = f.Write(deferred, []byte("new"), 0)
		must(t, err)
		must(t, f.Sync(ctx))
		must(t, f.Close(ctx))
		same(t, "the file", readIn(t, b.mount(t), cfs.RootIno, "f"), []byte("new"))
	})
	must(t, writer.Close(ctx))
}
