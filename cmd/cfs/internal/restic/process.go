package restic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxLineBytes bounds a line of output. The list of snapshots is one line.
	maxLineBytes = 256 << 20
	// exitTimeout is how long an interrupted restic may take to remove its lock.
	exitTimeout = 15 * time.Second
	// lockTimeout is how long a command waits for another one's lock.
	lockTimeout = time.Hour
	// retagLockTimeout replaces it for Retag, which waits for all other backups and restores to end.
	retagLockTimeout = 24 * time.Hour
	// maxArgumentBytes is about the most that a list of arguments adds to a command line.
	maxArgumentBytes = 64 << 10
	// maxOpenAttempts limits restic's attempts to open a repository, which would last 15 minutes.
	maxOpenAttempts = 5
)

// The errors for restic's exit statuses.
var (
	ErrIncomplete   = errors.New("some files could not be read")
	ErrFilesFailed  = errors.New("restic could not restore some files")
	ErrNoRepository = errors.New("there is no restic repository at this location")

	errLocked   = errors.New("another restic process has locked the repository")
	errPassword = errors.New("wrong repository password: check RESTIC_PASSWORD, RESTIC_PASSWORD_FILE or RESTIC_PASSWORD_COMMAND")
	exitErrors  = map[int]error{3: ErrIncomplete, 10: ErrNoRepository, 11: errLocked, 12: errPassword}
)

// message is a line of restic's output.
type message struct {
	Summary
	Type          string `json:"message_type"`
	Text          string `json:"message"`
	TotalBytes    uint64 `json:"total_bytes"`
	BytesDone     uint64 `json:"bytes_done"`
	BytesRestored uint64 `json:"bytes_restored"`
	Item          string `json:"item"`
	Error         struct {
		Message string `json:"message"`
	} `json:"error"`
}

// parseMessage also accepts plain text, which restic mixes with JSON.
func parseMessage(line []byte) message {
	var m message
	switch err := json.Unmarshal(line, &m); {
	case err != nil && bytes.HasPrefix(line, []byte("Fatal: ")):
		return message{Type: "exit_error", Text: string(line)}
	case err != nil || m.Type == "":
		return message{Text: string(line)}
	case m.Type == "error":
		m.Text = strings.TrimPrefix(m.Item+": "+m.Error.Message, ": ")
	}
	return m
}

// lineWriter calls handle for each line that is not blank, with mu held.
type lineWriter struct {
	mu      *sync.Mutex
	handle  func([]byte)
	partial []byte
}

// Write implements io.Writer.
func (w *lineWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for piece := range bytes.Lines(p) {
		if len(w.partial)+len(piece) > maxLineBytes {
			return 0, fmt.Errorf("a line of output exceeds %d bytes", maxLineBytes)
		}
		if w.partial = append(w.partial, piece...); piece[len(piece)-1] != '\n' {
			break
		}
		if line := bytes.TrimSpace(w.partial); len(line) > 0 {
			w.handle(line)
		}
		w.partial = w.partial[:0]
	}
	return len(p), nil
}

// run runs restic in dir, and passes the lines of its standard output to handle.
func (r *Repository) run(ctx context.Context, dir string, handle func([]byte), args ...string) error {
	var mu sync.Mutex
	var fatal string
	var attempts int
	running, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	cmd := exec.CommandContext(running, r.cfg.Program, args...)
	cmd.Dir, cmd.Env, cmd.WaitDelay = dir, r.env, exitTimeout
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Stdout = &lineWriter{mu: &mu, handle: handle}
	cmd.Stderr = &lineWriter{mu: &mu, handle: func(line []byte) {
		m := parseMessage(line)
		if strings.HasPrefix(m.Text, "Stat(<config/>) returned error") {
			_, cause, _ := strings.Cut(m.Text, ": ")
			if attempts++; strings.Contains(cause, "bucket does not exist") {
				abort(ErrNoRepository)
			} else if attempts >= maxOpenAttempts {
				abort(fmt.Errorf("cannot open the repository: %s", cause))
			}
		}
		if m.Type == "error" && r.failed != nil {
			r.failed(m.Item)
		}
		if m.Type == "exit_error" {
			fatal = strings.Join(strings.Fields(strings.TrimPrefix(m.Text, "Fatal: ")), " ")
		} else if m.Text != "" && running.Err() == nil {
			r.cfg.Warn("restic: " + m.Text)
		}
	}}
	// If restic outlived this process and its mount, it would save a snapshot that lacks files. The
	// kernel sends the signal when the parent thread ends.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := cmd.Run()
	switch known := exitErrors[cmd.ProcessState.ExitCode()]; {
	case err == nil:
		return nil
	case known != nil && (known != ErrIncomplete || args[0] == "backup"):
		return known
	case ctx.Err() != nil:
		return cfs.ContextError(ctx, "")
	case running.Err() != nil:
		return context.Cause(running)
	}
	return fmt.Errorf("restic %s: %s", args[0], cmp.Or(fatal, err.Error()))
}

// runLocking is run for a command that locks the repository. It removes the locks of dead
// processes, and waits for the others.
func (r *Repository) runLocking(ctx context.Context, dir string, handle func([]byte), args ...string) error {
	return r.runWaiting(ctx, lockTimeout, dir, handle, args...)
}

// runWaiting is runLocking with a given limit on the wait.
func (r *Repository) runWaiting(ctx context.Context, wait time.Duration, dir string, handle func([]byte), args ...string) error {
	if err := r.run(ctx, dir, handle, args...); !errors.Is(err, errLocked) {
		return err
	}
	r.cfg.Warn(fmt.Sprintf("the repository is locked: removing stale locks, and waiting up to %v for others", wait))
	if err := r.run(ctx, "", func([]byte) {}, "unlock"); err != nil {
		return err
	}
	return r.run(ctx, dir, handle, append(args, "--retry-lock="+wait.String())...)
}
