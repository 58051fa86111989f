package backup

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestFileRunsFormat(t *testing.T) {
	const stored = `[{"path":"L2E=","active":{"identity":"i","session":7,"started_ns":3},"ended_ns":2,"failure":"f",` +
		`"unreadable":{"count":1,"examples":["L2Ev/w=="]},"skipped":{"count":2,"examples":["L2EvYg=="]}}]`
	want := FileRuns{{
		Path: []byte("/a"), Active: &ActiveRun{"i", 7, 3}, EndedNS: 2, Failure: "f",
		Unreadable: FileList{1, [][]byte{[]byte("/a/\xff")}}, Skipped: FileList{2, [][]byte{[]byte("/a/b")}},
	}}
	if got := DecodeFileRuns([]byte(stored)); !reflect.DeepEqual(got, want) || string(got.Encode()) != stored {
		t.Errorf("got %s, want %s", got.Encode(), stored)
	}
}

func TestFileRunsKeepWarningsWhenFull(t *testing.T) {
	runs := FileRuns{{Path: []byte("/failed"), EndedNS: 1, Failure: "f"}, {Path: []byte("/skips"), EndedNS: 2}}
	for range 1000 {
		runs[1].Skipped.Add(strings.Repeat("x", 5000))
	}
	for i := range 5000 {
		runs = append(runs, FileRun{Path: fmt.Append(nil, "/", i), EndedNS: int64(10 + i)})
	}
	got := DecodeFileRuns(runs.Encode())
	if failed, skipped := got.Totals(); failed != 1 || skipped != 1000 || string(got[2].Path) != "/4999" {
		t.Errorf("%d runs have %d failures and %d skipped files", len(got), failed, skipped)
	}
}

func TestDetectInterrupted(t *testing.T) {
	here := cfs.UUID{1}
	runs := FileRuns{
		{Active: &ActiveRun{here.String(), 1, 5}}, {Active: &ActiveRun{here.String(), 2, 5}}, {Active: &ActiveRun{"other site", 2, 5}},
	}
	err := runs.DetectInterrupted(here, func(id cfs.SessionID) (bool, error) { return id == 1, nil })
	if failed, _ := runs.Totals(); err != nil || failed != 1 || runs[1].Failure == "" {
		t.Errorf("got %s, %v", runs.Encode(), err)
	}
}

func FuzzFileRuns(f *testing.F) {
	f.Add([]byte(`[{"path":"L2E=","active":{},"skipped":{"count":1,"examples":["","Cg=="]}},null]`))
	f.Fuzz(func(t *testing.T, value []byte) {
		runs := DecodeFileRuns(value)
		if n := len(runs.Encode()); n > cfs.MaxXattrValue {
			t.Errorf("the encoding has %d bytes", n)
		}
		for _, r := range runs {
			if text, _ := r.DescribeBackup(); strings.ContainsAny(text, "\n\x1b") {
				t.Errorf("unsafe text %q", text)
			}
		}
	})
}
