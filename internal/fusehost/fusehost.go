// Package fusehost declares what the FUSE handlers need from the kernel besides its requests, so
// that they can run under the model in internal/sim/simkernel.
package fusehost

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/top"
)

// Threads describes the threads that make requests.
type Threads interface {
	// Dying reports whether the thread is gone, or a signal is about to end it.
	Dying(tid uint32) bool
	// Process returns the main thread of the thread's process, or 0 if the thread is gone or hidden.
	Process(tid uint32) uint32
	// Exiting reports whether the thread is gone or exiting, so that it ignores errors.
	Exiting(tid uint32) bool
	// Unprivileged returns the thread's supplementary groups. It reports whether the thread is known
	// to act as uid, without a capability that overrides permissions.
	Unprivileged(tid, uid uint32) (groups []uint32, ok bool)
}

// Exits says which threads have ended. A Kernel may implement it.
type Exits interface {
	// Gone reports whether the thread is known to have exited.
	Gone(tid uint32) bool
}

// Jobs says which threads belong together. A Kernel may implement it.
type Jobs interface {
	// ControlGroups returns the content of /proc/TID/cgroup, or nil.
	ControlGroups(tid uint32) []byte
	// Instance returns the current instance of a job's group.
	Instance(g top.JobGroup) loss.Instance
	// IsKernelThread reports whether the thread has no process, like those of the kernel's NFS server.
	IsKernelThread(tid uint32) bool
	// Ancestor finds the thread's origin with regard to a loss at the given loss.Ticks.
	Ancestor(tid uint32, ticks uint64) Ancestor
	// Lineage finds the shell that has run the thread as another user, if there is one.
	Lineage(tid uint32) Lineage
}

// Lineage is what a thread's process and its parents say of its job.
type Lineage struct {
	Role loss.Role
	// Shell is the process that stands for the thread's loss.Shell, or 0. ShellUID is its user.
	Shell, ShellUID uint32
	// Session is that of the shell, or else the thread's own.
	Session uint32
}

// Ancestor is the process that stands for a thread's loss.Origin.
type Ancestor struct {
	// PID is 0 if the thread is known to descend from no process that the daemon can see.
	PID uint32
	UID uint32
	// SameUser is set if it has the thread's own user IDs. It then counts as the user of the thread's
	// requests, who differs from those if the thread acts through overlayfs.
	SameUser bool
	// Adopted is loss.Origin.Adopted.
	Adopted bool
}

// Kernel replaces /dev/fuse and /proc.
type Kernel interface {
	Threads
	// Settings returns the INIT request.
	Settings() *gofuse.InitIn
	// Notify handles a notification in the layout of linux/fuse.h, without its header.
	Notify(code int32, body []byte) error
	// Connect starts sending requests to fs. abort makes the requests that wait fail.
	Connect(fs gofuse.RawFileSystem, abort func())
}
