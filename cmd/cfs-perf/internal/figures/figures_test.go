package figures

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/perf"
)

// sampleRecord has two configurations of one file system, a rival and a local disk.
func sampleRecord() *Record {
	r := &Record{
		Format: recordFormat, Commit: "abc1234", CPU: "Test CPU", MemoryBytes: 8 << 30,
		Settings: settings{Rounds: 3, FileBytes: 1 << 30, Files: 10, Runtime: perf.Duration(time.Second), JobScale: 1},
		Report:   &perf.Report{Machine: perf.Machine{Kernel: "6.14", CPUs: 2}},
		Systems: []System{
			{Name: "a", Title: "A", Type: "fuse.a", Mounts: 2, Setup: "x|y " + endMarker},
			{Name: "tuned", Title: "tuned A", Type: "fuse.a", Mounts: 2},
			{Name: "b", Title: "B", Type: "fuse.b", Mounts: 2},
			{Name: "disk", Title: "disk", Type: "ext4", Mounts: 1},
		},
	}
	add := func(job, op string, m perf.Metric, medians ...float64) {
		for i, v := range medians {
			row := &perf.Row{Labels: perf.Labels{"op": op, "engine": r.Systems[i].Name}, Rounds: []perf.Values{{m: 9 * v}, {m: v}, {m: v / 2}}}
			if job != "" {
				row.Labels["job"] = job
			}
			r.Report.Rows = append(r.Report.Rows, row)
		}
	}
	add("images", "ingest", perf.IOPS, 1234567, 999.7, 50)
	r.Report.Rows[2].Rounds[0] = perf.Values{}
	add("checkpoint", "write", perf.BytesPerSecond, 12.34e6, 20e6, 90e6)
	add("samples", "ingest", perf.IOPS, 100, 900, 119) // within the noise
	add("samples", "epoch", perf.IOPS, 100, 100, 130)
	add("log", "append", perf.IOPS, 100, 100, 200)
	add("", "untar", perf.Seconds, 6, 5, 2, 0.25)
	add("", "grep", perf.Seconds, 1, 1, 30, 0.1)
	add("", "rm", perf.Seconds, 1)
	return r
}

func region(name string) string {
	return beginPrefix + name + beginSuffix + "\nstale\n" + endMarker + "\n"
}

func TestUpdate(t *testing.T) {
	for name, want := range map[string]string{
		"summary": `
Another file system beats A by over a fifth in 4 of 6 jobs. The table includes the largest losses.

| job | A | tuned A | B |
|---|---|---|---|
| write 110 kB files | 1,230,000/s | 1,000/s | failed |
| write a checkpoint | 12.3 MB/s | 20 MB/s | 90 MB/s |
| untar a source tree | 6 s | 5 s | 2 s |
| append lines to a log | 100/s | 100/s | 200/s |

`,
		"one-mount": "| 30 s | 0.1 s |\n| rm -rf | 1 s | - | - | - |\n",
		"jobs":      "| write 4 kB files | 100/s | 900/s | 119/s |\n",
		"setup":     "`abc1234`, on 2 cores (Test CPU) with 8.0 GiB of memory and Linux 6.14",
	} {
		got, err := sampleRecord().Update("before\n" + region(name) + "after\n")
		if err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: got %v and\n%s\nwant\n%s", name, err, got, want)
		}
		if !strings.HasPrefix(got, "before\n") || !strings.HasSuffix(got, "\nafter\n") || strings.Contains(got, "stale") {
			t.Errorf("%s: replaced the wrong text:\n%s", name, got)
		}
	}
}

func TestUpdateRejects(t *testing.T) {
	for want, page := range map[string]string{
		"no marker":        "text",
		`region "speed"`:   region("speed"),
		`region "jobs"`:    region("jobs") + region("jobs"),
		"region jobs lack": beginPrefix + "jobs" + beginSuffix + "\nprose\n" + region("setup"),
	} {
		if _, err := sampleRecord().Update(page); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	r := sampleRecord()
	r.Report.Rows[0].Labels["op"] = "new"
	if _, err := r.Update(region("jobs")); err == nil {
		t.Error("an unknown workload was omitted silently")
	}
}

func TestReadRecordRejects(t *testing.T) {
	for want, text := range map[string]string{
		"unsupported format": `{"bench": "peers"}`,
		"0 file systems":     `{"format": 1}`,
		"lacks results":      `{"format": 1, "systems": [{}], "report": {"rows": [null]}}`,
		"exceeds":            strings.Repeat(" ", maxRecordBytes+1),
	} {
		if _, err := ReadRecord(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// TestPublishedTables holds the README and the manual to the records of "make figures".
func TestPublishedTables(t *testing.T) {
	checkPublished(t, "docs/reference/figures.json", "README.md", "docs/reference/limits.md")
	checkPublished(t, "docs/reference/figures-io-uring.json", "docs/reference/limits.md")
}

func checkPublished(t *testing.T, path string, pages ...string) {
	t.Helper()
	const root = "../../../../"
	data, err := os.ReadFile(root + path)
	if err != nil {
		t.Fatal(err)
	}
	record, err := ReadRecord(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	if record.Settings.Quick {
		t.Errorf("%s is from a --quick run", path)
	}
	for _, name := range pages {
		data, err := os.ReadFile(root + name)
		if err != nil {
			t.Fatal(err)
		}
		page := string(data)
		if got, err := record.Update(page); err != nil || got != page {
			t.Errorf("%s differs from the record (error: %v): run cfs-perf tables %s %[1]s", name, err, path)
		}
	}
}

func FuzzUpdate(f *testing.F) {
	sample, err := json.Marshal(sampleRecord())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(sample, region("setup")+region("summary")+region("jobs")+region("one-mount"))
	f.Fuzz(func(t *testing.T, data []byte, page string) {
		r, err := ReadRecord(bytes.NewReader(data))
		if err != nil {
			return
		}
		once, err := r.Update(page)
		if err != nil {
			return
		}
		if twice, err := r.Update(once); err != nil || twice != once {
			t.Errorf("a second update returned %v and changed\n%s\nto\n%s", err, once, twice)
		}
	})
}
