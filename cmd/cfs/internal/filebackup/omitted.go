package filebackup

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

const (
	omittedVersion = 1
	// maxOmittedBytes bounds the file omittedName when it is read.
	maxOmittedBytes = 256 << 20

	// The reasons to skip a file.
	reasonHoles    = "holes"
	reasonLongPath = "long path" // of a file or a directory
)

// omitted is the content of the file omittedName, a stored format.
type omitted struct {
	Version  int           `json:"version"`
	Excluded []escaped     `json:"excluded,omitempty"` // the patterns
	Skipped  []skippedFile `json:"skipped,omitempty"`
	Scratch  []escaped     `json:"scratch,omitempty"` // volumes, saved as empty directories
}

// skippedFile is a name that a backup has left out without an exclusion.
type skippedFile struct {
	Path   escaped `json:"path"` // relative to the directory that was backed up
	Reason string  `json:"reason"`
	// Ino and BornNS let retention follow the file through renames. BornNS is 0 if it is unknown.
	Ino    cfs.Ino `json:"ino,string"`
	BornNS int64   `json:"born_ns,omitempty"`
}

// describe returns a line about a file that a backup of dir has skipped.
func (f skippedFile) describe(dir string) string {
	why := f.Reason
	switch why {
	case reasonHoles:
		why = "its owner's files have more holes than --max-holes allows"
	case reasonLongPath:
		why = "its path is too long for Linux"
	}
	return fmt.Sprintf("skipped %q: %s", dirsettings.Resolve(dir, f.Path), why)
}

func newOmitted(patterns []string, skipped []skippedFile, scratch []escaped) omitted {
	o := omitted{Version: omittedVersion, Skipped: skipped, Scratch: scratch}
	for _, text := range patterns {
		o.Excluded = append(o.Excluded, escaped(text))
	}
	return o
}

func (o omitted) encode() []byte {
	text, _ := json.MarshalIndent(o, "", "  ") // No field can fail.
	return append(text, '\n')
}

func parseOmitted(text []byte) (o omitted, err error) {
	if err := json.Unmarshal(text, &o); err != nil {
		return omitted{}, fmt.Errorf("%s is invalid: %w", omittedName, err)
	}
	if o.Version != omittedVersion {
		return omitted{}, fmt.Errorf("%s has version %d, which needs a newer cfs", omittedName, o.Version)
	}
	return o, nil
}

// readOmitted returns what a backup has left out.
func readOmitted(ctx context.Context, repo *restic.Repository, b Backup) (omitted, error) {
	if !b.hasOmitted {
		return omitted{}, nil
	}
	text, err := repo.ReadFile(ctx, b.ID, "/"+omittedName, maxOmittedBytes)
	if err != nil {
		return omitted{}, err
	}
	return parseOmitted(text)
}
