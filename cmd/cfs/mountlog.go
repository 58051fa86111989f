package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"log/syslog"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

const (
	// syslogSocketEnv overrides defaultSyslogSocket.
	syslogSocketEnv     = "CFS_SYSLOG_SOCKET"
	defaultSyslogSocket = "/dev/log"
	// logDirEnv overrides the directory of the default log file.
	logDirEnv      = "CFS_LOG_DIR"
	systemLogDir   = "/var/log/claudefs"
	defaultLogName = "mount.log"
)

// daemonOutput opens the file for the daemon's standard error. Without --log-file it also selects
// syslog if that is available; the file then receives only crash reports.
func (f *mountFlags) daemonOutput(stderr io.Writer) (*os.File, error) {
	if f.logFile != "" {
		return openLogFile(f.logFile)
	}
	if w, err := dialSyslog(); err == nil {
		f.syslog = true
		_ = w.Close() // Nothing was written.
	}
	file, err := openDefaultLog()
	if err == nil {
		return file, nil
	}
	// A mount must not fail because /var is read-only, as it can be during boot.
	if !f.syslog {
		fmt.Fprintf(stderr, "warning: the daemon's log is discarded; use --log-file: %s\n", cli.OneLine(err))
	}
	return openLogFile(os.DevNull)
}

// openLog returns the logger of a mount that this process serves, and a function that closes it.
func (f *mountFlags) openLog(stderr io.Writer) (log *slog.Logger, closeLog func() error, err error) {
	out, closeLog := stderr, func() error { return nil }
	switch {
	case f.syslog:
		w, err := dialSyslog()
		if err != nil {
			return nil, nil, err
		}
		out, closeLog = syslogWriter{w}, w.Close
	case f.logsApartFromStderr():
		file, err := openLogFile(f.logFile)
		if err != nil {
			return nil, nil, err
		}
		out, closeLog = file, file.Close
	}
	if log, err = cli.NewLogger(out, f.logLevel); err != nil {
		_ = closeLog() // Nothing was written.
		return nil, nil, err
	}
	return log, closeLog, nil
}

// logsApartFromStderr reports whether the log goes to a file that is not standard error. A daemon
// that "cfs mount" has started has the file as its standard error, but a supervisor's may not.
func (f *mountFlags) logsApartFromStderr() bool {
	if f.logFile == "" {
		return false
	}
	file, fileErr := os.Stat(f.logFile)
	stderr, stderrErr := os.Stderr.Stat()
	return fileErr != nil || stderrErr != nil || !os.SameFile(file, stderr)
}

// openLogFile creates a private file, because the log names the files of all users.
func openLogFile(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, cfs.E("open the log file", cfs.KindOf(err), err)
	}
	return file, nil
}

// openDefaultLog opens the log file that all of this user's mounts share.
func openDefaultLog() (*os.File, error) {
	dir, err := defaultLogDir()
	if err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	if err != nil {
		return nil, cfs.E("create the log directory", cfs.KindOf(err), err)
	}
	return openLogFile(filepath.Join(dir, defaultLogName))
}

func defaultLogDir() (string, error) {
	if dir := os.Getenv(logDirEnv); dir != "" {
		return dir, nil
	}
	if os.Geteuid() == 0 {
		return systemLogDir, nil
	}
	if state := os.Getenv("XDG_STATE_HOME"); state != "" {
		return filepath.Join(state, "claudefs"), nil
	}
	home, err := os.UserHomeDir()
	return filepath.Join(home, ".local", "state", "claudefs"), err
}

func dialSyslog() (*syslog.Writer, error) {
	socket := cmp.Or(os.Getenv(syslogSocketEnv), defaultSyslogSocket)
	w, err := syslog.Dial("unixgram", socket, syslog.LOG_DAEMON|syslog.LOG_INFO, programName)
	if err != nil {
		return nil, cfs.E("connect to syslog", cfs.KindOf(err), err)
	}
	return w, nil
}

// syslogWriter sends each record of a slog.TextHandler to syslog with the matching severity.
type syslogWriter struct{ w *syslog.Writer }

// Write sends one record. It drops the leading time, which syslog adds itself.
func (s syslogWriter) Write(record []byte) (int, error) {
	_, rest, _ := bytes.Cut(record, []byte(" level="))
	level, text, _ := bytes.Cut(rest, []byte(" "))
	send := s.w.Info
	switch string(level) {
	case slog.LevelDebug.String():
		send = s.w.Debug
	case slog.LevelWarn.String():
		send = s.w.Warning
	case slog.LevelError.String():
		send = s.w.Err
	}
	return len(record), send(string(text))
}
