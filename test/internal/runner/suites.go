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
	jobs     int
	race     bool
	long     bool     // run only the long tests, instead of all the others
	args     []string // for the test binaries
}

// plan returns the batches of a suite.
func plan(suite string, packages []*pkg, opt options) ([]batch, error) {
	switch suite {
	case "units", "clusters":
		clusters, units := partition(packages, (*pkg).usesHarness)
		if suite == "units" {
			return []batch{{packages: units, jobs: opt.jobs}}, nil
		}
		return []batch{{packages: clusters, jobs: opt.jobs, args: strings.Fields(opt.harnessArgs)}}, nil
	case "long":
		long, _ := partition(packages, func(p *pkg) bool { return len(p.longTests) > 0 })
		slices.SortStableFunc(long, func(a, b *pkg) int { return len(b.longTests) - len(a.longTests) })
		clusters, others := partition(long, (*pkg).usesHarness)
		return []batch{
			{packages: clusters, jobs: opt.jobs, long: true, args: strings.Fields(opt.harnessArgs)},
			// These start clusters too, but are outside the harness's CPU budget.
			{packages: others, jobs: max(1, opt.jobs/2), long: true},
		}, nil
	case "race", "race-slow":
		chosen, _ := partition(packages, func(p *pkg) bool {
			return p.needsRaceDetector() && p.slowUnderRace() == (suite == "race-slow")
		})
		return []batch{{packages: chosen, jobs: opt.jobs, race: true}}, nil
	}
	return nil, fmt.Errorf("unknown suite %q: want units, clusters, long, race or race-slow", suite)
}

func partition(packages []*pkg, match func(*pkg) bool) (matching, others []*pkg) {
	for _, p := range packages {
		if match(p) {
			matching = append(matching, p)
		} else {
			others = append(others, p)
		}
	}
	return matching, others
}

// command returns the batch's "go test", with the flags of TEST in the Makefile.
func (b batch) command(goCommand string) *exec.Cmd {
	args := []string{"test", "-json", "-vet=off", "-count=1", "-ldflags=-s -w", fmt.Sprint("-p=", b.jobs)}
	env := append(os.Environ(), "CFS_NO_CONFIG=1", "CGO_ENABLED=0")
	if b.race {
		// By default, each test binary sleeps for a second before it exits, and large allocations
		// remap their shadow memory, which is slower than clearing it.
		env = append(env, "CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0 clear_shadow_mmap_threshold=67108864 "+os.Getenv("GORACE"))
		args = append(args, "-race")
	}
	if !slices.ContainsFunc(b.packages, (*pkg).usesHarness) && !b.long {
		env = append(env, "GOGC=300") // It saves CPU time in the linker and in the tests.
	}
	var paths, longTests []string
	for _, p := range b.packages {
		paths, longTests = append(paths, p.ImportPath), append(longTests, p.longTests...)
	}
	if b.long {
		args = append(args, "-timeout=60m", "-run=^("+strings.Join(longTests, "|")+")$")
	} else {
		args = append(args, "-timeout=15m", "-short")
	}
	cmd := exec.Command(goCommand, slices.Concat(args, paths, []string{"-args"}, b.args)...)
	cmd.Env = env
	return cmd
}
