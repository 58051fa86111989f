package perf

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/rawdisk"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestBenchFioBeside(t *testing.T) {
	testkit.NeedIOURing(t)
	if _, err := rawdisk.FindFio(); err != nil {
		testkit.Missing(t, "%v", err)
	}
	jobs := filepath.Join(t.TempDir(), "some.fio")
	if err := os.WriteFile(jobs, []byte("[a]\nrw=write\nbs=4k\nsize=64k\n[a]\nrw=read\nbs=4k\nsize=64k\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		jobFile string
		rows    int
		want    Labels
	}{
		{"", 2 * 4, Labels{"rw": "randread", "depth": "32"}},
		{jobs, 4, Labels{"job": "a#2", "rw": "read"}},
	} {
		here, beside := t.TempDir(), t.TempDir()
		rep, err := BenchFio(t.Context(), FioConfig{
			Disk: DiskConfig{SizeBytes: 8 << 20}, Dir: here, Beside: beside, JobFile: c.jobFile, ReadOnly: c.jobFile == "",
			Runtime: 10 * time.Millisecond, Rounds: 1, Seed: 1,
		})
		if err != nil {
			t.Fatal(err)
		}
		if len(rep.Rows) != c.rows {
			t.Errorf("%q: %d rows, want %d", c.jobFile, len(rep.Rows), c.rows)
		}
		row, ok := rep.find(c.want.with("on", OnHere))
		if !ok || len(row.Rounds) != 1 || !(row.Ratios[IOPS] > 0) || row.RatioTo != c.want.with("on", OnBeside).String() && c.jobFile != "" {
			t.Errorf("%q: %+v", c.jobFile, row)
		}
		for _, dir := range []string{here, beside} {
			if names, err := os.ReadDir(dir); err != nil || len(names) != 0 {
				t.Errorf("left behind: %v, %v", names, err)
			}
		}
	}
}
