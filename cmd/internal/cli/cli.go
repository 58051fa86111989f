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
	ends := []os.Signal{syscall.SIGINT, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // by nohup(1)
		ends = append(ends, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), ends...)
	defer stop()
	context.AfterFunc(ctx, func() { time.AfterFunc(impatientAfter, stop) })
	return Run(ctx, root, os.Stderr)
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
	root.SilenceErrors, root.SilenceUsage, root.DisableSuggestions = true, true, true
	root.CompletionOptions.DisableDefaultCmd = true
	root.SetFlagErrorFunc(flagError)
	addVersion(root)
	started := false
	prepare(root, &started)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return ExitOK
	}
	fmt.Fprintf(stderr, "%s: %s\n", cmd.CommandPath(), OneLine(err))
	var remote *wire.RemoteError
	if !started || cfs.KindOf(err) == cfs.Usage && !errors.As(err, &remote) { // a server's refusal is no fault of the command line
		return ExitUsage
	}
	return ExitFailed
}

// prepare normalizes the flags of cmd and its subcommands, makes each command without an action
// require a subcommand, and sets *started when an action starts.
func prepare(cmd *cobra.Command, started *bool) {
	NormalizeFlags(cmd.Flags())
	NormalizeFlags(cmd.PersistentFlags())
	if !cmd.Runnable() {
		cmd.Args = cobra.ArbitraryArgs
		cmd.RunE = func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				return cfs.Errorf("", cfs.Usage, "unknown command %q: want one of %s", args[0], childNames(c))
			}
			return cfs.Errorf("", cfs.Usage, "missing command: one of %s", childNames(c))
		}
	}
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(c *cobra.Command, args []string) error {
			*started = true
			return run(c, args)
		}
	}
	for _, child := range cmd.Commands() {
		prepare(child, started)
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

// OneLine is an error's text without line breaks, and without the kind's own
// word where the kind is Usage, because the exit status says that.
func OneLine(err error) string {
	text := err.Error()
	if cfs.KindOf(err) == cfs.Usage {
		text = strings.Replace(text, cfs.Usage.Error()+": ", "", 1)
	}
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' }), "; ")
}

// Usage is a wrong command line: flag (or argument) and what is wrong with it.
func Usage(flag, format string, args ...any) error {
	return cfs.Errorf(flag, cfs.Usage, format, args...)
}

// NewLogger logs text to w from the level named debug, info, warn or error on.
func NewLogger(w io.Writer, level string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, Usage("--log-level", "%q is none of debug, info, warn, error", level)
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: l})), nil
}
