package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/perf"
)

// needTrace skips a test where the kernel times nothing.
func needTrace(t *testing.T) {
	t.Helper()
	trace, err := perf.StartTrace([]int{os.Getpid()})
	if err != nil {
		t.Skip(err)
	}
	if err := trace.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestTrace(t *testing.T) {
	needTrace(t)
	self := fmt.Sprint(os.Getpid())
	text := mustRun(t, "trace", "--pid", self, "--interval", "100ms")
	for _, want := range []string{"PROCESS", "UNDERWAY", "\n" + self + " "} {
		if !strings.Contains(text, want) {
			t.Errorf("there is no %q in\n%s", want, text)
		}
	}
	dec := json.NewDecoder(strings.NewReader(mustRun(t, "trace", "--pid", self, "--interval", "100ms", "--count", "2", "--json")))
	for i := range 2 {
		var a perf.Activity
		if err := dec.Decode(&a); err != nil {
			t.Fatal(err)
		}
		if len(a.Processes) != 1 || a.Processes[0].PID != os.Getpid() || a.Seconds <= 0 {
			t.Errorf("round %d: %+v", i, a)
		}
	}
}

// A process that is not there is one line.
func TestTraceOfNobody(t *testing.T) {
	needTrace(t)
	const want = "cfs-perf trace: trace process 1073741824: no such process\n"
	if code, stdout, stderr := run(t, "trace", "--pid", "1073741824"); code != 1 || stdout != "" || stderr != want {
		t.Errorf("exit %d, %q, %q, want %q", code, stdout, stderr, want)
	}
}

// So is the end of the last one that is traced.
func TestTraceUntilTheEnd(t *testing.T) {
	needTrace(t)
	reader := exec.Command("cat")
	alive, err := reader.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := reader.Start(); err != nil {
		t.Fatal(err)
	}
	trace := exec.CommandContext(t.Context(), testkit.Build(t, "cfs-perf"), "trace", "--pid", fmt.Sprint(reader.Process.Pid), "--interval", "20ms", "--count", "100000", "--json")
	var stderr strings.Builder
	trace.Stderr = &stderr
	rounds, err := trace.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := trace.Start(); err != nil {
		t.Fatal(err)
	}
	dec := json.NewDecoder(rounds)
	var a perf.Activity
	if err := dec.Decode(&a); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(alive.Close(), reader.Wait()); err != nil {
		t.Fatal(err)
	}
	for err == nil {
		err = dec.Decode(&a)
	}
	if err != io.EOF {
		t.Error(err)
	}
	want := fmt.Sprintf("cfs-perf trace: process %d has exited\n", reader.Process.Pid)
	if err := trace.Wait(); err == nil || stderr.String() != want {
		t.Errorf("%v, %q, want %q", err, stderr.String(), want)
	}
}

func TestCut(t *testing.T) {
	const text = "1µ345\n12\n\n1234\n"
	for _, c := range []struct {
		rows, columns int
		want          string
	}{
		{9, 9, text},
		{2, 5, "1µ345\n12\n"},
		{4, 3, "1µ3\n12\n\n123\n"},
		{0, 3, ""},
	} {
		if got := cut(text, c.rows, c.columns); got != c.want {
			t.Errorf("%d rows of %d are %q, want %q", c.rows, c.columns, got, c.want)
		}
	}
}
