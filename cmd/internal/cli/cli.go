package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire"
)

// The exit statuses.
const (
	ExitOK     = 0
	ExitFailed = 1
	ExitUsage  = 2
)

// impatientAfter is when another signal ends the process at once. Before that it is the same one again: timeout(1) signals a
// process and its group.
const impatientAfter = time.Second

// Main runs a command line until it ends or a signal (SIGINT, SIGTERM, SIGHUP) cancels its
// context, prints an error as one line and returns the exit status. A second
// signal, impatientAfter the first, ends the process at once.
func Main(root *cobra.Command) int {
	forbidCoreDumps()
	ends := []os.Signal{syscall.SIGINT, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // by nohup(1)
		ends = append(ends, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), ends...)
	defer stop()
	context.AfterFunc(ctx, func() { time.AfterFunc(impatientAfter, stop) })
	return run(ctx, root, os.Stderr, func() {
		if root.HasSubCommands() { // Other programs call ApplySettings in their action.
			_ = os.Setenv(NoConfigEnv, "1")
		}
	})
}

// PauseBySignal pauses something at each SIGUSR1, and lets it go on at each SIGUSR2, until ctx ends.
func PauseBySignal(ctx context.Context, pause func(bool)) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2)
	defer signal.Stop(signals)
	for {
		select {
		case s := <-signals:
			pause(s == syscall.SIGUSR1)
		case <-ctx.Done():
			return
		}
	}
}

// Run is Main with the context and standard error given.
func Run(ctx context.Context, root *cobra.Command, stderr io.Writer) int {
	return run(ctx, root, stderr, func() {})
}

// run calls beforeAction when the command line has been parsed and validated.
func run(ctx context.Context, root *cobra.Command, stderr io.Writer, beforeAction func()) int {
	root.SilenceErrors, root.SilenceUsage, root.DisableSuggestions = true, true, true
	showDefaultsInDays(root)
	if root.HasSubCommands() || strings.HasPrefix(root.Name(), "cfs-") { // not a mount helper
		useSettings(root)
		addManual(root)
	} else {
		root.CompletionOptions.DisableDefaultCmd = true
	}
	root.SetFlagErrorFunc(flagError)
	interceptVersion := addVersion(root)
	started := false
	prepare(root, func() {
		started = true
		beforeAction()
	})
	warnOfRepeatedFlags(root, stderr)
	interceptVersion()
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil || errors.Is(err, errVersionShown) {
		return ExitOK
	}
	fmt.Fprintf(stderr, "%s: %s\n", cmd.CommandPath(), strings.TrimPrefix(OneLine(err), cmd.Name()+": "))
	var remote *wire.RemoteError
	if !started || cfs.KindOf(err) == cfs.Usage && !errors.As(err, &remote) { // a server's refusal is no fault of the command line
		return ExitUsage
	}
	return ExitFailed
}

// prepare normalizes the flags of cmd and its subcommands, makes each command without an action
// require a subcommand, rewords cobra's usage errors, and calls start before any action.
func prepare(cmd *cobra.Command, start func()) {
	NormalizeFlags(cmd.Flags())
	NormalizeFlags(cmd.PersistentFlags())
	if !cmd.Runnable() {
		cmd.Args = cobra.ArbitraryArgs
		cmd.RunE = func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				return unknownCommand(c, args[0])
			}
			return cfs.Errorf("", cfs.Usage, "missing command: one of %s", childNames(c))
		}
	}
	if cmd.Args != nil {
		cmd.Args = explainArgs(cmd.Args)
	}
	applySettings := cmd.PreRunE
	cmd.PreRunE = func(c *cobra.Command, args []string) error {
		if applySettings != nil {
			if err := applySettings(c, args); err != nil {
				return err
			}
		}
		return checkRequired(c)
	}
	if action := cmd.RunE; action != nil {
		cmd.RunE = func(c *cobra.Command, args []string) error {
			start()
			return action(c, args)
		}
	}
	for _, child := range cmd.Commands() {
		prepare(child, start)
	}
}

func childNames(cmd *cobra.Command) string {
	var names []string
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			names = append(names, c.Name())
		}
	}
	return strings.Join(names, ", ")
}

// OneLine returns an error's text as one line that is safe to print on a terminal.
func OneLine(err error) string { return printable.Error(err) }

// Usage is a wrong command line: flag (or argument) and what is wrong with it.
func Usage(flag, format string, args ...any) error {
	return cfs.Errorf(flag, cfs.Usage, format, args...)
}

// NewLogger logs text to w from the level named debug, info, warn or error on.
func NewLogger(w io.Writer, level string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, Usage("--log-level", "invalid level %q: want debug, info, warn or error", level)
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: l})), nil
}
