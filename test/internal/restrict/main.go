// Command restrict runs a command as on a machine that lacks some features. It needs root, and
// affects only the command and its descendants.
//
//	go run ./test/internal/restrict -without FEATURE[,FEATURE...] COMMAND [ARGUMENT...]
//
// The features are:
//
//	root        the command runs as user 65534
//	fuse        /dev/fuse does not exist
//	io_uring    its system calls fail with EPERM
//	namespaces  creating or entering one fails with EPERM
//	all         all of these
//
// Without root, the command gets copy-on-write views of the working directory and Go's build cache,
// and read-only views of GOROOT and the module cache. It compiles nothing again if both users build
// with -trimpath. Changes to the views are held in memory and discarded at the end.
//
// The exit status is the command's, or 125 if it could not start or was killed.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/seccomptest"
)

func main() {
	var without features
	flag.Var(&without, "without", "`features` to remove: "+allFeatures.String()+" or all")
	flag.Parse()
	err := run(without, flag.Args())
	if exit, ok := err.(*exec.ExitError); ok && exit.Exited() {
		os.Exit(exit.ExitCode())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "restrict:", err)
		os.Exit(125)
	}
}

func run(without features, argv []string) error {
	if len(without) == 0 || len(argv) == 0 {
		return errors.New("usage: restrict -without FEATURE[,FEATURE...] COMMAND [ARGUMENT...]")
	}
	if os.Geteuid() != 0 {
		return errors.New("must run as root")
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	// The caller's TMPDIR may be closed to other users.
	dir, err := os.MkdirTemp("/tmp", "claudefs-restrict-")
	if err != nil {
		return err
	}
	defer os.Remove(dir) // It stays empty in this mount namespace.

	result := make(chan error)
	go func() {
		// The mount namespace and the filters belong to this thread, so it is never unlocked.
		runtime.LockOSThread()
		cmd, err := start(without, dir, argv)
		if err != nil {
			result <- err
			return
		}
		go func() {
			for sig := range signals {
				_ = cmd.Process.Signal(sig) // It fails only if the command has exited.
			}
		}()
		result <- cmd.Wait()
	}()
	return <-result
}

// start restricts the calling thread, and starts the command from it. dir is an empty directory.
func start(without features, dir string, argv []string) (*exec.Cmd, error) {
	// With env, the command is looked up in its own PATH, and with its own permissions.
	cmd := exec.Command("env", append([]string{"--"}, argv...)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), testkit.WithoutEnv+"="+without.String())
	// A filter alone needs no mount namespace, in which the caller would not see the command's mounts.
	var s scratch
	if slices.Contains(without, root) || slices.Contains(without, fuse) {
		var err error
		if s, err = newScratch(dir); err != nil {
			return nil, err
		}
	}
	steps := map[feature]func() error{
		root:       func() error { return s.dropRoot(cmd) },
		fuse:       s.hideFUSE,
		ioURing:    func() error { return seccomptest.DenyIOURing(syscall.EPERM) },
		namespaces: seccomptest.DenyNamespaces,
	}
	for _, f := range without {
		if err := steps[f](); err != nil {
			return nil, fmt.Errorf("remove %s: %w", f, err)
		}
	}
	return cmd, cmd.Start()
}
