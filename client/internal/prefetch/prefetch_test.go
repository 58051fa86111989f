package prefetch

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// tree plays programs in a namespace, and answers their prefetcher's queries at once.
type tree struct {
	Prefetcher
	pages    map[cfs.Ino]*metacache.Page
	last     cfs.Ino
	now      int64
	listed   map[cfs.Ino]int // by queries
	acquired map[cfs.Ino]int
	commands int
}

func newTree() *tree {
	t := &tree{pages: map[cfs.Ino]*metacache.Page{}, last: cfs.RootIno, now: int64(time.Hour), listed: map[cfs.Ino]int{}, acquired: map[cfs.Ino]int{}}
	t.pages[cfs.RootIno] = &metacache.Page{After: metacache.Pos{Order: metacache.ByName}, Parent: cfs.RootIno}
	return t
}

func (t *tree) add(dir cfs.Ino, mode uint32) cfs.Ino {
	t.last++
	t.pages[dir].Entries = append(t.pages[dir].Entries, cfs.Dirent{Name: fmt.Sprintf("n%08d", t.last), Ino: t.last, Mode: mode})
	return t.last
}

// grow adds a directory with a file and, for each of the widths in turn, as many subdirectories.
func (t *tree) grow(parent cfs.Ino, widths ...int) cfs.Ino {
	dir := t.add(parent, cfs.ModeDir)
	t.pages[dir] = &metacache.Page{After: metacache.Pos{Order: metacache.ByName}, Parent: parent}
	t.add(dir, cfs.ModeRegular)
	for i := 0; len(widths) > 0 && i < widths[0]; i++ {
		t.grow(dir, widths[1:]...)
	}
	return dir
}

func (t *tree) list(dir cfs.Ino) {
	queries, _ := t.Listed(dir, t.pages[dir], t.now)
	for len(queries) > 0 {
		q, r := queries[0], Result{Leased: true}
		if q.Kind == List {
			t.listed[q.Dir]++
			r.Page = t.pages[q.Dir]
		} else {
			t.commands++
		}
		for _, d := range q.Dirs {
			t.acquired[d.Ino]++
			r.Acquired = append(r.Acquired, d.Ino)
		}
		queries = append(queries[1:], t.Answered(q, r, t.now)...)
	}
}

// steps returns a walk of a directory, which removes the entries of the directories that match.
func (t *tree) steps(dir cfs.Ino, removes func(dir cfs.Ino) bool) []func() {
	steps := []func(){func() { t.list(dir) }}
	for _, e := range t.pages[dir].Entries {
		remove := func() { t.Unlinking(dir, e.Name, t.now) }
		if e.Mode == cfs.ModeDir {
			steps = append(steps, t.steps(e.Ino, removes)...)
			remove = func() { t.RemovedDir(dir, e.Ino, t.now) }
		}
		if removes(dir) {
			steps = append(steps, remove)
		}
	}
	return steps
}

// run interleaves the steps of programs.
func (t *tree) run(programs ...[]func()) {
	for i := 0; slices.ContainsFunc(programs, func(steps []func()) bool { return i < len(steps) }); i++ {
		for _, steps := range programs {
			if i < len(steps) {
				t.now += int64(time.Millisecond)
				steps[i]()
			}
		}
	}
}

func everywhere(cfs.Ino) bool { return true }
func nowhere(cfs.Ino) bool    { return false }

func TestWalksListEachDirectoryAheadOnce(t *testing.T) {
	tr := newTree()
	a, b := tr.grow(cfs.RootIno, 5, 4, 3), tr.grow(cfs.RootIno, 30, 2)
	tr.run(tr.steps(a, nowhere), tr.steps(b, nowhere))
	// Each walk lists its first two directories itself.
	if want := len(tr.pages) - 1 - 4; len(tr.listed) != want || tr.commands > 0 || tr.walks.listings != 0 {
		t.Errorf("%d directories were listed ahead, want %d; %d commands, %d listings left", len(tr.listed), want, tr.commands, tr.walks.listings)
	}
	for dir, n := range tr.listed {
		if n > 1 {
			t.Errorf("directory %d was listed ahead %d times", dir, n)
		}
	}
}

func TestListingsInNoOrderPrefetchNothing(t *testing.T) {
	tr := newTree()
	top := tr.grow(cfs.RootIno, 20)
	tr.list(top)
	for _, at := range []int{7, 3, 15, 11} {
		tr.list(tr.pages[top].Entries[at].Ino)
	}
	if len(tr.listed) > 1 { // One of them may follow another in cookie order.
		t.Errorf("listed ahead: %v", tr.listed)
	}
}

