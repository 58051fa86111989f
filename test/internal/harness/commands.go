package harness

import (
	"bytes"
	"context"
	"os/exec"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

// Output runs a command that must succeed, and returns its combined output.
func Output(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// Shell is Output for a shell script that runs in dir.
func Shell(t *testing.T, dir, script string) string {
	t.Helper()
	return Output(t, "sh", "-ec", `cd "$0"; `+script, dir)
}

// RunCFS runs cfs, which may fail.
func RunCFS(t *testing.T, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, Binary(t), args...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err = cmd.Run()
	return out.String(), errs.String(), err
}

// WantText fails the test unless got contains all parts.
func WantText(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Fatalf("the output lacks %q:\n%s", part, got)
		}
	}
}
