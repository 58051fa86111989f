package sim

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
)

// contestedDirs start the paths at which workloads let two mounts change the same file or name.
var contestedDirs = []string{"/appends/", "/outage-", "/ranges/", "/regions-", "/scramble", "/shared/", "/trees/", "inode-"}

// lossRecord is what a client has logged about its absences. A session is absent if it was silent
// for so long that others have stopped waiting for it.
type lossRecord struct {
	absences atomic.Int64

	mu         sync.Mutex
	superseded []string // the paths of the changes that it has lost without losing its session
	fenced     []string // the users whose changes it has dropped without losing its session
	excused    []string // the steps that have failed with EIO after an absence
}

// lossWatcher is the slog.Handler that fills a lossRecord.
type lossWatcher struct {
	*lossRecord
	attrs []slog.Attr
}

func (w lossWatcher) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (w lossWatcher) WithGroup(string) slog.Handler                { return w }

func (w lossWatcher) WithAttrs(attrs []slog.Attr) slog.Handler {
	return lossWatcher{w.lossRecord, slices.Concat(w.attrs, attrs)}
}

func (w lossWatcher) Handle(_ context.Context, r slog.Record) error {
	if strings.HasPrefix(r.Message, "the client was cut off") {
		w.absences.Add(1)
	}
	var path string
	var cause error
	for _, a := range slices.AppendSeq(slices.Clone(w.attrs), r.Attrs) {
		switch a.Key {
		case "path":
			path = a.Value.String()
		case "err":
			cause, _ = a.Value.Any().(error)
		case "users":
			for _, user := range a.Value.Any().([]string) {
				add(&w.mu, &w.fenced, user)
			}
		}
	}
	if path != "" && errors.Is(cause, cfs.Superseded) {
		add(&w.mu, &w.superseded, path)
	}
	return nil
}

func (l *lossRecord) hasFenced(uid uint32) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.fenced, cfs.UserOf(uid).String())
}

// contact identifies a period in which a mount has kept its session, and has learned of no absence.
// Its buffered changes are safe, and visible to others, while the value stays the same.
type contact struct {
	session  cfs.SessionID
	absences int64
}

func (m *mount) contact() contact { return contact{m.client.Session(), m.losses.absences.Load()} }

// mayBeSuperseded reports whether err can stand for a change that was lost during a replay.
func (m *mount) mayBeSuperseded(err error) bool {
	kind := cfs.KindOf(err)
	return m.losses.absences.Load() > 0 && (kind == cfs.Superseded || kind == cfs.IO && m.kernel != nil)
}

// checkLosses checks that a mount has lost changes, or returned EIO, only if one of those changes
// was in a directory where mounts compete. The others may depend on that one.
func (m *mount) checkLosses() {
	l := &m.losses
	l.mu.Lock()
	defer l.mu.Unlock()
	contested := slices.ContainsFunc(l.superseded, func(path string) bool {
		return slices.ContainsFunc(contestedDirs, func(dir string) bool { return strings.HasPrefix(path, dir) })
	})
	if !contested && !m.interrupted() && len(l.superseded)+len(l.excused) > 0 {
		m.site.violated("%s had no conflict, but lost changes to %q, and failed to %q", m.name, l.superseded, l.excused)
	}
}
