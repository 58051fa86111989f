package local

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/internal/ctxtime"
)

// A service's log is a text file. Each line starts with a time of fixed width, which orders the
// lines of different services. A full file is renamed and replaces the previous one.
const (
	logSuffix    = ".log"
	oldSuffix    = ".1"
	stampLayout  = "2006-01-02T15:04:05.000000Z "
	maxLogBytes  = 8 << 20
	maxLineBytes = 48 << 10 // longer lines are split, as journald does
)

// logFile appends to a service's log.
type logFile struct {
	path     string
	maxBytes int64

	mu   sync.Mutex
	file *os.File
}

// append adds a line. It drops the line if the disk is full, since that must not stop the service.
func (l *logFile) append(line []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.file == nil {
		var err error
		if l.file, err = os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600); err != nil {
			return
		}
	}
	_, _ = l.file.Write(slices.Concat([]byte(time.Now().UTC().Format(stampLayout)), line, []byte("\n")))
	if size, _ := l.file.Seek(0, io.SeekCurrent); size >= l.maxBytes {
		l.file.Close()
		l.file = nil
		_ = os.Rename(l.path, l.path+oldSuffix)
	}
}

// lineWriter splits a stream into the lines of a log.
type lineWriter struct {
	log     *logFile
	partial []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	for _, b := range p {
		if b == '\n' || len(w.partial) == maxLineBytes {
			w.log.append(w.partial)
			w.partial = w.partial[:0]
		}
		if b != '\n' {
			w.partial = append(w.partial, b)
		}
	}
	return len(p), nil
}

func (w *lineWriter) flush() {
	if len(w.partial) > 0 {
		w.log.append(w.partial)
	}
}

type logLine struct{ stamp, service, text string }

// logReader reads a service's log across rotations.
type logReader struct {
	service string
	path    string
	file    *os.File
	partial []byte
}

// read returns the lines that are new since the last call. A reader that falls behind by more than
// one file misses lines.
func (r *logReader) read() ([]logLine, error) {
	data := bytes.NewBuffer(r.partial)
	if r.file == nil {
		r.file, _ = os.Open(r.path + oldSuffix) // exists only after a rotation
	}
	for {
		if r.file != nil {
			// A file that has been renamed is complete, so this check comes before the read.
			info, err := r.file.Stat()
			named, _ := os.Stat(r.path)
			if err == nil {
				_, err = data.ReadFrom(r.file)
			}
			if err != nil {
				return nil, err
			}
			if os.SameFile(info, named) {
				break
			}
		}
		next, err := os.Open(r.path)
		if errors.Is(err, fs.ErrNotExist) {
			break
		} else if err != nil {
			return nil, err
		}
		r.file.Close()
		r.file = next
	}
	var lines []logLine
	r.partial = nil
	for line := range strings.Lines(data.String()) {
		if !strings.HasSuffix(line, "\n") {
			r.partial = []byte(line)
		} else if len(line) > len(stampLayout) {
			lines = append(lines, logLine{line[:len(stampLayout)], r.service, line[len(stampLayout):]})
		}
	}
	return lines, nil
}

// logSet reads the log of one service, or of all if service is empty.
type logSet struct {
	dir, service string
	readers      map[string]*logReader
}

// read returns the new lines in the order of their times.
func (s *logSet) read() ([]logLine, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		name, ok := strings.CutSuffix(strings.TrimSuffix(e.Name(), oldSuffix), logSuffix)
		if ok && s.readers[name] == nil && (s.service == "" || s.service == name) {
			s.readers[name] = &logReader{service: name, path: filepath.Join(s.dir, name+logSuffix)}
		}
	}
	var all []logLine
	for _, r := range s.readers {
		lines, err := r.read()
		if err != nil {
			return nil, err
		}
		all = append(all, lines...)
	}
	if len(s.readers) > 1 {
		slices.SortStableFunc(all, func(a, b logLine) int { return cmp.Compare(a.stamp, b.stamp) })
	}
	return all, nil
}

// writeLogs implements provider.Host's Logs. If it writes all services, each line starts with the
// name of its service.
func writeLogs(ctx context.Context, dir, service string, last int, follow bool, w io.Writer) error {
	set := &logSet{dir: dir, service: service, readers: map[string]*logReader{}}
	defer func() {
		for _, r := range set.readers {
			r.file.Close()
		}
	}()
	out := bufio.NewWriter(w)
	lines, err := set.read()
	lines = lines[len(lines)-min(max(last, 0), len(lines)):]
	for ; err == nil; lines, err = set.read() {
		for _, line := range lines {
			if service == "" {
				out.WriteString(line.service + ": ")
			}
			out.WriteString(line.text)
		}
		if err := out.Flush(); err != nil || !follow {
			return err
		}
		if ctxtime.Sleep(ctx, pollInterval) != nil {
			return nil
		}
	}
	return err
}
