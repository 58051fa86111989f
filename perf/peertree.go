package perf

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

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
	hasMake bool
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
	if _, err := program(ctx, "", nil, "make", "--version"); err == nil {
		t.hasMake = true
	} else {
		b.rep.note("skipping make: %v", err)
	}
	t.planBuild()
	if t.build == nil {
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

// sequence is what a person does with a tree, in an order in which each finds what it needs.
func (t *sourceTree) sequence() peerSequence {
	var steps []peerStep
	add := func(op string, run peerAction, s peerStep) {
		s.labels, s.metric, s.run = Labels{"op": op}, Seconds, run.timed
		steps = append(steps, s)
	}
	evict := func(_ context.Context, d *peerDir) error { return dropTree(d.join(treeName)) }
	add("untar", t.untar, peerStep{writes: true, prepare: preload(t.archive)})
	add("find", inDir("find", treeName, "-type", "f", "-size", "+1000k"), peerStep{repeat: spaced})
	add("grep", grepAll(treeName), peerStep{cold: true, prepare: evict})
	add("diff", t.diff, peerStep{prepare: preload(t.dir)})
	if t.repo != "" {
		add("clone", t.clone, peerStep{writes: true, prepare: preload(t.repo)})
	}
	if t.build != nil {
		add("build", t.goBuild, peerStep{writes: true, prepare: t.layOut})
	}
	add("rm", inDir("rm", "-rf", treeName, rootName, builtName, cacheName), peerStep{writes: true})
	return peerSequence{name: treeJobs, steps: steps}
}

// inDir runs a program in the directory of a pass.
func inDir(name string, args ...string) peerAction {
	return func(ctx context.Context, d *peerDir) error {
		_, err := program(ctx, d.path, nil, name, args...)
		return err
	}
}

func (t *sourceTree) untar(ctx context.Context, d *peerDir) error {
	if err := os.Mkdir(d.join(treeName), 0o755); err != nil {
		return err
	}
	return inDir("tar", "-C", treeName, "-xf", t.archive)(ctx, d)
}

func (t *sourceTree) diff(ctx context.Context, d *peerDir) error {
	return inDir("diff", "-rq", "--exclude=.git", treeName, t.dir)(ctx, d)
}

func (t *sourceTree) clone(ctx context.Context, d *peerDir) error {
	return inDir("git", "clone", "-q", "file://"+t.repo, cloneName)(ctx, d)
}

// preload reads a local input into the page cache, which an earlier cold read may have dropped.
func preload(input string) peerAction {
	return func(ctx context.Context, _ *peerDir) error {
		return filepath.WalkDir(input, func(path string, e fs.DirEntry, err error) error {
			if err != nil || !e.Type().IsRegular() {
				return err
			}
			f, err := os.Open(path)
			if err != nil {
				return err
			}
			_, err = io.Copy(io.Discard, f)
			return errors.Join(err, f.Close(), ctx.Err())
		})
	}
}

// grepAll looks into every file below dir for what none has.
func grepAll(dir string) peerAction {
	return func(ctx context.Context, d *peerDir) error {
		err := inDir("grep", "-rlF", "--exclude-dir=.git", "nobody wrote "+filepath.Base(d.path), dir)(ctx, d)
		var exit *exec.ExitError
		if errors.As(err, &exit) && exit.ExitCode() == 1 {
			return nil // it was not found
		}
		return err
	}
}

// layOut makes the clone of Go's source a GOROOT.
func (t *sourceTree) layOut(_ context.Context, d *peerDir) error {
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
