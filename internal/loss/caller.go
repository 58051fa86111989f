package loss

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/boottime"
)

// Writer is the user and the control group of a process. The zero value is an unknown writer.
type Writer struct {
	User  cfs.User
	Group uint32 // a hash of the control group's path, or 0 if that is unknown
}

func (w Writer) isKnown() bool { return w.User != cfs.AnyUser && w.Group != 0 }

// Job identifies the processes that get an error once between them. It is the ID of their oldest
// process, or one of the constants. Logs store the values.
type Job uint32

const (
	// LaterSessions are the processes whose session, as of setsid(2), began after the loss. They
	// cannot have written what was lost.
	LaterSessions Job = 0
	// HiddenJobs are the callers that the front end cannot tell apart.
	HiddenJobs = ^Job(0)
	// Detached is a flag for a session that a job has begun after the loss, with its own user and
	// control group. It belongs to that job if the loss is known to be theirs, and otherwise to
	// LaterSessions. Logs do not store it, and no process ID has this bit.
	Detached Job = 1 << 30
)

// tick is the unit of the start times in /proc/PID/stat.
const tick = 10 * time.Millisecond

// Ticks returns the start time that a process would have if it started now.
func Ticks() uint64 { return uint64(boottime.New().Now() / int64(tick)) }

// Caller is the process on whose behalf a front end calls the client. Writer and Job may read
// /proc, which can wait for that process's other requests, so no lock may be held during them.
type Caller interface {
	User() cfs.User
	Writer() Writer
	// Job returns the caller's job with regard to a loss at the given Ticks.
	Job(ticks uint64) Job
}

// CallerKey is the context key of a Caller.
type CallerKey struct{}

// CallerOf returns the Caller of a context. Without one, nothing is known of the caller.
func CallerOf(ctx context.Context) Caller {
	if c, ok := ctx.Value(CallerKey{}).(Caller); ok {
		return c
	}
	return unknownCaller
}

var unknownCaller Caller = Process{ID: HiddenJobs}

// Process is a Caller whose facts are already known.
type Process struct {
	Of Writer
	ID Job
}

// User implements Caller.
func (p Process) User() cfs.User { return p.Of.User }

// Writer implements Caller.
func (p Process) Writer() Writer { return p.Of }

// Job implements Caller.
func (p Process) Job(uint64) Job { return p.ID }

// Context returns a context whose Caller is p.
func (p Process) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, CallerKey{}, p)
}
