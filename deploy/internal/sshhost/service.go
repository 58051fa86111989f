package sshhost

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/internal/printable"
)

const (
	// notInstalledStatus is the exit status of a script whose service does not exist.
	notInstalledStatus = 90
	// maxReplyBytes limits a script's output: about 100 bytes for each service.
	maxReplyBytes = 1 << 20
)

// The scripts receive the name of the service as $1, and that of its unit as $2.
const (
	prelude       = `unit=$2 file=` + serviceDir + `/$1; `
	needInstalled = `[ -e "$file.env" ] || exit 90; `

	// The variables come last, because their file marks the service as installed.
	installScript = `path=/etc/systemd/system/$3
mkdir -p "${path%/*}"
printf %s "$4" >"$path.$$"
mv "$path.$$" "$path"
systemctl --quiet --no-reload "$5" "$unit"
systemctl daemon-reload
umask 077
mkdir -p "${file%/*}"
printf %s "$unit" >"$file.$$"
mv "$file.$$" "$file.unit"
cat >"$file.$$"
mv "$file.$$" "$file.env"`
	startScript  = needInstalled + `rm -f "$file.stopped"; systemctl start --no-block "$unit"`
	stopScript   = `[ -e "$file.env" ] || exit 0; : >"$file.stopped"; systemctl stop "$unit"`
	signalScript = needInstalled + `systemctl kill --kill-who=main --signal="$3" "$unit"`

	// The files are read after the units: systemd writes NAME.exit before a unit becomes inactive.
	statusScript = `cd ` + serviceDir + ` 2>/dev/null || exit 0
set --
for file in *.unit; do [ ! -e "$file" ] || set -- "$@" "$(cat "$file")"; done
[ $# -gt 0 ] || exit 0
systemctl show --property=Id,ActiveState,SubState,MainPID,Job "$@"
echo
for file in *.stopped ` + exitDir + `/*.exit; do
  [ -e "$file" ] || continue
  read -r text <"$file" || :
  echo "${file##*/}=$text"
done`
)

// script runs one of the scripts and returns its output.
func (h *Host) script(ctx context.Context, op, script, input string, args ...string) (string, error) {
	var stdout, stderr reply
	err := h.session(ctx, provider.Command{
		Args:  append([]string{"sh", "-ec", prelude + script, "sh"}, args...),
		Stdin: strings.NewReader(input), Stdout: &stdout, Stderr: &stderr,
	})
	exit, failed := errors.AsType[*provider.ExitError](err)
	switch op += " on " + h.cfg.Name; {
	case !failed:
		return stdout.buf.String(), err
	case exit.Status == notInstalledStatus:
		return "", cfs.Errorf(op, cfs.NotFound, "the service is not installed")
	default:
		return "", cfs.Errorf(op, cfs.IO, "%s (%w)", printable.Escape(strings.TrimSpace(stderr.buf.String())), err)
	}
}

// reply collects up to maxReplyBytes.
type reply struct{ buf bytes.Buffer }

func (r *reply) Write(p []byte) (int, error) {
	if r.buf.Len()+len(p) > maxReplyBytes {
		return 0, fmt.Errorf("the reply exceeds %d bytes", maxReplyBytes)
	}
	return r.buf.Write(p)
}

// manage runs a script for one service.
func (h *Host) manage(ctx context.Context, verb, name, script, input string, args ...string) error {
	if err := checkName(name); err != nil {
		return err
	}
	_, err := h.script(ctx, verb+" "+name, script, input, append([]string{name, unitName(name)}, args...)...)
	return err
}

// Install implements provider.Host.
func (h *Host) Install(ctx context.Context, svc provider.Service) error {
	path, unit, err := unitFile(svc)
	if err != nil {
		return err
	}
	env, err := envFile(svc)
	if err != nil {
		return err
	}
	atBoot := "disable"
	if svc.Restart {
		atBoot = "enable"
	}
	return h.manage(ctx, "install", svc.Name, installScript, env, path, unit, atBoot)
}

// Start implements provider.Host.
func (h *Host) Start(ctx context.Context, name string) error {
	return h.manage(ctx, "start", name, startScript, "")
}

// Stop implements provider.Host.
func (h *Host) Stop(ctx context.Context, name string) error {
	return h.manage(ctx, "stop", name, stopScript, "")
}

// Signal implements provider.Host.
func (h *Host) Signal(ctx context.Context, name string, sig syscall.Signal) error {
	return h.manage(ctx, "signal", name, signalScript, "", strconv.Itoa(int(sig)))
}

// Services implements provider.Host.
func (h *Host) Services(ctx context.Context) (map[string]provider.ServiceStatus, error) {
	out, err := h.script(ctx, "list the services", statusScript, "")
	if err != nil {
		return nil, err
	}
	return parseStatus(out), nil
}

// Logs implements provider.Host.
func (h *Host) Logs(ctx context.Context, name string, lines int, follow bool, w io.Writer) error {
	args := []string{"journalctl", "--quiet", "--all", "--lines=" + strconv.Itoa(max(lines, 0))}
	if name == "" {
		args = append(args, "--output=with-unit", "--no-hostname", "--unit=claudefs-*")
	} else {
		if err := h.manage(ctx, "read the log of", name, needInstalled, ""); err != nil {
			return err
		}
		// Unlike --unit, this omits the messages of systemd itself.
		args = append(args, "--output=cat", "_SYSTEMD_UNIT="+unitName(name))
	}
	if follow {
		args = append(args, "--follow")
	}
	// journalctl exits by itself when its output loses its reader.
	err := h.session(ctx, provider.Command{Args: args, Stdout: w, Stderr: w})
	if follow && ctx.Err() != nil {
		return nil
	}
	return err
}
