package query

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/queryproto"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	programName = "cfs-query"
	// maxStderrBytes is enough for the first lines of a crash report.
	maxStderrBytes = 1024
)

// ErrNotInstalled is wrapped by the errors of an Engine that cannot find cfs-query.
var ErrNotInstalled = errors.New("cfs-query is not installed")

// allocationFailure matches the last words of a child that ran into its memory limit.
var allocationFailure = regexp.MustCompile(`out of memory|cannot allocate memory|bad_alloc|OutOfMemory|pthread_create failed`)

// Available returns nil if cfs-query is installed, and otherwise an error that says how to get it.
func (e *Engine) Available() error {
	_, err := e.program()
	return err
}

// program returns the absolute path of cfs-query.
func (e *Engine) program() (string, error) {
	candidates := []string{e.cfg.Program}
	where := "at the path of --query-program"
	if e.cfg.Program == "" {
		candidates, where = []string{programName}, "beside cfs or in PATH"
		if self, err := os.Executable(); err == nil {
			candidates = []string{filepath.Join(filepath.Dir(self), programName), programName}
		}
	}
	for _, name := range candidates {
		if path, err := exec.LookPath(name); err == nil {
			return filepath.Abs(path)
		}
	}
	return "", cfs.Errorf("", cfs.Unsupported, `%w %s on the machine of cfs mgmt: install the package claudefs-query, or install g++ and run "make build"`,
		ErrNotInstalled, where)
}

// run starts a child with the given files, and returns its result.
func (e *Engine) run(ctx context.Context, req queryproto.Request, files []*os.File) (*Result, error) {
	program, err := e.program()
	if err != nil {
		return nil, err
	}
	req.Files, req.MemoryBytes = len(files), e.cfg.MemoryBytes
	input, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	var stderr prefixBuffer
	cmd := exec.CommandContext(ctx, program, req.Args()...)
	cmd.Stdin, cmd.Stderr, cmd.ExtraFiles, cmd.Env, cmd.Dir = bytes.NewReader(input), &stderr, files, []string{}, "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	// The kernel sends Pdeathsig when the starting thread exits, so no other goroutine may have it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err = cmd.Start(); err != nil {
		return nil, e.explain(ctx, req.Caller, err)
	}
	result, err := queryproto.Decode(stdout, req.MaxRows)
	_ = cmd.Process.Kill() // It may have exited.
	exit := cmd.Wait()
	if errors.Is(err, queryproto.ErrMalformed) {
		kind := cfs.IO
		if allocationFailure.Match(stderr) {
			kind = cfs.NoSpace
		}
		err = cfs.Errorf("", kind, "%s ended without a result (%v; %v): %s", programName, exit, err, []byte(stderr))
	}
	if err != nil {
		return nil, e.explain(ctx, req.Caller, err)
	}
	return result, nil
}

// explain turns the failure of a child into an error for the caller.
func (e *Engine) explain(ctx context.Context, caller cfs.Cred, err error) error {
	if ctx.Err() != nil {
		return cfs.E("", cfs.ContextKind(ctx.Err()), context.Cause(ctx))
	}
	if failure, ok := errors.AsType[*cfs.Error](err); ok {
		switch failure.Kind {
		case cfs.Invalid, cfs.NotFound, cfs.Access, cfs.TooLarge, cfs.Unsupported:
			return err
		case cfs.NoSpace:
			return cfs.Errorf("", cfs.TooLarge, "the query exceeded the memory limit of %s (cfs mgmt --query-memory)", units.Format(e.cfg.MemoryBytes))
		}
	}
	return e.internalError(caller, fmt.Errorf("run %s: %w", programName, err))
}

// prefixBuffer keeps the first maxStderrBytes that are written to it.
type prefixBuffer []byte

func (b *prefixBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), maxStderrBytes-len(*b))]...)
	return len(p), nil
}
