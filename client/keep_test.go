package client_test

import (
	"os"
	"strconv"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func keep(t *testing.T, c *client.Client, i cfs.Ino) (release func()) {
	t.Helper()
	release, err := c.Keep(t.Context(), i)
	must(t, err)
	return release
}

func TestKeepingAFileAgainNeedsNoQuery(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c, ino := cl.mount(t), cl.existing(t, "f", cfs.ModeRegular|0o644)
		keep(t, c, ino)()
		queries := cl.countQueries()
		for range 20 {
			keep(t, c, ino)()
		}
		if n := queries(cfs.QueryGetAttr); n != 0 {
			t.Errorf("20 more keeps took %d queries", n)
		}

		// The leader drops its record if the client answers that the file is closed.
		client.ProbeKept(c, ino)
		_, err := c.GetAttr(t.Context(), ino)
		must(t, err)
		queries = cl.countQueries()
		keep(t, c, ino)()
		if n := queries(cfs.QueryGetAttr); n != 1 {
			t.Errorf("a keep after a probe took %d queries, want 1", n)
		}
	})
}

func TestRemovalFindsARepeatedKeep(t *testing.T) {
	// Each event comes between a keep that has ended and the one that the removal must find.
	events := map[string]func(t *testing.T, cl *cluster, other *client.Client, ino cfs.Ino){
		"nothing":    func(*testing.T, *cluster, *client.Client, cfs.Ino) {},
		"new leader": func(_ *testing.T, cl *cluster, _ *client.Client, _ cfs.Ino) { cl.restartLeader() },
		"removal of another name": func(t *testing.T, _ *cluster, other *client.Client, ino cfs.Ino) {
			_, err := other.Link(t.Context(), me, ino, cfs.RootIno, "second")
			must(t, err)
			must(t, other.Unlink(t.Context(), me, cfs.RootIno, "second"))
		},
	}
	for name, event := range events {
		runInBubble(t, name, func(t *testing.T) {
			cl, ctx := newCluster(t, oneDevice), t.Context()
			c, other, ino := cl.mount(t), cl.mount(t), cl.existing(t, "f", cfs.ModeRegular|0o644)
			keep(t, c, ino)()
			event(t, cl, other, ino)
			_, err := c.GetAttr(ctx, ino) // Cached attributes alone must not pass for a registration.
			must(t, err)

			release := keep(t, c, ino)
			must(t, other.Unlink(ctx, me, cfs.RootIno, "f"))
			if !cl.exists(ino) {
				t.Fatal("the removal has deleted a kept file")
			}
			release()
			cl.awaitDeleted(ino)
		})
	}
}

func TestRemovedFileCannotBeKeptAgain(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		c := cl.mount(t, writeBehind)
		for _, remover := range []*client.Client{c, cl.mount(t)} {
			ino := cl.existing(t, "f", cfs.ModeRegular|0o644)
			keep(t, c, ino)()
			must(t, remover.Unlink(t.Context(), me, cfs.RootIno, "f"))
			_, err := c.Keep(t.Context(), ino)
			wantKind(t, err, cfs.Stale)
			must(t, remover.SyncAll(t.Context()))
		}
	})
}

func TestFilesThatAreOpenedAheadAreKept(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const files = 20
		cl, ctx := newCluster(t, oneDevice), t.Context()
		c, other := cl.mount(t), cl.mount(t)
		for n := range files {
			cl.existing(t, strconv.Itoa(n), cfs.ModeRegular|0o644)
		}
		queries := cl.countQueries()
		var last cfs.Ino
		for n := range files {
			a, err := c.Lookup(ctx, cfs.RootIno, strconv.Itoa(n))
			must(t, err)
			last = a.Ino
			defer keep(t, c, last)()
			f, err := c.Open(ctx, last, os.O_RDONLY)
			must(t, err)
			must(t, f.Close(ctx))
		}
		if n := queries(cfs.QueryGetAttr); n > files/4 {
			t.Errorf("keeping %d files that are read in turn took %d queries", files, n)
		}

		// A writer makes the leader drop the record of the plain open, so only the keep is left.
		f, err := other.Open(ctx, last, os.O_WRONLY)
		must(t, err)
		must(t, f.Close(ctx))
		must(t, other.Unlink(ctx, me, cfs.RootIno, strconv.Itoa(files-1)))
		must(t, other.SyncAll(ctx))
		if !cl.exists(last) {
			t.Error("the removal has deleted a kept file")
		}
	})
}

func TestKeptFileHasTheDataThatItsRemoverHadBuffered(t *testing.T) {
	for name, keptBefore := range map[string]bool{"first keep": false, "second keep": true} {
		runInBubble(t, name, func(t *testing.T) {
			cl, ctx := newCluster(t, oneDevice), t.Context()
			c, writer := cl.mount(t), cl.mount(t, writeBehind)
			// In a directory of its own, the writer queues the removal without asking the leader.
			dir, err := writer.Create(ctx, me, cfs.RootIno, "d", cfs.ModeDir|0o755, 0, "", true)
			must(t, err)
			var others []cfs.Ino
			for n := range 5 {
				others = append(others, untar(t, writer, dir.Ino, strconv.Itoa(n), nil))
			}
			ino := untar(t, writer, dir.Ino, "f", []byte("old"))
			must(t, writer.SyncAll(ctx))
			if keptBefore {
				defer keep(t, c, ino)()
				// A run of changes earns the writer the lease that this keep has recalled.
				for _, i := range append(others, ino) {
					must(t, client.ReturnLease(ctx, writer, i))
					_, err := writer.GetAttr(ctx, i)
					must(t, err)
					_, err = writer.SetAttr(ctx, me, i, cfs.SetMode, cfs.Attr{Mode: 0o644})
					must(t, err)
				}
			}
			if !client.HoldsExclusive(writer, ino) {
				t.Fatal("the writer has no exclusive lease")
			}
			f, err := writer.Open(ctx, ino, os.O_WRONLY)
			must(t, err)
			write(t, f, []byte("data"), 0)
			must(t, f.Close(ctx))

			defer keep(t, c, ino)()
			must(t, writer.Unlink(ctx, me, dir.Ino, "f"))
			must(t, writer.SyncAll(ctx))

			f, err = c.Open(ctx, ino, os.O_RDONLY)
			must(t, err)
			same(t, "the kept file", readAll(t, f, 4096), []byte("data"))
			must(t, f.Close(ctx))
		})
	}
}
