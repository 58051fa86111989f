package suite

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"regexp"
	"runtime"
	"strings"

	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

//go:embed xfstests.sh
var xfstestsScript string

var (
	proveTotals  = regexp.MustCompile(`(?m)^Files=(\d+), Tests=([1-9]\d*),`)
	proveFailure = regexp.MustCompile(`(?m)^\S*/tests/(\S+) +\(Wstat: .* Failed: [1-9]\d*\)`)
)

func checkPjdfstest(ctx context.Context, w *worker, dir string) error {
	src := scratchDir(w.Suite)
	if err := requireTool("prove", "perl"); err != nil {
		return err
	}
	if _, err := os.Stat(src + "/pjdfstest"); err != nil {
		if err := errors.Join(requireTool("autoreconf", "automake"), requireTool("cc", "gcc"), requireTool("make", "make")); err != nil {
			return err
		}
		if err := w.command(ctx, src, "sh", "-c", "autoreconf -ifs && ./configure && make pjdfstest").Run(); err != nil {
			return fmt.Errorf("build pjdfstest: %w", err)
		}
	}
	prove(ctx, w, src, dir)
	return nil
}

// prove runs the tests of the pjdfstest in src, in the directory dir.
func prove(ctx context.Context, w *worker, src, dir string) {
	var out strings.Builder
	cmd := w.command(ctx, dir, "prove", "-r", "-j", fmt.Sprint(runtime.NumCPU()), src+"/tests")
	cmd.Stdout = io.MultiWriter(w.out, &out)
	cmd.Stderr = cmd.Stdout
	err := cmd.Run()
	for _, m := range proveFailure.FindAllStringSubmatch(out.String(), -1) {
		w.check(m[1], errors.New("the log has the details"))
	}
	if totals := proveTotals.FindStringSubmatch(out.String()); totals != nil {
		w.note("%s tests in %s files", totals[2], totals[1])
	} else if err == nil {
		err = errors.New("no test ran")
	}
	w.check("prove", err)
}

// checkXfstests mounts two directories in dir as the suite's test and scratch file systems.
func checkXfstests(ctx context.Context, w *worker, dir string) error {
	src := scratchDir(w.Suite)
	if err := errors.Join(requireTool("xfs_io", "xfsprogs"), requireTool("perl", "perl"), requireTool("bc", "bc")); err != nil {
		return err
	}
	if err := errors.Join(mkdir(dir+"/test", 0o755), mkdir(dir+"/scratch", 0o755), mkdir(src+"/cfs-dev", 0o755)); err != nil {
		return err
	}
	// The suite's filters cannot handle the commas of several servers.
	site := w.Topology.First(topology.FUSEClient).Site
	source := fmt.Sprintf("%s:%d:%s", w.Topology.Servers(site)[0].Name, topology.ServerPort, w.Dir)
	args := []string{"unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "bash", "-c", xfstestsScript, "xfstests.sh",
		src + "/cfs-dev", source, topology.IdentityDir(site)}
	tests := w.Options.XfstestsArgs
	if len(tests) == 0 {
		tests = []string{"-g", "quick"}
	}
	if err := w.command(ctx, src, append(args, tests...)...).Run(); err != nil {
		return fmt.Errorf("set up xfstests: %w", err)
	}
	judgeXfstests(ctx, w, src+"/cfs-dev/results/check.log")
	return nil
}

// judgeXfstests compares the results of a run with the known failures.
func judgeXfstests(ctx context.Context, w *worker, checkLog string) {
	const name = "only known failures, and at least 80 % pass"
	if _, err := os.Stat(checkLog); err != nil {
		w.check(name, errors.New("no test ran: the log has the details"))
		return
	}
	awk := exec.CommandContext(ctx, "awk", posixcheck.XfstestsJudge, "-", checkLog)
	awk.Stdin = strings.NewReader(posixcheck.XfstestsFailures)
	out, err := awk.CombinedOutput()
	verdict := strings.NewReplacer("xfstests: ", "", "\n", "; ").Replace(strings.TrimSpace(string(out)))
	if err != nil {
		err = fmt.Errorf("%s (%w)", verdict, err)
	}
	if w.check(name, err) {
		w.note("%s", verdict)
	}
}

func checkConnectathon(ctx context.Context, w *worker) error {
	runConnectathonGroups(ctx, w, scratchDir(w.Suite), path.Join(topology.NFSMount, path.Base(w.Dir)))
	return nil
}

// runConnectathonGroups runs the suite in src, which creates and removes dir.
func runConnectathonGroups(ctx context.Context, w *worker, src, dir string) {
	for _, group := range []string{"basic", "general", "special", "lock"} {
		w.check(group, w.command(ctx, src, "sh", "runtests", "-"+group[:1], "-f", dir).Run())
	}
}
