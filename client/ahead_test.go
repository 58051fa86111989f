package client

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// readTurn lists the root as a reader of a tree does, and opens and reads each file in turn.
func readTurn(t *testing.T, c *Client) (text string) {
	t.Helper()
	for _, e := range entries(t, c, cfs.RootIno) {
		f, err := c.Open(t.Context(), e.Ino, unix.O_RDONLY)
		must(t, err)
		text += string(readAll(t, f, 100)) + " "
		must(t, f.Close(t.Context()))
	}
	return text
}

// Who opens one file after the other waits for the cluster once for many, and not at all for those that were open before.
func TestOpensInTurn(t *testing.T) { inBubble(t, testOpensInTurn) }

func testOpensInTurn(t *testing.T) {
	const files = 200
	b := newBed(t, 3)
	writer, reader := b.mount(t), b.mount(t)
	want := ""
	for i := range files {
		text := fmt.Sprintf("%03d", i)
		put(t, writer, "f"+text, []byte(text))
		want += text + " "
	}
	asked := b.queries()
	if got := readTurn(t, reader); got != want {
		t.Errorf("read %q", got)
	}
	first := asked(cfs.QueryExtents)
	if first > files/20 {
		t.Errorf("%d questions for %d files that are opened in turn", first, files)
	}
	for i := range files {
		f := open(t, reader, fmt.Sprintf("f%03d", (i*37)%files), unix.O_RDONLY)
		must(t, f.Close(t.Context()))
	}
	if n := asked(cfs.QueryExtents) - first; n != 0 {
		t.Errorf("%d questions for files that were open before", n)
	}
}

// Who reads one directory after the other waits once for each, and has small files fetched before their turn; who lists them and reads
// nothing soon has none opened.
func TestOpensOfATree(t *testing.T) { inBubble(t, testOpensOfATree) }

func testOpensOfATree(t *testing.T) {
	const dirs = 20
	sizes := []int{10, 20 << 10, 70 << 10, 1000} // inline, and in stripes
	b := newBed(t, 3)
	writer, reader := b.mount(t), b.mount(t)
	for d := range dirs {
		dir, err := writer.Create(t.Context(), me, cfs.RootIno, fmt.Sprintf("d%02d", d), cfs.ModeDir|0o755, 0, "", true)
		must(t, err)
		for i, size := range sizes {
			a, err := writer.Create(t.Context(), me, dir.Ino, fmt.Sprint(i), cfs.ModeRegular|0o644, 0, "", true)
			must(t, err)
			f := writer.OpenNew(a, unix.O_WRONLY)
			write(t, f, randomBytes(uint64(d*len(sizes)+i), size), 0)
			must(t, f.Close(t.Context()))
		}
	}
	root := entries(t, reader, cfs.RootIno)
	asked := b.queries()
	// Up to maxStride directories after the first are listed before the client knows that files are
	// read. How many depends on scheduling, but no later one may need a query.
	var early int64
	for d := range root {
		if d == 1+maxStride {
			early = asked(cfs.QueryExtents)
		}
		for i, e := range entries(t, reader, root[d].Ino) {
			f, err := reader.Open(t.Context(), e.Ino, unix.O_RDONLY)
			must(t, err)
			same(t, e.Name, readAll(t, f, 100<<10), randomBytes(uint64(d*len(sizes)+i), sizes[i]))
			must(t, f.Close(t.Context()))
		}
	}
	if late := asked(cfs.QueryExtents) - early; early > 3+2*maxStride || late != 0 {
		t.Errorf("%d queries for files in the first %d directories, and %d for the rest", early, 1+maxStride, late)
	}
	if n := reader.Stats().stripes.StripesCached.Load(); n < dirs {
		t.Errorf("%d stripes were fetched before their turn", n)
	}
	idle := b.mount(t)
	idle.openAhead.by[byCookie].many = cfs.MaxAhead
	for _, e := range entries(t, idle, cfs.RootIno) {
		entries(t, idle, e.Ino)
	}
	if n := idle.openAhead.withListing(); n != 0 {
		t.Errorf("%d files are opened with a listing though nobody reads them", n)
	}
}

