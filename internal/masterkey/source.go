package masterkey

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	// commandTimeout bounds a key command, which may have to query a key server.
	commandTimeout = 30 * time.Second
	// credentialsEnv names the directory in which systemd passes credentials to a service.
	credentialsEnv = "CREDENTIALS_DIRECTORY"
)

// Source says where a key comes from. At most one field is set.
type Source struct {
	File       string
	Credential string // the name of a systemd credential
	Command    string // a shell command that prints the key
}

// Options are the sources of a ring's keys.
type Options struct {
	Source
	Previous Source // the key that Source replaces
}

// Load reads the keys. It returns nil if no source is set. Key files must lie outside dataDir,
// unless that is empty.
func (o Options) Load(ctx context.Context, dataDir string) (*Ring, error) {
	current, err := o.Source.Load(ctx, "master key", dataDir)
	if err != nil {
		return nil, err
	}
	previous, err := o.Previous.Load(ctx, "previous master key", dataDir)
	switch {
	case err != nil:
		return nil, err
	case current == nil && previous == nil:
		return nil, nil
	case current == nil:
		return nil, errors.New("a previous master key was given without a new one: encryption cannot be turned off")
	case previous == nil:
		return NewRing(current), nil
	}
	return NewRing(current, previous), nil
}

// Load reads one key, or returns nil if s is empty. Errors call the key what.
func (s Source) Load(ctx context.Context, what, dataDir string) (*Key, error) {
	var data []byte
	var err error
	switch s {
	case Source{}:
		return nil, nil
	case Source{File: s.File}:
		what += " file " + s.File
		data, err = readFile(ctx, s.File, dataDir)
	case Source{Credential: s.Credential}:
		what += " credential " + s.Credential
		data, err = readCredential(ctx, s.Credential)
	case Source{Command: s.Command}:
		what += " command" // The command line may contain a secret.
		data, err = runCommand(ctx, s.Command)
	default:
		err = errors.New("more than one source was given: choose a file, a credential or a command")
	}
	var key *Key
	if err == nil {
		key, err = Parse(data)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	return key, nil
}

// readFile reads a key file. It may be a pipe, whose writer can take any time.
func readFile(ctx context.Context, path, dataDir string) ([]byte, error) {
	if dataDir != "" && isInside(path, dataDir) {
		return nil, fmt.Errorf("the key must not be inside the data directory %s, which it protects", dataDir)
	}
	var data []byte
	done := make(chan error, 1)
	go func() {
		f, err := hostfs.Open(path)
		if err == nil {
			data, err = io.ReadAll(io.LimitReader(f, maxInputBytes+1))
			err = errors.Join(err, f.Close())
		}
		done <- err
	}()
	select {
	case err := <-done:
		if pathErr, ok := errors.AsType[*os.PathError](err); ok {
			return nil, pathErr.Err
		}
		return data, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// isInside reports whether the file at path lies below dir, after following symbolic links.
func isInside(path, dir string) bool {
	dirInfo, err := os.Stat(dir)
	if err != nil {
		return false
	}
	if path, err = filepath.Abs(path); err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	for err == nil && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		if info, err := os.Stat(path); err == nil && os.SameFile(info, dirInfo) {
			return true
		}
	}
	return false
}

func readCredential(ctx context.Context, name string) ([]byte, error) {
	dir := os.Getenv(credentialsEnv)
	switch {
	case strings.Contains(name, "/"):
		return nil, errors.New("want the name of a credential, not a path")
	case dir == "":
		return nil, fmt.Errorf("$%s is not set: add LoadCredential= or LoadCredentialEncrypted= to the systemd unit", credentialsEnv)
	}
	return readFile(ctx, filepath.Join(dir, name), "")
}

func runCommand(ctx context.Context, command string) ([]byte, error) {
	ctx, stop := context.WithTimeout(ctx, commandTimeout)
	defer stop()
	stdout, stderr := &cappedBuffer{onFull: stop}, &cappedBuffer{onFull: func() {}}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // The command may leave an agent running that holds its pipes.
	err := cmd.Run()
	switch message := bytes.TrimSpace(stderr.data); {
	case err == nil, errors.Is(err, exec.ErrWaitDelay), len(stdout.data) > maxInputBytes:
		return stdout.data, nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, fmt.Errorf("no result within %s", commandTimeout)
	case len(message) > 0:
		return nil, fmt.Errorf("%w: %.300q", err, message)
	}
	return nil, err
}

// cappedBuffer keeps the first maxInputBytes+1 bytes, and calls onFull when it has them.
type cappedBuffer struct {
	data   []byte
	onFull func()
}

func (b *cappedBuffer) Write(p []byte) (int, error) {
	b.data = append(b.data, p[:min(len(p), maxInputBytes+1-len(b.data))]...)
	if len(b.data) > maxInputBytes {
		b.onFull()
	}
	return len(p), nil
}
