package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// batch is one run of "go test".
type batch struct {
	packages []*pkg
	selects  selector
	jobs     int
	race     bool
	long     bool     // run without -short
	args     []string // for the test binaries
}

// command returns the batch's "go test", with the flags of TEST in the Makefile.
func (b batch) command(goCommand string) *exec.Cmd {
	args := []string{"test", "-json", "-vet=off", "-count=1", "-ldflags=-s -w", fmt.Sprint("-p=", b.jobs), b.filter()}
	env := append(os.Environ(), "CFS_NO_CONFIG=1", "CGO_ENABLED=0")
	if canIsolateMounts() {
		args = append(args, "-exec=unshare --mount")
	}
	if b.race {
		// By default, each test binary sleeps for a second before it exits, and large allocations
		// remap their shadow memory, which is slower than clearing it.
		env = append(env, "CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0 clear_shadow_mmap_threshold=67108864 "+os.Getenv("GORACE"))
		args = append(args, "-race")
	}
	if !slices.ContainsFunc(b.packages, (*pkg).usesHarness) && !b.long {
		env = append(env, "GOGC=300") // It saves CPU time in the linker and in the tests.
	}
	switch {
	case b.long:
		args = append(args, "-timeout=60m")
	case b.race: // The simulator's tests use one core, and take 45 minutes on a fast one.
		args = append(args, "-timeout=2h", "-short")
	default:
		args = append(args, "-timeout=30m", "-short")
	}
	for _, p := range b.packages {
		args = append(args, p.ImportPath)
	}
	cmd := exec.Command(goCommand, slices.Concat(args, []string{"-args"}, b.args)...)
	cmd.Env = env
	return cmd
}

// canIsolateMounts reports whether each package can get its own mount namespace. Otherwise a
// namespace that one test creates copies the mounts of other packages, and outlasts their unmounts.
func canIsolateMounts() bool { return exec.Command("unshare", "--mount", "true").Run() == nil }

// filter returns the flag that selects the batch's tests: -run or -skip, whichever has fewer names.
// It applies to all packages, so a test also runs if another package selects one of the same name.
func (b batch) filter() string {
	var run, skip []string
	for _, p := range b.packages {
		run = append(run, p.selected(b.selects)...)
	}
	for _, p := range b.packages {
		skip = append(skip, p.selected(func(_ *pkg, t test) bool { return !slices.Contains(run, t.name) })...)
	}
	if len(skip) < len(run) {
		return "-skip=^(" + strings.Join(skip, "|") + ")$"
	}
	return "-run=^(" + strings.Join(run, "|") + ")$"
}
