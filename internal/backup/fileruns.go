package backup

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// XattrFileRuns is the extended attribute of the root directory that holds FileRuns. Front ends do
// not list it, because its name starts with cfs.XattrFileBackup.
const XattrFileRuns = cfs.XattrFileBackup + ".runs"

const (
	// maxRunExamples and maxExampleBytes bound the names that a FileRun stores.
	maxRunExamples  = 3
	maxExampleBytes = 256

	// interrupted is the failure of a run whose session ended before it recorded a result.
	interrupted = "it was killed, or lost contact with the cluster"
)

// FileRun describes the latest runs of "cfs backup create" on one directory. It is a stored format.
// Names are byte slices, because a JSON string cannot hold invalid UTF-8.
type FileRun struct {
	Path []byte `json:"path"`
	// Active is set from the start of a run until it records its result.
	Active *ActiveRun `json:"active,omitempty"`

	// EndedNS identifies the last result. It is 0 if there is none.
	EndedNS int64 `json:"ended_ns,omitempty"`
	// Failure is empty if that run succeeded. It holds no secret and no file name.
	Failure    string   `json:"failure,omitempty"`
	Unreadable FileList `json:"unreadable,omitzero"`

	// Skipped lists the files that the last complete backup left out without an exclusion.
	Skipped FileList `json:"skipped,omitzero"`
}

// ActiveRun identifies a run in progress. A paired site has another cluster identity.
type ActiveRun struct {
	Identity  string        `json:"identity"`
	Session   cfs.SessionID `json:"session"`
	StartedNS int64         `json:"started_ns"`
}

// FileList counts files, and names the first few.
type FileList struct {
	Count    uint64   `json:"count"`
	Examples [][]byte `json:"examples"`
}

// Add counts a file.
func (l *FileList) Add(path string) {
	if l.Count++; len(l.Examples) == maxRunExamples {
		return
	}
	if len(path) > maxExampleBytes {
		path = path[:maxExampleBytes] + "..."
	}
	l.Examples = append(l.Examples, []byte(path))
}

// String returns the quoted examples.
func (l FileList) String() string {
	var names []string
	for _, name := range l.Examples[:min(len(l.Examples), maxRunExamples)] {
		names = append(names, fmt.Sprintf("%q", name))
	}
	if l.Count > uint64(len(names)) {
		names = append(names, "...")
	}
	return strings.Join(names, ", ")
}

// Interrupt makes the active run a failed one.
func (r *FileRun) Interrupt() {
	r.Active, r.EndedNS, r.Failure, r.Unreadable = nil, r.Active.StartedNS, interrupted, FileList{}
}

// DescribeFailure returns a sentence about a failed run, and the same without names.
func (r *FileRun) DescribeFailure() (text, summary string) {
	text = fmt.Sprintf("the file backup of %q failed: %s", r.Path, r.Failure)
	if r.Unreadable.Count > 0 {
		text += ": " + r.Unreadable.String()
	}
	return text, "a file backup failed: " + r.Failure
}

// DescribeBackup is like DescribeFailure for the last complete backup.
func (r *FileRun) DescribeBackup() (text, summary string) {
	if r.Skipped.Count == 0 {
		return fmt.Sprintf("the file backup of %q is complete", r.Path), "a file backup is complete"
	}
	files := units.Count(r.Skipped.Count, "file")
	return fmt.Sprintf("the file backup of %q skipped %s: %v", r.Path, files, r.Skipped), "a file backup skipped " + files
}

// FileRuns has a FileRun for each directory that is backed up.
type FileRuns []FileRun

// DecodeFileRuns reverses Encode. It returns nil for a missing or invalid value.
func DecodeFileRuns(value []byte) FileRuns {
	var runs FileRuns
	if len(value) > cfs.MaxXattrValue || json.Unmarshal(value, &runs) != nil {
		return nil
	}
	return runs
}

// Encode returns a JSON array that fits an extended attribute. If the runs do not fit, it omits
// the oldest, starting with those that need no attention.
func (runs FileRuns) Encode() []byte {
	rank := func(r *FileRun) int {
		switch {
		case r.Active != nil:
			return 2
		case r.Failure != "" || r.Skipped.Count > 0:
			return 1
		}
		return 0
	}
	sorted := slices.SortedStableFunc(slices.Values(runs), func(a, b FileRun) int {
		return cmp.Or(cmp.Compare(rank(&b), rank(&a)), cmp.Compare(b.EndedNS, a.EndedNS))
	})
	value := []byte{'['}
	for _, r := range sorted {
		item, _ := json.Marshal(r) // No field can fail.
		if len(value)+len(item)+len(",]") > cfs.MaxXattrValue {
			continue
		}
		if len(value) > 1 {
			value = append(value, ',')
		}
		value = append(value, item...)
	}
	return append(value, ']')
}

// DetectInterrupted interrupts the active runs of a cluster whose sessions have ended.
func (runs FileRuns) DetectInterrupted(identity cfs.UUID, isOpen func(cfs.SessionID) (bool, error)) error {
	for i, r := range runs {
		if r.Active == nil || r.Active.Identity != identity.String() {
			continue
		}
		if open, err := isOpen(r.Active.Session); err != nil {
			return err
		} else if !open {
			runs[i].Interrupt()
		}
	}
	return nil
}

// Totals returns the number of directories whose last run failed, and of skipped files.
func (runs FileRuns) Totals() (failed int, skipped uint64) {
	for _, r := range runs {
		if skipped += r.Skipped.Count; r.Failure != "" {
			failed++
		}
	}
	return failed, skipped
}
