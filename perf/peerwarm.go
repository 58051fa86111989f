package perf

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// warmSequences use a tree that the same mount has written, as a developer does. They have trees of
// their own, because their reads would fill the caches of a daemon before the cold ones.
func (t *sourceTree) warmSequences() []peerSequence {
	step := func(op, state string, repeat repetition, run peerAction) peerStep {
		return peerStep{labels: Labels{"op": op, "state": state}, metric: Seconds, repeat: repeat, run: run.timed}
	}
	grepAfter := func(state string, write peerAction, dir string) peerStep {
		s := step("grep", state, eachPass, grepAll(dir))
		s.prepare = write
		s.immediate = true
		return s
	}
	all := []peerSequence{{name: warmJobs, steps: []peerStep{
		grepAfter("untarred", t.untar, treeName),
		step("diff", "warm", warm, t.diff),
	}}}
	if t.repo == "" {
		return all
	}
	steps := []peerStep{
		grepAfter("cloned", t.clone, cloneName),
		step("status", "warm", warm, inDir("git", "-C", cloneName, "status", "--porcelain")),
	}
	if t.hasMake {
		// Built-in rules could find a source from which to rebuild a file of the tree.
		noop := step("make", "warm", warm, inDir("make", "--no-builtin-rules", "--silent"))
		noop.prepare = writeMakefile
		steps = append(steps, noop)
	}
	return append(all, peerSequence{name: warmJobs, steps: steps})
}

// writeMakefile writes a makefile whose target depends on the files of the clone, and is up to
// date. Its recipe fails, so a make that finds work has no result.
func writeMakefile(_ context.Context, d *peerDir) error {
	const target = "stamp"
	var text strings.Builder
	text.WriteString(target + ":")
	err := filepath.WalkDir(d.join(cloneName), func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if e.IsDir() && e.Name() == ".git" {
			return fs.SkipDir
		}
		// Other characters can have a meaning in a rule.
		name := strings.TrimPrefix(path, d.path+"/")
		if isPlain := !strings.ContainsFunc(strings.ReplaceAll(name, "/", ""), notOfName); isPlain && e.Type().IsRegular() {
			text.WriteString(" \\\n " + name)
		}
		return nil
	})
	text.WriteString("\n\tfalse\n")
	return errors.Join(err, os.WriteFile(d.join("Makefile"), []byte(text.String()), 0o644), os.WriteFile(d.join(target), nil, 0o644))
}