// entries lists a directory.
func entries(t *testing.T, c *Client, dir cfs.Ino) (all []cfs.Dirent) {
	t.Helper()
	d, err := c.OpenDir(t.Context(), dir)
	must(t, err)
	for {
		e, ok, err := d.At(t.Context(), uint64(len(all)))
		must(t, err)
		if !ok {
			return all
		}
		all = append(all, e)
	}
}

// Opens that follow no order ask for nothing but what is opened.
func TestOpensAtRandom(t *testing.T) { inBubble(t, testOpensAtRandom) }

func testOpensAtRandom(t *testing.T) {
	var f followers
	var entries []cfs.Dirent
	for i := range cfs.Ino(1000) {
		entries = append(entries, cfs.Dirent{Ino: 1 + i, Mode: cfs.ModeRegular})
	}
	f.listed(entries)
	for i := range cfs.Ino(100) {
		if next := f.after(1 + i*509%1000); len(next) > 0 {
			t.Fatalf("after open %d of a file elsewhere %d are opened ahead", i, len(next))
		}
	}
	if next := f.after(5000); next != nil {
		t.Errorf("%d come after a file that was never listed", len(next))
	}
}

// What was opened ahead, or before, is never older than what others have done.
func TestReopenIsNew(t *testing.T) { inBubble(t, testReopenIsNew) }

func testReopenIsNew(t *testing.T) {
	b := newBed(t, 3)
	writer, reader := b.mount(t), b.mount(t)
	for i := range 40 {
		put(t, writer, fmt.Sprintf("f%02d", i), []byte("old"))
	}
	readTurn(t, reader)
	for i := range 40 {
		name := fmt.Sprintf("f%02d", i)
		if i%2 == 0 {
			f := open(t, writer, name, unix.O_WRONLY)
			write(t, f, []byte("new"), 0)
			must(t, f.Close(t.Context()))
			check(t, reader, name, []byte("new"))
			continue
		}
		a, err := reader.Lookup(t.Context(), cfs.RootIno, name)
		must(t, err)
		must(t, writer.Unlink(t.Context(), me, cfs.RootIno, name))
		_, err = reader.Open(t.Context(), a.Ino, unix.O_RDONLY)
		wantKind(t, err, cfs.Stale)
	}
}

// A file that was opened without asking stays as long as it is open, though another takes its name.
func TestReopenedStays(t *testing.T) { inBubble(t, testReopenedStays) }

func testReopenedStays(t *testing.T) {
	b := newBed(t, 3)
	writer, reader := b.mount(t), b.mount(t)
	i := put(t, writer, "f", []byte("text"))
	check(t, reader, "f", []byte("text"))
	asked := b.queries()
	f := open(t, reader, "f", unix.O_RDONLY)
	if asked(cfs.QueryExtents) != 0 {
		t.Fatal("the second open asks")
	}
	must(t, writer.Unlink(t.Context(), me, cfs.RootIno, "f"))
	same(t, "a file without a name", readAll(t, f, 100), []byte("text"))
	must(t, f.Close(t.Context()))
	for end := time.Now().Add(10 * time.Second); b.attr(i).Ino != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("it stays after its last close")
		}
	}
}

// A file that this client owns opens without a question; when it is given up the leader knows that it is open.
func TestOwnedOpens(t *testing.T) { inBubble(t, testOwnedOpens) }

func testOwnedOpens(t *testing.T) {
	b := newBed(t, 3)
	other := b.mount(t)
	c, _ := b.mountLeased(t)
	f := create(t, c, "f")
	write(t, f, []byte("text"), 0)
	must(t, f.Close(t.Context()))
	asked := b.queries()
	f = open(t, c, "f", unix.O_RDONLY)
	if asked(cfs.QueryExtents) != 0 {
		t.Error("an open of what is owned asks")
	}
	must(t, other.Unlink(t.Context(), me, cfs.RootIno, "f"))
	same(t, "a file without a name", readAll(t, f, 100), []byte("text"))
	must(t, f.Close(t.Context()))
}

