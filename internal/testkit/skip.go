package testkit

import (
	"os"
	"os/exec"
	"testing"
)

// Long marks a test that "make acceptance" runs, and skips it under -short, as in "make test".
// Call it in the body of the Test function: the test runner finds the call in the source.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip(`long test: "make acceptance" runs it`)
	}
}

// Exhaustive follows Long in a test that builds slowly, or repeats a check of CI in another
// setting. It skips the test in "make acceptance ACCEPTANCE=short".
func Exhaustive(t testing.TB) {
	t.Helper()
	if os.Getenv("ACCEPTANCE") == "short" {
		t.Skip(`exhaustive test: the full "make acceptance" runs it`)
	}
}

// Bulk marks a test that processes much data without concurrency, and skips it under the race
// detector, which would only slow it down.
func Bulk(t testing.TB) {
	t.Helper()
	if raceEnabled {
		t.Skip("bulk test: it runs without the race detector")
	}
}

// NeedRoot skips the test unless it runs as root.
func NeedRoot(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}

// NeedFUSE skips the test unless it can mount a FUSE file system as root.
func NeedFUSE(t testing.TB) {
	t.Helper()
	NeedRoot(t)
	dev, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		t.Skipf("needs FUSE: %v", err)
	}
	dev.Close()
}

// NeedPrograms skips the test unless all the programs are in PATH.
func NeedPrograms(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("needs the program %s", name)
		}
	}
}
