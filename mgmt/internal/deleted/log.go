package deleted

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
)

const (
	// Retention is how long records are kept.
	Retention = 30 * 24 * time.Hour
	// DefaultMaxBytes is the default of Config.MaxBytes.
	DefaultMaxBytes = 4 << 30

	// A segment grows up to these limits. The index waits while one is written, and its records
	// expire together.
	maxSegmentRows = 1 << 19
	maxSegmentSpan = 24 * time.Hour
	minSegments    = 16 // within Config.MaxBytes
)

// Config configures a Log. Dir is required.
type Config struct {
	Dir      string
	MaxBytes int64
	Logger   *slog.Logger
	// TrustedTime returns the cluster's time. No record expires while it fails. The default is the
	// local clock.
	TrustedTime func() (time.Time, error)
}

// Log is the records in a directory. It implements index.Recorder, whose methods one goroutine
// calls. The others are safe for concurrent use.
type Log struct {
	cfg Config

	mu sync.Mutex // held to change m, and to read it on other goroutines
	m  manifest

	expiry expiry
}

// New returns a Log, which must be loaded before it is used.
func New(cfg Config) *Log {
	cfg.MaxBytes, cfg.Logger = cmp.Or(cfg.MaxBytes, DefaultMaxBytes), cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.TrustedTime == nil {
		cfg.TrustedTime = func() (time.Time, error) { return time.Now(), nil }
	}
	return &Log{cfg: cfg}
}

func (l *Log) path(name string) string { return filepath.Join(l.cfg.Dir, name) }

// Load reads and verifies the directory, which no other process may be using. Damage becomes a gap.
func (l *Log) Load() error {
	err := l.loadManifest()
	if err == nil {
		err = l.removeLeftovers()
	}
	if err != nil {
		return fmt.Errorf("open the records of removals: %w", err)
	}
	m := l.m.clone()
	if err := l.dropDamaged(&m, 0, parquetfile.File.Verify); err != nil || len(m.Segments) == len(l.m.Segments) {
		return err
	}
	return l.commit(m)
}

