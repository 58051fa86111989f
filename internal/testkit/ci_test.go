package testkit

import (
	"testing"
	"time"
)

// outcomeRecorder records whether a test would have failed or been skipped.
type outcomeRecorder struct {
	testing.TB
	outcome string
}

func (r *outcomeRecorder) Fatalf(string, ...any) { r.outcome = "failed" }
func (r *outcomeRecorder) Skipf(string, ...any)  { r.outcome = "skipped" }

func TestCIMode(t *testing.T) {
	for _, want := range []struct {
		env, outcome string
		limit        time.Duration
	}{{"", "skipped", time.Second}, {"1", "failed", 2 * time.Second}} {
		t.Setenv(ciEnv, want.env)
		r := &outcomeRecorder{TB: t}
		NeedPrograms(r, "/no/such/program")
		if limit := TimeLimit(time.Second); r.outcome != want.outcome || limit != want.limit {
			t.Errorf("got %q and a limit of %v, want %+v", r.outcome, limit, want)
		}
	}
}

func TestCISkipsOnlyForRemovedFeatures(t *testing.T) {
	t.Setenv(ciEnv, "1")
	t.Setenv(WithoutEnv, "fuse,root")
	for feature, want := range map[string]string{"root": "skipped", "io_uring": "failed"} {
		r := &outcomeRecorder{TB: t}
		missingFeature(r, feature, "missing")
		if r.outcome != want {
			t.Errorf("a test that needs %s %s, want %s", feature, r.outcome, want)
		}
	}
}
