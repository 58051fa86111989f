package suite

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hanwen/go-fuse/v2/posixtest"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// posixChild is the helper command that calls runPosixTests.
const posixChild = "posix-tests"

// checkPosix runs the tests in a child process, because package testing exits when they end.
func checkPosix(ctx context.Context, w *worker, a, b string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(posixcheck.SkippedPosixtests)) {
		w.skip("posixtest "+name, posixcheck.SkippedPosixtests[name])
	}
	if err := w.command(ctx, "/", self, "helper", "suite", posixChild, a, b, fmt.Sprint(w.Options.Short)).Run(); err != nil {
		return fmt.Errorf("the POSIX tests ended with %w", err)
	}
	return nil
}

// runPosixTests runs go-fuse's posixtest and the checks of package posixcheck, and exits.
func runPosixTests(a, b string, short bool) {
	w := &worker{out: os.Stdout}
	var tests []testing.InternalTest
	add := func(name string, test func(t *testing.T, a, b string)) {
		dir := fmt.Sprint(len(tests))
		tests = append(tests, testing.InternalTest{Name: name, F: func(t *testing.T) {
			t.Cleanup(func() { w.check(name, outcome(t)) })
			posixcheck.Must(t, mkdir(filepath.Join(a, dir), 0o777))
			test(t, filepath.Join(a, dir), filepath.Join(b, dir))
		}})
	}
	for _, name := range slices.Sorted(maps.Keys(posixtest.All)) {
		if posixcheck.SkippedPosixtests[name] == "" {
			add("posixtest "+name, func(t *testing.T, a, _ string) { posixtest.All[name](t, a) })
		}
	}
	for _, name := range slices.Sorted(maps.Keys(posixcheck.Semantics)) {
		if short && name == "relatime" {
			w.skip(name, "short mode: it waits up to 30 s for a mount to commit an access time")
			continue
		}
		add(name, posixcheck.Semantics[name])
	}
	testing.Main(func(_, _ string) (bool, error) { return true, nil }, tests, nil, nil)
}

func outcome(t *testing.T) error {
	switch {
	case t.Failed():
		return errors.New("the log has the details")
	case t.Skipped():
		return errors.New("the file system lacks a feature that the test needs")
	}
	return nil
}
