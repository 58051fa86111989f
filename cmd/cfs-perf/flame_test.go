package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestFlame(t *testing.T) {
	needTrace(t)
	stop := make(chan struct{})
	defer close(stop)
	go func() {
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			default:
			}
		}
	}()
	dir := t.TempDir()
	for name, begins := range map[string]string{"x.svg": "<svg ", "x.html": "<!DOCTYPE html>"} {
		path := filepath.Join(dir, name)
		if out := mustRun(t, "flame", "--pid", fmt.Sprint(os.Getpid()), "--duration", "200ms", "-o", path); out != "" {
			t.Errorf("it says %q", out)
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(string(text), begins) || !strings.Contains(string(text), "cfs-perf.TestFlame.func") {
			t.Errorf("%s does not show the function that has run", name)
		}
	}
}

func TestFlameFailures(t *testing.T) {
	needTrace(t)
	asleep := exec.Command("sleep", "1000")
	if err := asleep.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := asleep.Process.Kill(); err != nil {
			t.Error(err)
		}
		_ = asleep.Wait() // it says that it was killed
	}()
	dir := t.TempDir()
	nowhere := filepath.Join(dir, "none", "x.svg")
	for _, c := range []struct{ args, want string }{
		{"--pid 1073741824 -o " + filepath.Join(dir, "x.svg"), "trace process 1073741824: no such process"},
		{fmt.Sprintf("--pid %d --offcpu --duration 10ms -o %s/x.svg", asleep.Process.Pid, dir), "none of the selected processes waited"},
		{"-o " + nowhere, "write " + nowhere + ": "},
	} {
		code, stdout, stderr := run(t, append([]string{"flame"}, strings.Fields(c.args)...)...)
		if code != 1 || stdout != "" || !strings.Contains(stderr, c.want) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s: exit %d, stdout %q, stderr %q", c.args, code, stdout, stderr)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("what has failed has left %v, %v", left, err)
	}
}
