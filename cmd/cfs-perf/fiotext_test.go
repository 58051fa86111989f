package main

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestFioTextFitsItsWidth(t *testing.T) {
	testkit.NeedIOURing(t)
	testkit.NeedPrograms(t, "fio")
	out := mustRun(t, "fio", "--dir", t.TempDir(), "--beside", t.TempDir(), "--size", "8MiB", "--runtime", "10ms", "--rounds", "1")
	for line := range strings.Lines(out) {
		if len(line)-1 > fioColumns {
			t.Errorf("a line has %d columns: %s", len(line)-1, line)
		}
	}
	for want, count := range map[string]int{
		"dsync": 4, "IOPS ratio": 1, "CPU ratio": 1, "CPU us/op": 1, "MB/s": 1, "p99.9 us": 1, fioCPUNote: 1,
	} {
		if got := strings.Count(out, want); got != count {
			t.Errorf("%q appears %d times, want %d:\n%s", want, got, count, out)
		}
	}
}