func (l *Log) loadManifest() error {
	f, err := os.Open(l.path(manifestName))
	var text []byte
	if err == nil {
		defer f.Close()
		text, err = io.ReadAll(io.LimitReader(f, maxManifestBytes+1))
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err == nil {
		if l.m, err = parseManifest(text); err == nil {
			return nil
		}
	}
	// Other programs can still read the segments, so they must not be removed as leftovers.
	if entries, _ := os.ReadDir(l.cfg.Dir); slices.ContainsFunc(entries, func(e os.DirEntry) bool { return segmentName.MatchString(e.Name()) }) {
		aside := fmt.Sprint(l.cfg.Dir, ".damaged-", time.Now().UnixNano())
		l.cfg.Logger.Warn("moving the records of removals aside", "to", aside, "err", err)
		if err := os.Rename(l.cfg.Dir, aside); err != nil {
			return err
		}
	}
	l.m = manifest{}
	return os.MkdirAll(l.cfg.Dir, 0o700)
}

// removeLeftovers removes the files that the manifest does not list.
func (l *Log) removeLeftovers() error {
	listed := map[string]bool{}
	for _, s := range l.m.Segments {
		listed[s.Name] = true
	}
	entries, err := os.ReadDir(l.cfg.Dir)
	for _, e := range entries {
		if name := e.Name(); !listed[name] && (segmentName.MatchString(name) || strings.HasPrefix(name, durable.TempPrefix)) {
			err = errors.Join(err, os.Remove(l.path(name)))
		}
	}
	return err
}

// dropDamaged replaces each segment from the given one on that fails a check with a gap.
func (l *Log) dropDamaged(m *manifest, first int, check func(parquetfile.File, string) error) error {
	for i := len(m.Segments) - 1; i >= first; i-- {
		s := m.Segments[i]
		if err := check(s.File, l.cfg.Dir); errors.Is(err, parquetfile.ErrDamaged) {
			l.cfg.Logger.Warn("records of removals are lost", "err", err)
			m.addGap(s.First, s.Last, "a file with records was damaged")
			m.Segments = slices.Delete(m.Segments, i, i+1)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// commit makes m durable and current, and removes the files that it no longer lists.
func (l *Log) commit(m manifest) error {
	m.Version = manifestVersion
	m.trim(l.expiredBefore(&m), l.cfg.MaxBytes)
	text, err := json.Marshal(m)
	if err == nil {
		err = os.MkdirAll(l.cfg.Dir, 0o700) // Somebody may have deleted it to free space.
	}
	if err == nil {
		err = durable.Replace(l.path(manifestName), append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("store the records of removals: %w", err)
	}
	l.mu.Lock()
	l.m = m
	l.mu.Unlock()
	return l.removeLeftovers() // A reader has opened its files under l.mu.
}

// Restart implements index.Recorder.
func (l *Log) Restart(at uint64, reason string) error {
	m := l.m.clone()
	m.restart(at, reason)
	return l.commit(m)
}

func (m *manifest) restart(at uint64, reason string) {
	now := time.Now()
	if m.Next == 0 {
		m.Complete, reason = now.Add(-Retention), "recording had not begun"
	}
	m.addGap(m.Complete, now, reason)
	m.Next = at
}

// Record implements index.Recorder.
func (l *Log) Record(from, next uint64, changes []cfs.Change, complete time.Time) error {
	m := l.m.clone()
	if from > m.Next {
		m.restart(from, "the index was updated without these records")
	}
	var rows []row
	for i := range changes {
		if c := &changes[i]; c.Index >= m.Next { // The others were stored before the index failed.
			added := rowsOf(c)
			if rows = append(rows, added...); len(added) == 0 {
				m.addGap(time.Unix(0, c.TimeNS), time.Unix(0, c.TimeNS), "the cluster recorded no path, because of its feature level or the path's length")
			}
		}
	}
	if m.Next = max(m.Next, next); !complete.IsZero() {
		m.Complete = complete.UTC()
	}
	expired := len(m.Segments) > 0 && m.Segments[0].Last.Before(l.expiredBefore(&m))
	if m.Next == l.m.Next && !expired { // An idle server does not write.
		l.mu.Lock()
		defer l.mu.Unlock()
		l.m.Complete = m.Complete
		return nil
	}
	if err := l.append(&m, rows); err != nil {
		return fmt.Errorf("store the records of removals: %w", err)
	}
	return l.commit(m)
}

// append writes a segment with the rows, into which it merges the last segments while they are no
// larger. So there are few small segments, and a row is rewritten only as often as its own doubles.
func (l *Log) append(m *manifest, rows []row) error {
	if len(rows) == 0 {
		return nil
	}
	if err := l.dropDamaged(m, 0, checkPresent); err != nil {
		return err
	}
	s := segment{File: parquetfile.File{Rows: int64(len(rows))}, First: time.Unix(0, rows[0].Time).UTC(), Last: time.Unix(0, rows[len(rows)-1].Time).UTC()}
	first := len(m.Segments)
	for ; first > 0; first-- {
		old := m.Segments[first-1]
		if old.Rows > 2*s.Rows || old.Rows+s.Rows > maxSegmentRows || old.Bytes+s.Bytes > l.cfg.MaxBytes/minSegments || s.Last.Sub(old.First) > maxSegmentSpan {
			break
		}
		s.Rows, s.Bytes, s.First = s.Rows+old.Rows, s.Bytes+old.Bytes, old.First
	}
	if err := errors.Join(l.dropDamaged(m, first, parquetfile.File.Verify), os.MkdirAll(l.cfg.Dir, 0o700)); err != nil {
		return err
	}
	m.Seq++
	file, err := parquetfile.Write(l.path(fmt.Sprintf("deleted-%d.parquet", m.Seq)), func(yield func(row, error) bool) {
		for _, old := range m.Segments[first:] {
			if !l.yieldSegment(old, yield) {
				return
			}
		}
		for _, r := range rows {
			if !yield(r, nil) {
				return
			}
		}
	})
	s.File = file
	m.Segments = append(m.Segments[:first], s)
	return err
}

// checkPresent is a cheap check for damage.
func checkPresent(f parquetfile.File, dir string) error {
	if info, err := os.Stat(filepath.Join(dir, f.Name)); err != nil || info.Size() != f.Bytes {
		return f.Verify(dir)
	}
	return nil
}

// yieldSegment yields the rows of a segment, or an error, and reports whether to continue.
func (l *Log) yieldSegment(s segment, yield func(row, error) bool) bool {
	f, err := os.Open(l.path(s.Name))
	if err != nil {
		yield(row{}, err)
		return false
	}
	defer f.Close()
	for r, err := range readRows[row](f, 0) {
		if !yield(r, err) || err != nil {
			return false
		}
	}
	return true
}
