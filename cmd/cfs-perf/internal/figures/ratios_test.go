package figures

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/perf"
)

func TestRatiosCompareWithinRounds(t *testing.T) {
	r := sampleRecord()
	r.Report.Rows[4].Rounds[2][perf.BytesPerSecond] = 3.085e6 // half of the first system's
	got, err := r.Update(region("ratios"))
	for _, want := range []string{
		"| untar a source tree | 1.20 (1.20 to 1.20) | 3.00 (3.00 to 3.00) | 24.00 (24.00 to 24.00) |\n",
		"| write 110 kB files | 0.00 (0.00 to 0.00) | failed | - |\n",
		"| write a checkpoint | 1.62 (0.50 to 1.62) |",
	} {
		if err != nil || !strings.Contains(got, want) {
			t.Errorf("got %v and\n%s\nwant\n%s", err, got, want)
		}
	}
}

func TestRecordsShareAPage(t *testing.T) {
	plain, labeled := sampleRecord(), sampleRecord()
	labeled.Label, labeled.Commit = "other", "def5678"
	page := region("setup") + "<!-- figures of other: setup -->\nstale\n" + endMarker
	for i, r := range []*Record{labeled, plain} {
		var err error
		if page, err = r.Update(page); err != nil || strings.Count(page, "stale") != 1-i {
			t.Fatalf("after record %q: got %v and\n%s", r.Label, err, page)
		}
	}
	first, second, _ := strings.Cut(page, "figures of other")
	if !strings.Contains(first, plain.Commit) || !strings.Contains(second, labeled.Commit) {
		t.Errorf("a region shows the wrong record:\n%s", page)
	}
}
