package fuse

import (
	"hash/crc32"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/procjobs"
	"github.com/claudefs/claudefs/internal/fusehost"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/top"
)

const (
	// maxCachedThreads and threadCacheTTL bound the caches of threads. A thread ID is not reused so
	// soon.
	maxCachedThreads = 4096
	threadCacheTTL   = time.Second
)

// requestCaller implements loss.Caller for a request.
type requestCaller request

func (r *request) caller() *requestCaller { return (*requestCaller)(r) }

// User implements loss.Caller.
func (c *requestCaller) User() cfs.User {
	// With an ID map, the kernel names only the callers that create an inode. It sends a release and a
	// write-back on behalf of no user, with the ID 0.
	if c.fs.idmap || c.isOnBehalfOfNobody() {
		return cfs.AnyUser
	}
	return cfs.UserOf(c.cred.UID)
}

func (c *requestCaller) isOnBehalfOfNobody() bool { return c.op == opRelease || c.origin.Deferred }

// Writer implements loss.Caller.
func (c *requestCaller) Writer() loss.Writer {
	if c.pid == 0 || c.isOnBehalfOfNobody() {
		return loss.Writer{User: c.User()}
	}
	return c.fs.jobs.callerOf(c.pid, c.start).writer(&c.fs.jobs, c.User())
}

// Origin implements loss.Caller.
func (c *requestCaller) Origin(ticks uint64) loss.Origin {
	return c.fs.jobs.originOf(c.pid, c.User(), ticks)
}

// Exempt implements loss.Caller.
func (c *requestCaller) Exempt() bool { return !stopsWithJob[c.op] || c.origin.Deferred || c.readsOnly }

// Volume implements loss.Changer. Names move and are linked only within a volume, so the request's
// own inode decides.
func (c *requestCaller) Volume() (cfs.VolumeID, error) {
	// The client asks again while the change is in flight, when the cache cannot answer.
	if c.volume == nil {
		a, err := c.fs.inodes.GetAttr((*request)(c), c.node)
		if err != nil {
			return 0, err
		}
		c.volume = new(a.Volume)
	}
	return *c.volume, nil
}

// WaitingSince implements loss.Changer.
func (c *requestCaller) WaitingSince() time.Time {
	if !changesNames[c.op] {
		return time.Time{}
	}
	return c.fs.waits.callBegan((*request)(c))
}

// jobCache has the control groups and the origins of the threads that have just made requests.
type jobCache struct {
	source   fusehost.Jobs
	counters *top.Jobs // nil without a client
	patterns top.JobPatterns
	callers  callerCache
	origins  procjobs.Memo[originKey, loss.Origin]
}

// identify returns a thread as a writer without a user, given its control groups.
func (c *jobCache) identify(tid uint32, groups string) loss.Writer {
	g := c.patterns.JobGroup(groups)
	// The kernel's threads are in the root group, so no other caller pays for the second test.
	isKernels := g.IsRoot() && c.source.IsKernelThread(tid)
	if groups == "" || isKernels {
		return loss.Writer{}
	}
	// A successor compares the values, so the hash must not change.
	return loss.Writer{Group: max(crc32.ChecksumIEEE([]byte(groups)), 1), Instance: c.source.Instance(g)}
}

// withLineage completes a result of identify, for a thread that acts as a user.
func (c *jobCache) withLineage(w loss.Writer, tid uint32, u cfs.User) loss.Origin {
	w.User = u
	if w.Group == 0 {
		return loss.Origin{Writer: w}
	}
	l := c.source.Lineage(tid)
	w.Role = l.Role
	// A mount that does not know users stops the whole group anyway.
	if shellUser := cfs.UserOf(l.ShellUID); l.Shell != 0 && !u.MayBe(shellUser) {
		if shell := c.identify(l.Shell, string(c.source.ControlGroups(l.Shell))); shell.Group != 0 {
			w.Shell = loss.Shell{User: shellUser, Group: shell.Group, Instance: shell.Instance, Session: l.Session}
		}
	}
	return loss.Origin{Writer: w, Session: l.Session}
}

// originOf returns the origin of a thread that acts as a user.
func (c *jobCache) originOf(tid uint32, u cfs.User, ticks uint64) loss.Origin {
	return c.origins.Get(originKey{tid, u, ticks}, func() (loss.Origin, bool) {
		a := c.source.Ancestor(tid, ticks)
		if a.PID == 0 {
			return loss.Origin{}, true
		}
		w := c.identify(a.PID, string(c.source.ControlGroups(a.PID)))
		if w.Group == 0 { // It has exited since it was found, so the thread is an orphan now.
			a = fusehost.Ancestor{PID: tid, SameUser: true, Adopted: true}
			w = c.identify(tid, string(c.source.ControlGroups(tid)))
		}
		user := cfs.UserOf(a.UID)
		if a.SameUser {
			user = u
		}
		o := c.withLineage(w, a.PID, user)
		o.Adopted = a.Adopted
		return o, true
	})
}

type originKey struct {
	tid   uint32
	user  cfs.User
	ticks uint64
}

// noteOpener records who has opened a new handle. Only a writer's control group matters.
func (h *openFile) noteOpener(r *request) {
	h.opener, h.job = loss.Writer{User: r.caller().User()}, r.job
	if h.writes() {
		h.opener = r.caller().Writer()
	}
	h.file.OpenedBy(h.opener)
}

// noteWriter adds the caller to the file's writers, if it belongs to another job than the handle's
// opener. It must be called before the change, and done after it.
func (h *openFile) noteWriter(r *request) (done func()) {
	w := r.caller().Writer()
	// Root in the opener's group works for it, as a thread of Samba does.
	actsForOpener := w.User == cfs.UserOf(0) || w.User == h.opener.User
	// The orphan of a step no longer belongs to the job of its shell.
	hasLeftShell := h.opener.IsStep() && w.Shell != h.opener.Shell
	isOpeners := actsForOpener && w.InSameGroup(h.opener) && !hasLeftShell
	// So does a thread of the kernel, which has no group.
	f, buffers := h.file.(bufferingFile)
	if isOpeners || w.Group == 0 || !buffers {
		return func() {}
	}
	return f.WritingFor(w)
}
