package providertest

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	// waitLimit only keeps a broken implementation from hanging the test.
	waitLimit = time.Minute
)

// Commands tests Host.Run.
func Commands(t *testing.T, h provider.Host) {
	t.Run("Arguments", func(t *testing.T) { testArguments(t, h) })
	t.Run("Streams", func(t *testing.T) { testStreams(t, h) })
	t.Run("ExitStatus", func(t *testing.T) { testExitStatus(t, h) })
	t.Run("UnreadInput", func(t *testing.T) { testUnreadInput(t, h) })
	t.Run("FailedInput", func(t *testing.T) { testFailedInput(t, h) })
	t.Run("Cancel", func(t *testing.T) { testCancel(t, h) })
	t.Run("WriteFile", func(t *testing.T) { testWriteFile(t, h) })
}

// Gone tests the Host of an instance that no longer exists.
func Gone(t *testing.T, h provider.Host) {
	ctx := t.Context()
	_, servicesErr := h.Services(ctx)
	for method, err := range map[string]error{
		"Run":      h.Run(ctx, provider.Command{Args: []string{"true"}}),
		"Install":  h.Install(ctx, provider.Service{Name: "test-gone", Args: []string{"true"}}),
		"Start":    h.Start(ctx, "test-gone"),
		"Stop":     h.Stop(ctx, "test-gone"),
		"Signal":   h.Signal(ctx, "test-gone", 1),
		"Services": servicesErr,
		"Logs":     h.Logs(ctx, "test-gone", 1, false, io.Discard),
	} {
		if !errors.Is(err, cfs.Unavailable) {
			t.Errorf("%s returned %v, want an error of the kind Unavailable", method, err)
		}
	}
}

// Shell runs a script with arguments, and returns its output without the final newline.
func Shell(t *testing.T, h provider.Host, script string, args ...string) string {
	t.Helper()
	out, err := provider.Output(t.Context(), h, append([]string{"sh", "-ec", script, "sh"}, args...)...)
	if err != nil {
		t.Fatalf("%s: %v", script, err)
	}
	return strings.TrimSuffix(string(out), "\n")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func tempDir(t *testing.T, h provider.Host) string {
	dir := Shell(t, h, "mktemp -d")
	t.Cleanup(func() {
		_, err := provider.Output(context.Background(), h, "rm", "-r", dir)
		must(t, err)
	})
	return dir
}

// awaitExit waits until a process has exited. It may still be a zombie.
func awaitExit(t *testing.T, h provider.Host, pid string) {
	t.Helper()
	testkit.Eventually(t, "the exit of process "+pid, func() bool {
		return Shell(t, h, `cat "/proc/$1/cmdline" 2>/dev/null || true`, pid) == ""
	})
}

func testArguments(t *testing.T, h provider.Host) {
	args := []string{"", "two words", "$HOME", "`id`", `it's "quoted"`, "a\nb", `\`, "*", "%n", "é\xff"}
	out, err := provider.Output(t.Context(), h, append([]string{"printf", "%s|"}, args...)...)
	if want := strings.Join(args, "|") + "|"; err != nil || string(out) != want {
		t.Errorf("got %q, %v; want %q", out, err, want)
	}
}

func testStreams(t *testing.T, h provider.Host) {
	input := bytes.Repeat([]byte("\x00\xff\r\nbinary"), 100_000) // larger than a pipe
	var stdout, stderr bytes.Buffer
	must(t, h.Run(t.Context(), provider.Command{
		Args:  []string{"sh", "-c", "cat; echo done >&2"},
		Stdin: bytes.NewReader(input), Stdout: &stdout, Stderr: &stderr,
	}))
	if !bytes.Equal(stdout.Bytes(), input) || stderr.String() != "done\n" {
		t.Errorf("got %d bytes and %q, want the %d bytes of the input and done", stdout.Len(), &stderr, len(input))
	}
	must(t, h.Run(t.Context(), provider.Command{Args: []string{"sh", "-c", "cat; head -c 1000000 /dev/zero"}}))
}

func testExitStatus(t *testing.T, h provider.Host) {
	for status, args := range map[int][]string{3: {"sh", "-c", "exit 3"}, 127: {"no-such-program"}} {
		_, err := provider.Output(t.Context(), h, args...)
		if exit, ok := errors.AsType[*provider.ExitError](err); !ok || exit.Status != status {
			t.Errorf("%q returned %v, want exit status %d", args, err, status)
		}
	}
}

func testUnreadInput(t *testing.T, h provider.Host) {
	endless, w := io.Pipe()
	defer w.Close()
	for _, stdin := range []io.Reader{endless, bytes.NewReader(make([]byte, 8<<20))} {
		must(t, h.Run(t.Context(), provider.Command{Args: []string{"true"}, Stdin: stdin}))
	}
}

func testFailedInput(t *testing.T, h provider.Host) {
	failure := errors.New("input failed")
	err := h.Run(t.Context(), provider.Command{Args: []string{"cat"}, Stdin: iotest.ErrReader(failure)})
	if !errors.Is(err, failure) {
		t.Errorf("Run returned %v, want the input's error", err)
	}
}

func testCancel(t *testing.T, h provider.Host) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		done <- h.Run(ctx, provider.Command{Args: []string{"sh", "-c", "sleep 600 & echo $$ $!; wait"}, Stdout: w})
		w.Close()
	}()
	pids, err := bufio.NewReader(r).ReadString('\n')
	must(t, err)
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("Run returned %v, want context.Canceled", err)
	}
	for _, pid := range strings.Fields(pids) {
		awaitExit(t, h, pid)
	}
}

func testWriteFile(t *testing.T, h provider.Host) {
	path := tempDir(t, h) + "/new dir/file"
	must(t, provider.WriteFile(t.Context(), h, path, []byte("secret\n")))
	if got := Shell(t, h, `cat "$1"; stat -c %a "$1"`, path); got != "secret\n600" {
		t.Errorf("got %q, want the content and mode 600", got)
	}
}
