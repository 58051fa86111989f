package filebackup

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/internal/units"
)

// The tags of a backup. They are a stored format.
const (
	productTag     = "claudefs"
	identityPrefix = "identity="
	pathPrefix     = "path="
	// A backup starts with incompleteTag, which checkedTag replaces. Release 0.3.0 set neither on a
	// complete backup.
	incompleteTag = "incomplete"
	checkedTag    = "checked"
	// omittedPrefix marks a backup that has the file omittedName. The number of skipped files follows.
	omittedPrefix = "skipped="
	// indexPrefix precedes the log index of the cluster's snapshot. Release 0.4.0 did not record it.
	indexPrefix = "index="
)

// Backup describes a backup.
type Backup struct {
	ID       string    `json:"id"` // of restic's snapshot
	Created  time.Time `json:"created"`
	Cluster  string    `json:"cluster_id"`
	Identity string    `json:"cluster_identity"`
	Path     string    `json:"path"`
	Complete bool      `json:"complete"` // it can be "latest"
	// Checked is set if the backup was compared with its snapshot, which release 0.3.0 did not do.
	Checked      bool   `json:"checked"`
	SkippedFiles uint64 `json:"skipped_files"` // left out without an exclusion

	// The totals include the files that describe the backup.
	Files          uint64 `json:"files"`
	UnchangedFiles uint64 `json:"unchanged_files"` // not read, because the previous backup has them
	Bytes          uint64 `json:"bytes"`
	AddedBytes     uint64 `json:"added_bytes"` // to the repository

	started    time.Time // by the clock and in the zone of the machine that ran restic
	original   string    // the ID before a change of tags, or empty
	hasOmitted bool      // the backup has the file omittedName
	logIndex   uint64    // the backup has all writes up to this one; 0 if it is unknown
	otherTags  string    // that a user has added
}

func (b Backup) sameSeries(other Backup) bool {
	return b.Identity == other.Identity && b.Path == other.Path
}

// follows reports whether the cluster's log shows that b has a later state than other. Their dates
// may say otherwise, because they come from clocks.
func (b Backup) follows(other Backup) bool {
	known := b.sameSeries(other) && b.logIndex != 0 && other.logIndex != 0
	return known && b.logIndex > other.logIndex
}

// checkLatest returns an error if a complete backup in the list has a later state than the one with
// the latest date.
func checkLatest(list []Backup, latest Backup) error {
	later := latest
	for _, b := range list {
		if b.Complete && b.follows(later) {
			later = b
		}
	}
	if later.ID == latest.ID {
		return nil
	}
	return cfs.Errorf("", cfs.Invalid, `"latest" is ambiguous, because a clock was wrong: backup %.8s has the latest date (%s), but %.8s is later in the cluster's log; pass an ID`,
		latest.ID, latest.Created.Format(time.RFC3339), later.ID)
}

func seriesTags(identity, dir string) []string {
	return []string{productTag, identityPrefix + identity, pathPrefix + escaped(dir).Encode()}
}

func newBackup(s restic.Snapshot) Backup {
	b := Backup{
		ID: s.ID, Created: s.Time.UTC().Truncate(time.Second), Cluster: s.Host, Complete: !slices.Contains(s.Tags, incompleteTag),
		Files: s.Summary.Files, UnchangedFiles: s.Summary.Unchanged, Bytes: s.Summary.Bytes, AddedBytes: s.Summary.AddedBytes,
	}
	b.started, b.original = s.Time, s.Original
	for _, tag := range slices.Sorted(slices.Values(s.Tags)) {
		if text, ok := strings.CutPrefix(tag, identityPrefix); ok {
			b.Identity = text
		} else if text, ok := strings.CutPrefix(tag, pathPrefix); ok {
			dir, _ := url.PathUnescape(text) // An invalid tag is shown as it is.
			b.Path = cmp.Or(dir, text)
		} else if count, err := strconv.ParseUint(strings.TrimPrefix(tag, omittedPrefix), 10, 64); err == nil && strings.HasPrefix(tag, omittedPrefix) {
			b.SkippedFiles, b.hasOmitted = count, true
		} else if index, err := strconv.ParseUint(strings.TrimPrefix(tag, indexPrefix), 10, 64); err == nil && strings.HasPrefix(tag, indexPrefix) {
			b.logIndex = index
		} else if tag == checkedTag {
			b.Checked = b.Complete
		} else if tag != productTag && tag != incompleteTag {
			b.otherTags += tag + ","
		}
	}
	return b
}

// List returns the backups in a repository, oldest first. It omits those of other programs, and the
// unchecked twin that an append-only repository keeps of each checked backup.
func List(ctx context.Context, repo *restic.Repository) ([]Backup, error) {
	list, _, err := listWithTwins(ctx, repo)
	return list, err
}

// listWithTwins is like List, and also returns the twins.
func listWithTwins(ctx context.Context, repo *restic.Repository) (list, twins []Backup, err error) {
	found, err := repo.Snapshots(ctx, productTag)
	replaced := map[string]bool{}
	for _, s := range found {
		replaced[s.Original] = replaced[s.Original] || slices.Contains(s.Tags, checkedTag)
	}
	list = []Backup{}
	for _, s := range found {
		if b := newBackup(s); replaced[b.ID] && !b.Complete {
			twins = append(twins, b)
		} else {
			list = append(list, b)
		}
	}
	return list, twins, err
}

// find returns the backup whose ID starts with name, or the newest complete one for "latest". It
// refuses to choose between series, because the newest backup may be that of a new, empty cluster.
func find(list []Backup, name string) (Backup, error) {
	var matches []Backup
	for _, b := range slices.Backward(list) {
		if name == "latest" && b.Complete && !slices.ContainsFunc(matches, b.sameSeries) || name != "" && strings.HasPrefix(b.ID, name) {
			matches = append(matches, b)
		}
	}
	switch len(matches) {
	case 0:
		return Backup{}, cfs.Errorf("", cfs.NotFound, `no backup matches %q: see "cfs backup list"`, name)
	case 1:
		if name == "latest" {
			if err := checkLatest(list, matches[0]); err != nil {
				return Backup{}, err
			}
		}
		return matches[0], nil
	}
	const maxShown = 4
	var choices []string
	for _, b := range matches[:min(len(matches), maxShown)] {
		choices = append(choices, fmt.Sprintf("%.8s (%q of cluster identity %.8s, %s)", b.ID, b.Path, b.Identity, units.Format(b.Bytes)))
	}
	return Backup{}, cfs.Errorf("", cfs.Invalid, `%q is ambiguous: pass an ID from "cfs backup list", such as %s`, name, strings.Join(choices, " or "))
}
