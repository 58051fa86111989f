package synchook

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"sync/atomic"
	"time"
)

const (
	// startTimeout and exitTimeout bound the waits for the helper, which normally take milliseconds.
	startTimeout = 10 * time.Second
	exitTimeout  = 10 * time.Second
)

// Hook makes sync(2) wait for a function. Its methods accept a nil Hook, and are safe for
// concurrent use.
type Hook struct {
	onSync func(context.Context)
	log    *slog.Logger

	ctx     context.Context // ends at Close, or when the helper exits
	cancel  context.CancelFunc
	started atomic.Bool // Earlier flushes are the helper's own.
	flushes atomic.Int64

	input  io.WriteCloser // The helper exits at its end.
	lines  chan string    // of the helper's output
	exited chan struct{}
}

// Start returns once sync(2) waits for onSync. Calls of onSync do not overlap, and one may serve
// several callers. It must return when its context ends. point appears in the helper's arguments.
func Start(point string, onSync func(context.Context), log *slog.Logger) (*Hook, error) {
	// A program that omits RunHelper would otherwise start copies of itself without end.
	if os.Args[0] == helperName {
		return nil, errors.New("the program's main function does not call RunHelper")
	}
	h := &Hook{onSync: onSync, log: log, lines: make(chan string), exited: make(chan struct{})}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	if err := h.startHelper(point); err != nil {
		h.cancel()
		return nil, err
	}
	if err := h.handshake(); err != nil {
		h.Close()
		return nil, err
	}
	h.started.Store(true)
	return h, nil
}

func (h *Hook) startHelper(point string) error {
	root, err := serveBacking(h.flush, h.log)
	if err != nil {
		return err
	}
	defer root.Close()
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{helperName, point}, Dir: "/", Env: []string{"GOMAXPROCS=1"},
		ExtraFiles: []*os.File{root},
	}
	if h.input, err = cmd.StdinPipe(); err != nil {
		return err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	go h.watch(cmd, output)
	return nil
}

// watch delivers the helper's output, and waits for its exit.
func (h *Hook) watch(helper *exec.Cmd, output io.Reader) {
	defer close(h.exited)
	for lines := bufio.NewScanner(output); lines.Scan(); {
		select {
		case h.lines <- lines.Text():
		case <-h.ctx.Done():
		}
	}
	unexpected := h.Active()
	// A killed helper closes its output and then unmounts, which waits for a sync(2) in progress.
	h.cancel()
	if err := helper.Wait(); unexpected {
		h.log.Warn("sync(2) no longer commits this mount: its helper process has exited", "err", err)
	}
}

// handshake waits for the helper's mount, and checks that syncing it arrives here.
func (h *Hook) handshake() error {
	if err := h.expect(replyMounted); err != nil {
		return err
	}
	before := h.flushes.Load()
	if _, err := fmt.Fprintln(h.input); err != nil {
		return err
	}
	if err := h.expect(replySynced); err != nil {
		return err
	}
	if h.flushes.Load() == before {
		return errors.New("the kernel does not flush the device of a clean file system")
	}
	return nil
}

func (h *Hook) expect(reply string) error {
	select {
	case line := <-h.lines:
		if line != reply {
			return errors.New(line)
		}
		return nil
	case <-h.ctx.Done():
		return errors.New("the helper process has exited")
	case <-time.After(startTimeout):
		return errors.New("the helper process does not respond")
	}
}

func (h *Hook) flush() {
	h.flushes.Add(1)
	if h.Active() {
		h.onSync(h.ctx)
	}
}

// Active reports whether sync(2) waits for the hook.
func (h *Hook) Active() bool { return h != nil && h.started.Load() && h.ctx.Err() == nil }

// Close releases the waiting callers, and removes the device. It may be called again.
func (h *Hook) Close() {
	if h == nil {
		return
	}
	h.cancel()
	_ = h.input.Close() // The helper may have exited.
	// The unmount writes to the device. If this process exited first, the kernel would log I/O errors.
	select {
	case <-h.exited:
	case <-time.After(exitTimeout):
		h.log.Warn("the helper process for sync(2) has not exited yet")
	}
}