func TestSweepsStayWithinTheRemovedTrees(t *testing.T) {
	tr := newTree()
	a := tr.grow(cfs.RootIno, 10, 10, 4)
	firstKept := tr.last
	tr.grow(cfs.RootIno, 3)
	b := tr.grow(cfs.RootIno, 200, 1)
	tr.list(cfs.RootIno)
	tr.run(tr.steps(a, everywhere), tr.steps(b, everywhere))
	if dirs := len(tr.pages); len(tr.acquired) < dirs*9/10 || tr.commands > dirs/25 {
		t.Errorf("%d commands acquired %d of %d directories", tr.commands, len(tr.acquired), dirs)
	}
	for dir, n := range tr.acquired {
		if n > 1 || firstKept < dir && dir < b {
			t.Errorf("directory %d was acquired %d times", dir, n)
		}
	}
}

// A find -delete removes a few directories, and passes the others.
func TestSweepsStopIfTheirLeasesGoUnused(t *testing.T) {
	tr := newTree()
	top := tr.grow(cfs.RootIno, 500)
	steps := []func(){func() { tr.list(top) }}
	for i, e := range tr.pages[top].Entries[1:] {
		steps = append(steps, tr.steps(e.Ino, nowhere)...)
		if i%10 == 0 {
			steps = append(steps, func() { tr.RemovedDir(top, e.Ino, tr.now) })
		}
	}
	tr.run(steps)
	if len(tr.acquired) == 0 || len(tr.acquired) > minSweep {
		t.Errorf("%d directories were acquired, want only the first sweep's", len(tr.acquired))
	}
}

func TestOpensInNoOrderPrefetchNothing(t *testing.T) {
	tr := newTree()
	for range 1000 {
		tr.add(cfs.RootIno, cfs.ModeRegular)
	}
	tr.pages[cfs.RootIno].More = true // so that it has only one order
	tr.list(cfs.RootIno)
	for i := range cfs.Ino(100) {
		if next := tr.Opening(2 + i*509%1000); len(next) > 0 {
			t.Fatalf("open %d brings %d others", i, len(next))
		}
	}
	if next := tr.Opening(5000); next != nil {
		t.Errorf("%d files follow one that was never listed", len(next))
	}
}

// A wide tree must stay predictable although its files pass through the budget many times.
func TestHistoriesKeepWithinTheirBudget(t *testing.T) {
	tr := newTree()
	const dirs, files = 800, 500
	top := tr.grow(cfs.RootIno, dirs)
	for _, e := range tr.pages[top].Entries[1:] {
		for range files {
			tr.add(e.Ino, cfs.ModeRegular)
		}
	}
	tr.list(top)
	for _, e := range tr.pages[top].Entries[1:] {
		tr.list(e.Ino)
	}
	indexed, bytes := 0, 0
	for i := range tr.files.shards {
		indexed += len(tr.files.shards[i].places)
	}
	for _, h := range tr.dirs.byDir {
		bytes += h.bytes()
	}
	if bytes != tr.dirs.bytes || bytes > budgetBytes+historyBytes*WalkStride || indexed*fileBytes > budgetBytes || len(tr.listed) != dirs-1 {
		t.Errorf("%d bytes (%d charged), %d indexed files, %d directories listed ahead", bytes, tr.dirs.bytes, indexed, len(tr.listed))
	}
}

func TestCacheHitsTakeNoSharedLock(t *testing.T) {
	tr := newTree()
	file := tr.add(cfs.RootIno, cfs.ModeRegular)
	tr.list(cfs.RootIno)
	tr.mu.Lock() // A hit that needed it would deadlock.
	defer tr.mu.Unlock()
	attr := &cfs.Attr{Ino: file, Mode: cfs.ModeRegular}
	allocs := testing.AllocsPerRun(10, func() {
		tr.Hit(cfs.RootIno, "f", attr)
		tr.Opening(file)
		tr.Opened(Open{Ino: file})
	})
	if link, _ := tr.NameOf(file); allocs > 0 || link.Name != "f" {
		t.Errorf("%v allocations; the file's name is %q", allocs, link.Name)
	}
}

func TestNoNamesAreFetchedAheadWhileAnotherClientChangesThem(t *testing.T) {
	var p Prefetcher
	now, next := int64(time.Hour), 0
	follow := func(recall bool) (queries int) {
		for range 20 {
			next, now = next+1, now+int64(changingFor/10)
			if recall {
				p.Recalled(cfs.RootIno, now)
			}
			l := Lookup{Dir: cfs.RootIno, Name: fmt.Sprint("out.", next), Attr: &cfs.Attr{Ino: cfs.Ino(next + 1)}, MayCache: true, Now: now}
			for _, q := range p.Missed(l) {
				queries += min(len(q.Names), 1)
			}
		}
		return queries
	}
	if n := follow(true); n != 0 {
		t.Errorf("%d queries during the changes", n)
	}
	if follow(false) == 0 {
		t.Error("no query after the changes")
	}
}
