package events

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/wire"
)

const (
	// maxLines and maxLineBytes bound the tail of the log at 1 MiB.
	maxLines     = 1024
	maxLineBytes = 1024
	// repeatAfter is the least time between two events for the same message and device.
	repeatAfter = 10 * time.Minute
	// maxRecentErrors bounds the events that the log causes in that time.
	maxRecentErrors = 64
)

// LogTap is a slog.Handler that keeps the tail of a server's log and records its errors as events.
type LogTap struct {
	next, text slog.Handler
	attrs      []slog.Attr
	state      *tapState
}

// tapState is shared by a LogTap and the handlers derived from it.
type tapState struct {
	history *History

	mu     sync.Mutex
	lines  []string
	recent map[string]time.Time // when each error was recorded
}

// NewLogTap returns a handler that also passes records to next.
func NewLogTap(next slog.Handler, h *History) *LogTap {
	s := &tapState{history: h, recent: map[string]time.Time{}}
	return &LogTap{next: next, text: slog.NewTextHandler(s, nil), state: s}
}

// Enabled implements slog.Handler.
func (t *LogTap) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || t.next.Enabled(ctx, level)
}

// WithAttrs implements slog.Handler.
func (t *LogTap) WithAttrs(attrs []slog.Attr) slog.Handler {
	all := slices.Concat(t.attrs, attrs)
	return &LogTap{t.next.WithAttrs(slices.Clone(attrs)), t.text.WithAttrs(attrs), all, t.state}
}

// WithGroup implements slog.Handler.
func (t *LogTap) WithGroup(name string) slog.Handler {
	return &LogTap{t.next.WithGroup(name), t.text.WithGroup(name), t.attrs, t.state}
}

// Handle implements slog.Handler.
func (t *LogTap) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelError {
		t.recordError(r)
	}
	if r.Level >= slog.LevelInfo {
		_ = t.text.Handle(ctx, r) // Its writer cannot fail.
	}
	if !t.next.Enabled(ctx, r.Level) {
		return nil
	}
	return t.next.Handle(ctx, r)
}

// recordError records the message and the device. Other attributes may name files.
func (t *LogTap) recordError(r slog.Record) {
	text := r.Message
	for _, a := range slices.AppendSeq(slices.Clone(t.attrs), r.Attrs) {
		if a.Key == "device" {
			text = "device " + a.Value.String() + ": " + r.Message
		}
	}
	s := t.state
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.recent, func(_ string, at time.Time) bool { return r.Time.Sub(at) >= repeatAfter })
	if _, repeated := s.recent[text]; !repeated && len(s.recent) < maxRecentErrors {
		s.recent[text] = r.Time
		s.history.Add(wire.EventFailure, "%s", text)
	}
}

// Write stores one line.
func (s *tapState) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := clip(strings.TrimSuffix(string(line), "\n"), maxLineBytes-1) + "\n"
	s.lines = append(s.lines[max(len(s.lines)+1-maxLines, 0):], text)
	return len(line), nil
}

// Tail returns the newest lines of level Info and above.
func (t *LogTap) Tail() []byte {
	t.state.mu.Lock()
	defer t.state.mu.Unlock()
	return []byte(strings.Join(t.state.lines, ""))
}
