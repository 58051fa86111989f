package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	treeDirs = 6
	// treeFileBytes is too large to be inline, so that a copy can share its stripe.
	treeFileBytes = 40 << 10
)

// treeJob copies the files of a tree while their sources change, and then removes the tree while
// another mount adds a file to it. A step that fails ends the job, and leaves its tree behind.
type treeJob struct {
	*site
	tree entry
	rng  *rand.Rand
	top  cfs.Ino
	dirs []cfs.Ino
}

func startTreeJobs(ctx context.Context, r *run) func(*mount) {
	s := r.sites[0]
	dir := s.steady[0].mkdir(cfs.RootIno, "trees")
	r.repeat(ctx, 3*time.Second, func(ctx context.Context, rng *rand.Rand) { s.runTreeJob(ctx, dir, rng) })
	return func(*mount) {} // Each job has checked its own results.
}

func (s *site) runTreeJob(ctx context.Context, dir cfs.Ino, rng *rand.Rand) {
	j := &treeJob{site: s, tree: entry{dir, fmt.Sprint("tree-", rng.Uint32())}, rng: rng}
	order := rng.Perm(len(s.steady))
	a, b, c := s.steady[order[0]], s.steady[order[1]], s.steady[order[2]]
	if j.step(a, "build", j.build(ctx, a)) && j.copyFiles(ctx, pick(rng, a, b), c) {
		time.Sleep(pick(rng, 0, 2*time.Second, 2*time.Second)) // Fresh directories are not taken ahead.
		j.remove(ctx, b, c)
	}
}

func (j *treeJob) step(m *mount, what string, err error) bool {
	j.note(m, err, "%s /trees/%s", what, j.tree.name)
	return err == nil
}

func (j *treeJob) build(ctx context.Context, m *mount) (err error) {
	if j.top, err = m.Mkdir(ctx, root, j.tree.dir, j.tree.name, 0o755); err != nil {
		return err
	}
	for i := range treeDirs {
		dir, err := m.Mkdir(ctx, root, j.top, fmt.Sprint(i), 0o755)
		if err == nil {
			err = m.writeFile(ctx, dir, "source", 0, content(uint64(dir), 0, treeFileBytes))
		}
		if err != nil {
			return err
		}
		j.dirs = append(j.dirs, dir)
	}
	return nil
}

// copyFiles has one mount copy each source, and then overwrites or removes the source before the
// copy is synced.
func (j *treeJob) copyFiles(ctx context.Context, copier, other *mount) bool {
	for _, dir := range j.dirs {
		if !j.step(copier, "copy in", copier.copyAndClose(ctx, dir, "source", "copy")) {
			return false
		}
		m, err := pick(j.rng, copier, other), error(nil)
		if j.rng.IntN(2) == 0 {
			err = m.Unlink(ctx, root, dir, "source")
		} else {
			err = m.writeFile(ctx, dir, "source", 0, content(uint64(dir), 1, treeFileBytes))
		}
		if !j.step(m, "change a source in", errors.Join(err, m.SyncDir(ctx, dir))) {
			return false
		}
	}
	for _, dir := range j.dirs {
		if !j.step(copier, "sync a copy in", copier.withFile(ctx, dir, "copy", os.O_WRONLY, func(f openFile) error { return f.Sync(ctx) })) {
			return false
		}
		data, err := other.readFile(ctx, dir, "copy")
		if !j.step(other, "read a copy in", err) {
			return false
		}
		if !bytes.Equal(data, content(uint64(dir), 0, treeFileBytes)) {
			j.violated("%s: a copy in %s lacks the bytes that its source had at the time", other.name, j.tree.name)
		}
	}
	return true
}

func (m *mount) copyAndClose(ctx context.Context, dir cfs.Ino, from, to string) error {
	return m.withFile(ctx, dir, from, os.O_RDONLY, func(src openFile) error {
		attr, err := src.Attr(ctx)
		if err != nil {
			return err
		}
		return m.withFile(ctx, dir, to, os.O_WRONLY|os.O_CREATE, func(dst openFile) error {
			return errorOf(src.CopyRange(ctx, dst, 0, 0, attr.Size))
		})
	})
}

// remove checks that the late file is all that remains, if it was created at all.
func (j *treeJob) remove(ctx context.Context, remover, other *mount) {
	late, delay := j.rng.IntN(treeDirs), time.Duration(j.rng.Int64N(int64(pick(j.rng, 20*time.Millisecond, time.Second))))
	before := [2]contact{remover.contact(), other.contact()}
	var created error
	var creating sync.WaitGroup
	creating.Go(func() {
		time.Sleep(delay)
		created = other.writeFile(ctx, j.dirs[late], "late", 0, []byte("late"))
	})
	err := j.removeAll(ctx, remover)
	creating.Wait()
	tooLate := cfs.KindOf(created) == cfs.NotFound || cfs.KindOf(created) == cfs.Stale
	if !j.step(remover, "remove", err) || !tooLate && !j.step(other, "add to", created) {
		return
	}
	names, err := other.list(ctx, j.top)
	var want, files []string
	if err == nil && !tooLate {
		want = []string{fmt.Sprint(late)}
		files, err = remover.list(ctx, j.dirs[late])
	}
	// After an absence, a mount's queued changes may lose to those of the other.
	if !j.step(other, "list", err) || before != [2]contact{remover.contact(), other.contact()} {
		return
	}
	if !slices.Equal(names, want) || !tooLate && !slices.Equal(files, []string{"late"}) {
		j.violated("%s has the directories %q, and the files %q; the late create returned %v", j.tree.name, names, files, created)
	}
}

// removeAll removes what is below the tree's top in the order of rm -r, except for the late file.
func (j *treeJob) removeAll(ctx context.Context, m *mount) error {
	dirs, err := m.ReadDir(ctx, root, j.top)
	if err != nil {
		return err
	}
	for _, d := range dirs {
		names, err := m.list(ctx, d.Ino)
		start := time.Now()
		for _, name := range names {
			if err == nil && name != "late" {
				err = m.Unlink(ctx, root, d.Ino, name)
			}
		}
		if err == nil {
			err = m.Rmdir(ctx, root, j.top, d.Name)
		}
		if err != nil && cfs.KindOf(err) != cfs.NotEmpty {
			return err
		}
		if time.Since(start) == 0 {
			j.world.Log.Info(sweptDirectory)
		}
	}
	return m.SyncDir(ctx, j.top)
}

func TestTreesAreCopiedAndRemovedBesideOtherMounts(t *testing.T) {
	p := threeServers()
	p.WriteBehind = true
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		dir := s.steady[0].mkdir(cfs.RootIno, "trees")
		for range 12 {
			s.runTreeJob(within(callTimeout), dir, r.rng)
		}
		r.wantReached(sweptDirectory)
		s.checkConsistency()
	})
}
