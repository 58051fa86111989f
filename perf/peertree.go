package perf

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/rawdisk"
)

// sourceTree is a tree of files, local, in the forms in which it is brought into a directory.
type sourceTree struct {
	dir     string   // as files
	archive string   // for tar
	repo    string   // for git; empty where it is left out
	goroot  string   // Go's own, where the tree is its source and is built as such
	build   []string // what go build is given, in the clone; nil where it is left out
}

// maxSaid bounds what is told of a failed program's output.
const maxSaid = 300

// prepareTree makes what is copied from. NotFound names what there is not.
func (b *peerBench) prepareTree(ctx context.Context) (*sourceTree, error) {
	goroot, noGo := program(ctx, "", nil, "go", "env", "GOROOT")
	t := &sourceTree{dir: b.cfg.Tree, goroot: strings.TrimSpace(goroot)}
	if t.dir == "" {
		if noGo != nil {
			return nil, noGo
		}
		t.dir = filepath.Join(t.goroot, "src")
		if b.cfg.Quick {
			t.dir = filepath.Join(t.dir, "go")
		}
	}
	var err error
	if t.dir, err = filepath.EvalSymlinks(t.dir); err == nil {
		t.dir, err = filepath.Abs(t.dir)
	}
	if err != nil {
		return nil, cfs.E("find the source tree", cfs.KindOf(err), err)
	}
	b.cfg.Progress.say("packing %s", t.dir)
	if err := t.pack(ctx, b.scratch); err != nil {
		return nil, err
	}
	if err := t.commit(ctx, b.scratch); err != nil {
		if ctx.Err() != nil {
			return nil, err
		}
		b.rep.note("skipping clone and build: %v", err)
		return t, nil
	}
	if t.planBuild(); t.build == nil {
		b.rep.note("skipping build: %s has no go.mod", t.dir)
	} else if noGo != nil {
		b.rep.note("skipping build: %v", noGo)
		t.build = nil
	}
	return t, nil
}

// pack makes the archive of a directory, or the directory of an archive.
func (t *sourceTree) pack(ctx context.Context, scratch string) error {
	st, err := os.Stat(t.dir)
	if err != nil {
		return cfs.E("find the source tree", cfs.KindOf(err), err)
	}
	if !st.IsDir() {
		t.archive, t.dir = t.dir, filepath.Join(scratch, "tree")
		if err := os.Mkdir(t.dir, 0o755); err != nil {
			return cfs.E("unpack "+t.archive, cfs.KindOf(err), err)
		}
		_, err := program(ctx, t.dir, nil, "tar", "-xf", t.archive)
		return err
	}
	t.archive = filepath.Join(scratch, "tree.tar")
	_, err = program(ctx, t.dir, nil, "tar", "--exclude=./.git", "-cf", t.archive, ".")
	return err
}

// commit makes a repository of the tree, unless it is one.
func (t *sourceTree) commit(ctx context.Context, scratch string) error {
	if _, err := os.Stat(filepath.Join(t.dir, ".git")); err == nil {
		t.repo = t.dir
		return nil
	}
	repo := filepath.Join(scratch, "repo.git")
	git := func(args ...string) error {
		args = append([]string{"--git-dir", repo, "--work-tree", t.dir, "-c", "user.name=cfs-perf", "-c", "user.email=cfs-perf@localhost", "-c", "gc.auto=0"}, args...)
		_, err := program(ctx, t.dir, nil, "git", args...)
		return err
	}
	for _, args := range [][]string{{"init", "-q"}, {"add", "-A", "-f", "."}, {"commit", "-q", "-m", "all"}} {
		if err := git(args...); err != nil {
			return err
		}
	}
	t.repo = repo
	return nil
}

// planBuild says how the tree is built: Go's own source as what it is, a module with all its packages.
func (t *sourceTree) planBuild() {
	mod, err := os.ReadFile(filepath.Join(t.dir, "go.mod"))
	switch {
	case err != nil:
	case bytes.HasPrefix(mod, []byte("module std\n")):
		t.build = []string{"-o", "../../" + builtName + "/", "cmd/gofmt"}
	default:
		t.goroot, t.build = "", []string{"./..."}
	}
}

// Where a directory has what comes from the tree.
const (
	treeName  = "tree"
	rootName  = "root"
	cloneName = rootName + "/src" // as Go's own source lies
	builtName = "built"
	cacheName = "cache"
)

