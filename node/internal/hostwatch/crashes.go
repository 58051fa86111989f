package hostwatch

import (
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	crashFile = "crashes.json"
	// crashWindow is how long a crash counts.
	crashWindow = time.Hour
	// maxCrashes bounds the crashes that are remembered.
	maxCrashes = 100
)

// CrashLog counts a server's recent runs that did not end with a requested stop. A crash is dated
// by the start that finds it.
type CrashLog struct {
	path    string
	crashes []time.Time // never changed after OpenCrashLog
}

// crashRecord is the content of the file.
type crashRecord struct {
	Running bool        `json:"running"`
	Crashes []time.Time `json:"crashes"`
}

// OpenCrashLog records the start of a run in a data directory. The log is usable even if there is
// an error: a full disk must not keep a server from starting.
func OpenCrashLog(dataDir string) (*CrashLog, error) {
	l := &CrashLog{path: filepath.Join(dataDir, crashFile)}
	var last crashRecord
	raw, err := hostfs.ReadFile(l.path)
	if err == nil {
		err = json.Unmarshal(raw, &last)
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	l.crashes = slices.DeleteFunc(last.Crashes, isOld)
	if last.Running {
		l.crashes = append(l.crashes, time.Now())
	}
	l.crashes = l.crashes[max(0, len(l.crashes)-maxCrashes):]
	return l, errors.Join(err, l.save(true))
}

// isOld also holds for a time far in the future, which a wrong clock has recorded.
func isOld(crash time.Time) bool { return time.Since(crash).Abs() > crashWindow }

// Recent returns the number of crashes in the last hour. It is safe for concurrent use.
func (l *CrashLog) Recent() int { return len(slices.DeleteFunc(slices.Clone(l.crashes), isOld)) }

// NoteStop records that the run ends on request.
func (l *CrashLog) NoteStop() error { return l.save(false) }

func (l *CrashLog) save(running bool) error {
	raw, err := json.Marshal(crashRecord{Running: running, Crashes: l.crashes})
	if err != nil {
		return err
	}
	return durable.Replace(l.path, raw)
}
