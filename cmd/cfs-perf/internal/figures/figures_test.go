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
			row := &perf.Row{Labels: perf.Labels{"op": op, "engine": r.Systems[i].Name}, Rounds: []perf.Values{{m: 1.25 * v}, {m: v}, {m: v / 2}}}
			if job != "" {
				row.Labels["job"] = job
			}
			r.Report.Rows = append(r.Report.Rows, row)
		}
	}
	add("images", "ingest", perf.IOPS, 1234567, 999.7, 50)
	r.Report.Rows[0].Median = perf.Values{perf.DiskReadBytes: 4096, perf.DiskWrittenBytes: 1234e6}
	r.Report.Rows[2].Rounds[0] = perf.Values{}
	add("checkpoint", "write", perf.BytesPerSecond, 12.34e6, 20e6, 90e6)
	add("samples", "ingest", perf.IOPS, 100, 900, 200) // the rounds overlap
	add("samples", "epoch", perf.IOPS, 100, 100, 260)
	add("log", "append", perf.IOPS, 100, 100, 900)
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
Against the fastest other file system, A leads in 1 of 6 jobs, ties in 1 and loses in 4.
A difference counts only if it holds across all rounds of a job. The table includes the largest leads and losses.

| job | A | B | A against the fastest rival |
|---|---|---|---|
| grep a source tree cold | 1 s | 30 s | leads, 30.0 times |
| write a checkpoint | 12.3 MB/s | 90 MB/s | loses, 7.3 times |
| append lines to a log | 100/s | 900/s | loses, 9.0 times |
| untar a source tree | 6 s | 2 s | loses, 3.0 times |
| read 4 kB files shuffled | 100/s | 260/s | loses, 2.6 times |

`,
		"losses": "\n- **Slower than B:** append lines to a log (9.0 times); write a checkpoint (7.3 times); " +
			"untar a source tree (3.0 times); read 4 kB files shuffled (2.6 times).\n\n",
		"one-mount": "| 30 s | 0.1 s | leads, 30.0 times |\n| rm -rf | 1 s | - | - | - | - |\n",
		"jobs":      "| write 110 kB files | 1,230,000/s | 1,000/s | failed | - |\n",
		"disk":      "|---|\n| write 110 kB files | 0; 1,230 | - | - | - |\n\n",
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

func TestVerdictsNeedSeparateRounds(t *testing.T) {
	for _, c := range []struct {
		want   string
		rounds [][]float64 // of the first system, and of its rivals; 0 is a failure
	}{
		{"leads, 1.1 times", [][]float64{{110, 109, 111}, {100, 99, 108}, {1, 2, 3}}},
		{"ties", [][]float64{{500, 108, 600}, {100, 99, 108}}},
		{"ties", [][]float64{{110, 109, 111}, {100, 99, 108}, {1, 2, 200}}},
		{"ties", [][]float64{{10, 11, 99}, {100, 99, 108}}},
		{"loses, 2.0 times", [][]float64{{50, 49, 98}, {100, 99, 108}, {1, 2, 200}}},
		{"failed", [][]float64{{500, 0, 600}, {100, 99, 108}}},
		{"-", [][]float64{{1, 2, 3}, {100, 0, 108}}},
	} {
		tb := tables{&Record{}, map[string]*perf.Row{}}
		for i, rates := range c.rounds {
			name, row := string(rune('a'+i)), &perf.Row{}
			for _, rate := range rates {
				row.Rounds = append(row.Rounds, perf.Values{coldRead.metric: rate})
			}
			tb.Systems = append(tb.Systems, System{Name: name, Type: name, Mounts: 2})
			tb.rows[coldRead.labels+"/engine="+name] = row
		}
		if got := tb.judge(coldRead).String(); got != c.want {
			t.Errorf("%v: got %q, want %q", c.rounds, got, c.want)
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

// TestPublishedTables holds the README and the manual to the record of "make figures".
func TestPublishedTables(t *testing.T) {
	const root, path = "../../../../", "docs/reference/figures.json"
	data, err := os.ReadFile(root + path)
	if err != nil {
		t.Fatal(err)
	}
	record, err := ReadRecord(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	if s := record.Settings; s.Quick || s.Rounds < 5 || !s.DropCaches {
		t.Errorf("%s has the settings %+v, want at least five full rounds with --drop-caches", path, s)
	}
	for _, name := range []string{"README.md", "docs/reference/limits.md"} {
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
