package testkit

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// ciEnv is set by .ci/run. The usual CI variable is not used, because other pipelines may run
// "make test" without root.
const ciEnv = "CLAUDEFS_TEST_CI"

// WithoutEnv lists the features that test/internal/restrict has removed, separated by commas.
// NeedRoot, NeedFUSE and NeedIOURing skip a test that needs one of them, even under .ci/run.
const WithoutEnv = "CLAUDEFS_TEST_WITHOUT"

// missingFeature is Missing for a feature that WithoutEnv can list.
func missingFeature(t testing.TB, feature, format string, args ...any) {
	t.Helper()
	if slices.Contains(strings.Split(os.Getenv(WithoutEnv), ","), feature) {
		t.Skipf(format, args...)
	} else {
		Missing(t, format, args...)
	}
}

// Missing skips a test that lacks root, FUSE or an installable program. Under .ci/run it fails the
// test instead. A test that lacks hardware or an optional kernel feature calls t.Skip.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv(ciEnv) != "" {
		t.Fatalf("cannot run in CI: "+format, args...)
	} else {
		t.Skipf(format, args...)
	}
}

// TimeLimit returns the real time at which a test with the given limit fails. That is twice the
// limit under .ci/run, which must pass on a slow machine, and the limit itself elsewhere.
func TimeLimit(limit time.Duration) time.Duration {
	if os.Getenv(ciEnv) != "" {
		return 2 * limit
	}
	return limit
}
