package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/printable"
)

// maxLogBytes is the size at which a log on the orchestrator becomes NAME.1.
const maxLogBytes = 8 << 20

// logFile is the path of a log on this host. Writes must not be concurrent.
type logFile string

func (l logFile) Write(p []byte) (int, error) {
	path := string(l)
	err := os.MkdirAll(filepath.Dir(path), 0o755)
	if info, statErr := os.Stat(path); statErr == nil && info.Size() >= maxLogBytes {
		err = os.Rename(path, path+".1")
	}
	if err != nil {
		return 0, err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return 0, err
	}
	n, err := f.Write(p)
	return n, errors.Join(err, f.Close())
}

// tee returns a logger that writes to log and to the file.
func (l logFile) tee(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(log.Handler(), slog.NewTextHandler(l, nil)))
}

// appendLog appends standard input to the log args[0].
func appendLog(_ context.Context, args []string) error {
	if len(args) != 1 {
		return cfs.Errorf("", cfs.Usage, "want the path of a log")
	}
	_, err := io.Copy(logFile(args[0]), os.Stdin)
	return err
}

// remoteLog appends lines to a log on the orchestrator. It buffers them until host is set. After a
// failure, it warns and drops the rest.
type remoteLog struct {
	ctx     context.Context
	host    provider.Host
	path    string
	warn    func(string)
	pending []byte
	failed  bool
}

func (l *remoteLog) Write(p []byte) (int, error) {
	if l.failed {
		return len(p), nil
	}
	l.pending = fmt.Appendf(l.pending, "%s %s", time.Now().UTC().Format(time.RFC3339), p)
	if l.host != nil {
		// The log also records an interruption.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(l.ctx), hostTimeout)
		defer cancel()
		_, err := provider.Pipe(ctx, l.host, l.pending, "cfs-dev", "helper", "log", l.path)
		if l.pending, l.failed = nil, err != nil; l.failed {
			l.warn("cannot write " + l.path + ": " + printable.Error(err))
		}
	}
	return len(p), nil
}

// finish logs the outcome of a command.
func (l *remoteLog) finish(command string, err error) {
	if err != nil {
		fmt.Fprintf(l, "%s failed: %s\n", command, printable.Error(err))
	} else {
		fmt.Fprintf(l, "%s succeeded\n", command)
	}
}

// agentLogs has the logs on the orchestrator, by their names in lower case.
var agentLogs = map[string]string{
	"a9": topology.ValidationLog, "bootstrap": topology.BootstrapLog, "supervisor": topology.SupervisorLog, "watchdog": topology.WatchdogLog,
}

func (c *Cluster) tailAgentLog(ctx context.Context, path string, opts LogOptions, w io.Writer) error {
	h, err := c.op.Orchestrator(ctx)
	if err != nil {
		return err
	}
	args := []string{"tail", "-n", strconv.Itoa(opts.Lines), path}
	if opts.Follow {
		args = append(args, "-F")
	}
	err = h.Run(ctx, provider.Command{Args: args, Stdout: w, Stderr: w})
	if opts.Follow && ctx.Err() != nil {
		return nil
	}
	return err
}
