package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

// The summary shows this many of the slowest tests, of the tests that share a skip reason, and of
// the last lines that a failed test has logged.
const (
	slowestShown = 5
	skippedShown = 3
	loggedShown  = 10
)

// logLine matches the first line of a message of t.Log or t.Skip.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.*)`)

// testLogLine is like logLine, for a message of the test itself and not of a fixture.
var testLogLine = regexp.MustCompile(`^\s+\S+_test\.go:\d+: `)

// event is a line of "go test -json".
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // in seconds
	Key, Value                    string  // of t.Attr
}

// testID names a top-level test, or the package itself if test is empty.
type testID struct{ pkg, test string }

func (id testID) String() string { return strings.TrimSpace(id.pkg + " " + id.test) }

// report collects results. It counts top-level tests, examples and fuzz targets, not subtests.
type report struct {
	out      io.Writer
	running  map[testID][]string // output so far, with that of subtests
	seconds  map[testID]float64
	skips    map[string][]string // tests and subtests, by reason
	failures []string
	passed   int
	skipped  int
}

func newReport(out io.Writer) *report {
	return &report{out: out, running: map[testID][]string{}, seconds: map[testID]float64{}, skips: map[string][]string{}}
}

// read consumes the output of "go test -json".
func (r *report) read(events io.Reader) error {
	for stream := json.NewDecoder(events); stream.More(); {
		var e event
		if err := stream.Decode(&e); err != nil {
			return fmt.Errorf("read the output of go test: %w", err)
		}
		r.add(e)
	}
	return nil
}

func (r *report) add(e event) {
	top, _, subtest := strings.Cut(e.Test, "/")
	id := testID{strings.TrimPrefix(e.Package, modulePrefix), top}
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "attr":
		if queued, err := time.ParseDuration(e.Value); err == nil && e.Key == "queued" && !subtest {
			r.seconds[id] -= queued.Seconds() // the wait for the harness's CPU budget
		}
	case "output":
		progress := strings.HasPrefix(e.Output, "=== ") || strings.HasPrefix(e.Output, "--- PASS")
		if !subtest || !progress {
			r.running[id] = append(r.running[id], e.Output)
		}
	case "pass", "fail", "skip":
		if e.Action == "skip" {
			reason := lastMessage(r.running[id])
			r.skips[reason] = append(r.skips[reason], testID{id.pkg, e.Test}.String())
		}
		switch {
		case subtest:
			return
		case top == "":
			r.endPackage(id, e)
		case e.Action == "pass":
			r.passed++
		case e.Action == "skip":
			r.skipped++
		default:
			r.fail(id)
		}
		r.seconds[id] += e.Elapsed
		delete(r.running, id)
	}
}

func (r *report) fail(id testID) {
	r.failures = append(r.failures, id.String()+excerpt(r.running[id]))
	fmt.Fprint(r.out, strings.Join(r.running[id], ""))
}

// excerpt returns the last messages of a test for the summary. In its full output, the logs of its
// servers follow the cause of a failure. A message that ends in a colon keeps three more lines.
func excerpt(output []string) string {
	var lines []string
	keep := 0
	for _, line := range output {
		switch {
		case testLogLine.MatchString(line) && strings.HasSuffix(line, ":\n"):
			keep = 4
		case testLogLine.MatchString(line):
			keep = 1
		case logLine.MatchString(line):
			keep = 0
		}
		if keep > 0 {
			lines, keep = append(lines, fmt.Sprintf("\n      %.200s", strings.TrimSpace(line))), keep-1
		}
	}
	return strings.Join(lines[max(0, len(lines)-loggedShown):], "")
}

func (r *report) endPackage(id testID, e event) {
	if e.Action != "fail" {
		fmt.Fprintf(r.out, "ok  %6.1f s  %s\n", e.Elapsed, id)
		return
	}
	// After a crash or a timeout, the tests that were running have no result.
	for other := range r.running {
		if other.pkg == id.pkg && other != id {
			r.fail(other)
			delete(r.running, other)
		}
	}
	fmt.Fprint(r.out, strings.Join(r.running[id], ""))
	if !slices.ContainsFunc(r.failures, func(name string) bool { return strings.HasPrefix(name, id.pkg+" ") }) {
		r.failures = append(r.failures, id.String())
	}
}

func lastMessage(output []string) string {
	for _, line := range slices.Backward(output) {
		if m := logLine.FindStringSubmatch(line); m != nil {
			return m[1]
		}
	}
	return "no reason given"
}

// slowest returns a line for each package or for each test, slowest first.
func (r *report) slowest(packages bool) (lines []string) {
	for _, id := range slices.SortedFunc(maps.Keys(r.seconds), func(a, b testID) int {
		return cmp.Or(cmp.Compare(r.seconds[b], r.seconds[a]), cmp.Compare(a.String(), b.String()))
	}) {
		if packages == (id.test == "") {
			lines = append(lines, fmt.Sprintf("%7.1f s  %s\n", r.seconds[id], id))
		}
	}
	return lines
}

func (r *report) timeTable() []byte {
	return fmt.Appendf(nil, "Packages:\n%s\nTests:\n%s", strings.Join(r.slowest(true), ""), strings.Join(r.slowest(false), ""))
}

func (r *report) summarize(timesPath string) {
	tests := r.slowest(false)
	fmt.Fprintf(r.out, "\nSlowest tests (all are in %s):\n%s", timesPath, strings.Join(tests[:min(len(tests), slowestShown)], ""))
	if len(r.skips) > 0 {
		fmt.Fprintln(r.out, "\nSkipped:")
	}
	for _, reason := range slices.Sorted(maps.Keys(r.skips)) {
		names := slices.Sorted(slices.Values(r.skips[reason]))
		if more := len(names) - skippedShown; more > 0 {
			names = append(names[:skippedShown], fmt.Sprintf("and %d more", more))
		}
		fmt.Fprintf(r.out, "  %s\n      %s\n", reason, strings.Join(names, ", "))
	}
	if len(r.failures) > 0 {
		fmt.Fprintf(r.out, "\nFailed:\n  %s\n", strings.Join(r.failures, "\n  "))
	}
	fmt.Fprintf(r.out, "\n%d passed, %d failed, %d skipped\n", r.passed, len(r.failures), r.skipped)
}
