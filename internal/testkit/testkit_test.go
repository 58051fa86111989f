package testkit

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"
)

// recorder records a fatal error in place of failing the test.
type recorder struct {
	testing.TB
	fatal string
}

func (r *recorder) Fatalf(format string, args ...any) { r.fatal = fmt.Sprintf(format, args...) }

func TestEventuallyReturnsPromptly(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		due := time.Now().Add(Timeout / 2)
		Eventually(t, "the time is due", func() bool { return time.Now().After(due) })
		if late := time.Since(due); late <= 0 || late > maxPollInterval {
			t.Errorf("returned %v after the condition held", late)
		}
	})
}

func TestEventuallyTimesOut(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		r := &recorder{TB: t}
		Eventually(r, "a leader", func() bool { return false }, func() string { return "term 3" })
		if want := "timed out after 1m0s waiting for: a leader: term 3"; r.fatal != want {
			t.Errorf("got %q, want %q", r.fatal, want)
		}
	})
}

func TestBuildKeepsVariantsApart(t *testing.T) {
	t.Chdir(t.TempDir())
	// A new name for each run, because Build caches by name.
	name := fmt.Sprint("hello-", time.Now().UnixNano())
	if err := os.MkdirAll("cmd/"+name, 0o755); err != nil {
		t.Fatal(err)
	}
	for path, text := range map[string]string{
		"go.mod":                   "module example\n",
		"cmd/" + name + "/main.go": "package main\nvar word = `plain`\nfunc main() { print(word) }\n",
	} {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for want, path := range map[string]string{
		"plain": Build(t, name),
		"other": Build(t, name, "-ldflags=-X main.word=other"),
	} {
		if out, err := exec.Command(path).CombinedOutput(); err != nil || string(out) != want {
			t.Errorf("%s printed %q (%v), want %q", path, out, err, want)
		}
	}
}
