package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

// runCI runs a copy of .ci/run in an empty repository, where make only records its arguments and
// fails for the given target. It returns the calls of make.
func runCI(t *testing.T, failing string, args ...string) (calls []string, output string, err error) {
	t.Helper()
	testkit.NeedPrograms(t, "git")
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, ".ci"), os.DirFS("../../.ci")); err != nil {
		t.Fatal(err)
	}
	script := `git init -q . && touch calls; make() { echo "$*" >>calls; [[ $1 != "$FAILING" ]]; }; export -f make; bash .ci/run "$@"`
	cmd := exec.CommandContext(t.Context(), "bash", append([]string{"-c", script, "bash"}, args...)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "FAILING="+failing)
	out, runErr := cmd.CombinedOutput()
	log, err := os.ReadFile(filepath.Join(dir, "calls"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.FieldsFunc(string(log), func(r rune) bool { return r == '\n' }), string(out), runErr
}

func TestCIRejectsUnknownNames(t *testing.T) {
	for want, args := range map[string][]string{
		`unknown step "lnit"`:  {"test", "lnit"},
		`unknown step ""`:      {""},
		`unknown group "test"`: {"--list", "test"},
	} {
		calls, out, err := runCI(t, "", args...)
		if err == nil || len(calls) > 0 || !strings.Contains(out, want) {
			t.Errorf("%q: got the calls %q and the error %v, want only %s:\n%s", args, calls, err, want, out)
		}
	}
}

func TestCIRunsNamedSteps(t *testing.T) {
	testkit.Long(t) // Like the other long tests, the script needs root, FUSE and namespaces.
	testkit.NeedFUSE(t)
	calls, out, err := runCI(t, "lint", "demo", "lint", "test")
	if want := []string{"demo", "lint"}; err == nil || !slices.Equal(calls, want) {
		t.Errorf("got the calls %q and the error %v, want %q and a failure:\n%s", calls, err, want, out)
	}

	mustRun := func(args ...string) ([]string, string) {
		calls, out, err := runCI(t, "", args...)
		if err != nil {
			t.Fatalf("%q: %v\n%s", args, err, out)
		}
		return calls, out
	}
	// The workflow's jobs together must do what a run without arguments does.
	all, _ := mustRun()
	_, names := mustRun("--list")
	listed, _ := mustRun(strings.Fields(names)...)
	if len(all) == 0 || !slices.Equal(all, listed) {
		t.Errorf("the listed steps call make with %q, and no arguments with %q", listed, all)
	}
}