// treeWork is a work whose time is that of run alone.
type treeWork struct {
	op     string
	before func(d *peerDir) error
	run    func(ctx context.Context, d *peerDir) error
}

// works are what a person does with a tree, in an order in which each finds what it needs.
func (t *sourceTree) works() []peerWork {
	in := func(args ...string) func(ctx context.Context, d *peerDir) error {
		return func(ctx context.Context, d *peerDir) error {
			_, err := program(ctx, d.path, nil, args[0], args[1:]...)
			return err
		}
	}
	all := []treeWork{
		{"untar", func(d *peerDir) error { return os.Mkdir(d.join(treeName), 0o755) }, in("tar", "-C", treeName, "-xf", t.archive)},
		{"find", nil, in("find", treeName, "-type", "f", "-size", "+1000k")},
		{"grep", func(d *peerDir) error { return dropTree(d.join(treeName)) }, grepAll},
		{"diff", nil, in("diff", "-rq", "--exclude=.git", treeName, t.dir)},
	}
	if t.repo != "" {
		all = append(all, treeWork{"clone", nil, in("git", "clone", "-q", "file://"+t.repo, cloneName)})
	}
	if t.build != nil {
		all = append(all, treeWork{"build", t.layOut, t.goBuild})
	}
	all = append(all, treeWork{"rm", nil, in("rm", "-rf", treeName, rootName, builtName, cacheName)})
	var works []peerWork
	for _, w := range all {
		works = append(works, peerWork{Labels{"op": w.op}, Seconds, w.timed})
	}
	return works
}

func (w *treeWork) timed(ctx context.Context, d *peerDir) (Values, error) {
	if w.before != nil {
		if err := w.before(d); err != nil {
			return nil, cfs.E("prepare", cfs.KindOf(err), err)
		}
	}
	begun := time.Now()
	err := w.run(ctx, d)
	return Values{Seconds: time.Since(begun).Seconds()}, err
}

// grepAll looks into every file for what none has.
func grepAll(ctx context.Context, d *peerDir) error {
	_, err := program(ctx, d.path, nil, "grep", "-rlF", "nobody wrote "+filepath.Base(d.path), treeName)
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == 1 {
		return nil // it was not found
	}
	return err
}

// layOut makes the clone of Go's source a GOROOT.
func (t *sourceTree) layOut(d *peerDir) error {
	if t.goroot == "" {
		return nil
	}
	return os.Symlink(filepath.Join(t.goroot, "pkg"), filepath.Join(d.join(rootName), "pkg"))
}

// goBuild builds the clone with nothing cached.
func (t *sourceTree) goBuild(ctx context.Context, d *peerDir) error {
	env := []string{"GOTOOLCHAIN=local", "GOPROXY=off", "GOFLAGS=", "CGO_ENABLED=0", "GOCACHE=" + d.join(cacheName), "GOTMPDIR=" + d.path}
	if t.goroot != "" {
		env = append(env, "GOROOT="+d.join(rootName))
	}
	_, err := program(ctx, d.join(cloneName), env, "go", append([]string{"build"}, t.build...)...)
	return err
}

// dropTree has the kernel forget the pages of all files below dir. It would keep what is not
// written to the disk yet: that comes first.
func dropTree(dir string) error {
	d, err := os.Open(dir)
	if err == nil {
		err = errors.Join(unix.Syncfs(int(d.Fd())), d.Close())
	}
	if err != nil {
		return cfs.E("sync "+dir, cfs.KindOf(err), err)
	}
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		return dropCached(path)
	})
}

// program runs one in a directory, with more in its environment, and returns what it printed.
// NotFound when the machine lacks it; otherwise an error has the end of what it said.
func program(ctx context.Context, dir string, env []string, name string, args ...string) (string, error) {
	cmd := rawdisk.Command(ctx, name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	err := cmd.Run()
	switch {
	case ctx.Err() != nil:
		return "", cfs.E(name, cfs.Canceled, context.Cause(ctx))
	case errors.Is(err, exec.ErrNotFound):
		return "", cfs.Errorf(name, cfs.NotFound, "not installed")
	case err != nil:
		text := bytes.TrimSpace(append(said.Bytes(), out.Bytes()...))
		return "", cfs.Errorf(name, cfs.IO, "%w: %s", err, text[max(0, len(text)-maxSaid):])
	}
	return out.String(), nil
}
