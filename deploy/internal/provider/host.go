package provider

import (
	"context"
	"fmt"
	"io"
	"syscall"
	"time"
)

// Host runs commands and services as root on one instance, whose host name is the node's. The
// programs of ClaudeFS are on its PATH, /etc/hosts is writable, topology.StateDir exists, and a
// storage host has topology.DataDir and a setting for its device.
//
// While an instance is booting, unreachable or gone, the methods return an error of the kind
// cfs.Unavailable. A Host is safe for concurrent use.
type Host interface {
	// Run runs a command until it exits. If the status is not 0, the error is an *ExitError. If ctx
	// ends first, Run kills the command and its children.
	Run(ctx context.Context, cmd Command) error

	// Install stores the definition of a service, and replaces any earlier one. It does not affect a
	// running process.
	Install(ctx context.Context, svc Service) error

	// Start starts an installed service unless it is running. It does not wait until it is ready.
	Start(ctx context.Context, name string) error

	// Stop ends a service with SIGTERM, or with SIGKILL after StopTimeout, and waits for it. The
	// service is then Stopped. Stop ignores a service that is not installed.
	Stop(ctx context.Context, name string) error

	// Signal sends a signal to the main process of a service.
	Signal(ctx context.Context, name string, sig syscall.Signal) error

	// Services returns the status of each installed service, by name.
	Services(ctx context.Context) (map[string]ServiceStatus, error)

	// Logs writes the last lines of a service's output, or of all services if name is empty. If
	// follow is set, it continues until ctx ends, and then returns nil.
	Logs(ctx context.Context, name string, lines int, follow bool, w io.Writer) error
}

// Command is a program to run. Nil streams are empty or discarded.
type Command struct {
	Args           []string // no shell interprets them
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// ExitError reports a command's non-zero exit status.
type ExitError struct{ Status int }

// Error implements error.
func (e *ExitError) Error() string { return fmt.Sprintf("exit status %d", e.Status) }

// StopTimeout is how long a service may take to end after SIGTERM, unless its packaged unit has
// another limit.
const StopTimeout = 30 * time.Second

// Service is a long-running program. When its main process exits, the host kills its others.
type Service struct {
	Name string   `json:"name"`
	Args []string `json:"args"`
	// Env holds NAME=VALUE pairs. They may be secrets, so only root can read them.
	Env []string `json:"env,omitempty"`
	// Notify is set if the program reports readiness by sd_notify(3).
	Notify bool `json:"notify,omitempty"`
	// Watchdog, if not zero, is how long a ready service may omit WATCHDOG=1 before it is killed.
	Watchdog time.Duration `json:"watchdog,omitempty"`
	// Restart makes the host restart the service after an exit and after a reboot. Only the
	// supervisor needs it, because it restarts the others.
	Restart bool `json:"restart,omitempty"`
}

// State is the state of a service.
type State string

// The states of a service.
const (
	Starting State = "starting" // running, but not ready yet
	Running  State = "running"
	Dead     State = "dead"    // never started, exited with any status, or killed by the watchdog
	Stopped  State = "stopped" // ended by Host.Stop
)

// ServiceStatus describes an installed service.
type ServiceStatus struct {
	State State `json:"state"`
	PID   int   `json:"pid,omitempty"`
	// Exit says how a Dead service ended, such as "exit status 2" or "watchdog timeout". It is empty
	// if the service has not run since the host booted.
	Exit string `json:"exit,omitempty"`
}
