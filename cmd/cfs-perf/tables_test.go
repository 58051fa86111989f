package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestRecordBecomesTables(t *testing.T) {
	dir, mount := t.TempDir(), "a="+t.TempDir()
	record, page := filepath.Join(dir, "run.json"), filepath.Join(dir, "page.md")
	const regions = "<!-- figures: setup --><!-- end of figures -->\n<!-- figures: jobs --><!-- end of figures -->\n"
	if err := os.WriteFile(page, []byte(regions), 0o644); err != nil {
		t.Fatal(err)
	}
	mustRun(t, "peers", mount, "--second", mount, "--job", "log,mdtest-hard,checkpoint", "--job-scale", "0.002",
		"--min-time", "0", "--settle", "0",
		"--record", record, "--commit", "abc1234", "--describe", "a=My disk: one drive, no RAID")

	// A rejected run leaves the earlier record in place.
	for _, flag := range []string{"--describe=b=B", "--describe=a", "--files=0"} {
		name, _, _ := strings.Cut(flag, "=")
		if code, _, stderr := run(t, "peers", mount, "--record", record, flag); code != 2 || !strings.Contains(stderr, name) {
			t.Errorf("%s: exit status %d: %s", flag, code, stderr)
		}
	}

	mustRun(t, "tables", record, page)
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"at commit `abc1234`", `Linux \d`, `3 alternating rounds .* --job-scale 0\.002`, `\| My disk \| 2 \| one drive, no RAID \|`,
		`\| write a checkpoint \| [\d,.]+ MB/s \|`, `\| append lines to a log \| [\d,.]+/s \|`,
	} {
		if !regexp.MustCompile(want).Match(got) {
			t.Errorf("the page lacks %s:\n%s", want, got)
		}
	}
}
