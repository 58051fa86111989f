package loss

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/boottime"
)

// Origin is where a process comes from, with regard to a loss.
type Origin struct {
	Writer
	// Session is that of the process, or of its shell if it is a step.
	Session uint32
	// Adopted is set if the line of ancestors is broken, because a parent has exited. Writer is then
	// the best guess.
	Adopted bool
}

// tick is the unit of the start times in /proc/PID/stat.
const tick = 10 * time.Millisecond

// Ticks returns the start time that a process would have if it started now.
func Ticks() uint64 { return uint64(boottime.New().Now() / int64(tick)) }

// TimeOf returns the wall time of a result of Ticks.
func TimeOf(ticks uint64) time.Time {
	return time.Now().Add(-time.Duration(max(Ticks(), ticks)-ticks) * tick)
}

// Caller is the process on whose behalf a front end calls the client. Writer and Origin may read
// /proc, which can wait for that process's other requests, so no lock may be held during them.
type Caller interface {
	User() cfs.User
	Writer() Writer
	// Origin returns the caller's origin with regard to a loss at the given Ticks.
	Origin(ticks uint64) Origin
	// Exempt reports whether the call goes on even in a stopped job, as a write through an open
	// descriptor does.
	Exempt() bool
}

// Changer is a Caller that also describes its change.
type Changer interface {
	// Volume returns the volume that it changes. It may ask the cluster.
	Volume() (cfs.VolumeID, error)
	// WaitingSince returns when the system call of a change of names began, or else the zero time.
	WaitingSince() time.Time
}

// CallerKey is the context key of a Caller.
type CallerKey struct{}

// CallerOf returns the Caller of a context. Without one, nothing is known of the caller.
func CallerOf(ctx context.Context) Caller {
	if c, ok := ctx.Value(CallerKey{}).(Caller); ok {
		return c
	}
	return unnamedCaller{}
}

// unnamedCaller is a program that uses the client as a library, or a front end's background work.
type unnamedCaller struct{}

func (unnamedCaller) User() cfs.User       { return cfs.AnyUser }
func (unnamedCaller) Writer() Writer       { return Writer{} }
func (unnamedCaller) Origin(uint64) Origin { return Origin{} }
func (unnamedCaller) Exempt() bool         { return false }

// Process is a Caller that was running at the time of every loss.
type Process struct{ Of Writer }

// User implements Caller.
func (p Process) User() cfs.User { return p.Of.User }

// Writer implements Caller.
func (p Process) Writer() Writer { return p.Of }

// Origin implements Caller.
func (p Process) Origin(uint64) Origin { return Origin{Writer: p.Of, Session: p.Of.Shell.Session} }

// Exempt implements Caller.
func (p Process) Exempt() bool { return false }

// Context returns a context whose Caller is p.
func (p Process) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, CallerKey{}, p)
}