// A recall ends that the leader believes an inode to be open here, though its attributes are leased again.
func TestRecallEndsOpened(t *testing.T) { inBubble(t, testRecallEndsOpened) }

func testRecallEndsOpened(t *testing.T) {
	c := newCache()
	ask := func() grant { return grant{era: 1, asked: c.seq.Load()} }
	late := ask()
	c.putOpened(5, cachedOpen{gen: 7, grant: ask()})
	if o, ok := c.openedAt(5, 1); !ok || o.gen != 7 {
		t.Fatalf("%+v, %v", o, ok)
	}
	if _, ok := c.openedAt(5, 2); ok {
		t.Error("it is known in another era")
	}
	c.recallAttr(5)
	c.putAttr(&cfs.Attr{Ino: 5, Gen: 7}, ask())
	if _, ok := c.openedAt(5, 1); ok {
		t.Error("it is known after its recall")
	}
	c.putOpened(5, cachedOpen{gen: 7, grant: late})
	if _, ok := c.openedAt(5, 1); ok {
		t.Error("an answer from before the recall is kept")
	}
	rows := []cfs.Extent{{Kind: cfs.ExtentInline, Inline: make([]byte, cfs.MaxInline)}}
	for i := range cfs.Ino(10_000) {
		c.putOpened(i+1, cachedOpen{rows: rows, grant: ask()})
	}
	for i := range c.shard {
		n := uint64(0)
		for _, o := range c.shard[i].opened.young {
			n += inlineOf(o.rows)
		}
		if n > maxOpenedBytes {
			t.Errorf("%d bytes of files in a shard", n)
		}
	}
}

// Who opens a file when its last name has gone, and has not had it open before, has come too late: nothing would keep it.
func TestOpenTooLate(t *testing.T) { inBubble(t, testOpenTooLate) }

func testOpenTooLate(t *testing.T) {
	b := newBed(t, 3)
	holder, late := b.mount(t), b.mount(t)
	i := put(t, holder, "f", []byte("text"))
	f := open(t, holder, "f", unix.O_RDONLY)
	must(t, holder.Unlink(t.Context(), me, cfs.RootIno, "f"))
	_, err := late.Open(t.Context(), i, unix.O_RDONLY)
	wantKind(t, err, cfs.Stale)
	same(t, "a file without a name", readAll(t, f, 100), []byte("text"))
	must(t, f.Close(t.Context()))
}

// An open file that another moves to a name just before it is removed or replaced here is held all the same.
func TestOpenMovesIntoTheWay(t *testing.T) {
	for _, kind := range []cfs.OpKind{cfs.OpRename, cfs.OpUnlink} {
		runInBubble(t, kind.String(), func(t *testing.T) { openMovesIntoTheWay(t, kind) })
	}
}

func openMovesIntoTheWay(t *testing.T, kind cfs.OpKind) {
	b := newBed(t, 3)
	c := b.mount(t)
	put(t, c, "open", []byte("text"))
	put(t, c, "other", []byte("other"))
	f := open(t, c, "open", unix.O_RDONLY)
	var once sync.Once
	hook(&b.before, func(cmd *cfs.Command) {
		if cmd.Session != b.sess && cmd.Ops[0].Kind == kind {
			once.Do(func() {
				b.apply(b.sess, cfs.Op{Kind: cfs.OpRename, Dir: cfs.RootIno, Name: "open", NewDir: cfs.RootIno, NewName: "target"})
			})
		}
	})
	if kind == cfs.OpRename {
		must(t, c.Rename(t.Context(), me, cfs.RootIno, "other", cfs.RootIno, "target", 0))
		check(t, c, "target", []byte("other"))
	} else {
		must(t, c.Unlink(t.Context(), me, cfs.RootIno, "target"))
	}
	same(t, "a file without a name", readAll(t, f, 100), []byte("text"))
	must(t, f.Close(t.Context()))
}
