package testkit

import (
	"testing"
	"time"
)

// Timeout bounds a wait in a test. It is long enough for a heavily loaded machine.
const Timeout = 60 * time.Second

// The polling interval is an eighth of the time waited so far, within these bounds.
const (
	minPollInterval = time.Millisecond
	maxPollInterval = 100 * time.Millisecond
)

// Eventually polls cond until it returns true, and fails the test after Timeout. The failure
// message has what, which states the condition, and the results of details. Inside a synctest
// bubble it uses the bubble's clock. Call it from the test's goroutine.
func Eventually(t testing.TB, what string, cond func() bool, details ...func() string) {
	t.Helper()
	EventuallyWithin(t, Timeout, what, cond, details...)
}

// EventuallyWithin is Eventually with another timeout.
func EventuallyWithin(t testing.TB, timeout time.Duration, what string, cond func() bool, details ...func() string) {
	t.Helper()
	for start := time.Now(); ; {
		// Read the clock first, so that cond is tried once more if the process was stalled.
		waited := time.Since(start)
		if cond() {
			return
		}
		if waited >= timeout {
			break
		}
		time.Sleep(min(max(time.Since(start)/8, minPollInterval), maxPollInterval))
	}
	for _, detail := range details {
		what += ": " + detail()
	}
	t.Fatalf("timed out after %v waiting for: %s", timeout, what)
}
