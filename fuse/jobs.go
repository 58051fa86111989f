package fuse

import (
	"bytes"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/fusehost"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/top"
)

const (
	// maxAncestors bounds the search for a job.
	maxAncestors = 256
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
	if c.fs.idmap || c.op == opRelease || c.origin.Deferred {
		return cfs.AnyUser
	}
	return cfs.UserOf(c.cred.UID)
}

// Writer implements loss.Caller.
func (c *requestCaller) Writer() loss.Writer {
	w := loss.Writer{User: c.User()}
	if w.User != cfs.AnyUser && c.pid != 0 {
		w.Group = c.fs.jobs.callerOf(c.pid, c.start).group
	}
	return w
}

// Job implements loss.Caller.
func (c *requestCaller) Job(ticks uint64) loss.Job {
	return loss.Job(c.fs.jobs.roots.get(threadKey{c.pid, ticks}, func() uint32 { return uint32(c.fs.jobs.source.Job(c.pid, ticks)) }))
}

// jobCache has the control groups and the jobs of the threads that have just made requests.
type jobCache struct {
	source   fusehost.Jobs
	counters *top.Jobs // nil without a client
	patterns top.JobPatterns
	callers  callerCache
	roots    threadCache
}

// threadCache remembers a fact about threads for a moment. The zero value is empty.
type threadCache struct {
	mu    sync.Mutex
	since time.Time
	facts map[threadKey]uint32
}

type threadKey struct {
	tid   uint32
	ticks uint64
}

// get returns a thread's fact. It calls find, with no lock held, if that is not cached.
func (c *threadCache) get(key threadKey, find func() uint32) uint32 {
	c.mu.Lock()
	if len(c.facts) >= maxCachedThreads || time.Since(c.since) > threadCacheTTL {
		c.facts, c.since = map[threadKey]uint32{}, time.Now()
	}
	fact, ok := c.facts[key]
	c.mu.Unlock()
	if !ok {
		fact = find()
		c.mu.Lock()
		c.facts[key] = fact
		c.mu.Unlock()
	}
	return fact
}

// ControlGroups implements fusehost.Jobs. Each new thread costs a call, so it avoids package os,
// which makes three times the system calls.
func (procThreads) ControlGroups(tid uint32) (groups []byte) {
	fd, err := unix.Open("/proc/"+strconv.FormatUint(uint64(tid), 10)+"/cgroup", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	var buf [2048]byte
	for n := len(buf); n == len(buf); groups = append(groups, buf[:n]...) {
		if n, err = unix.Read(fd, buf[:]); err != nil {
			return nil
		}
	}
	return groups
}

// Job implements fusehost.Jobs.
func (p procThreads) Job(tid uint32, ticks uint64) loss.Job {
	pid, detached := int(p.Process(tid)), false
	for range maxAncestors {
		switch stat, err := processStat(pid); {
		case err != nil && detached:
			return loss.LaterSessions
		case err != nil:
			return loss.HiddenJobs
		case stat.Starttime > ticks:
			pid, detached = stat.PPID, detached || stat.Session == pid
		case !detached:
			return loss.Job(pid)
		case pid != 1 && p.actAlike(uint32(pid), tid): // Process 1 starts services and adopts daemons.
			return loss.Job(pid) | loss.Detached
		default:
			return loss.LaterSessions
		}
	}
	return loss.HiddenJobs
}

// actAlike reports whether two threads have the same user and control group. A login or a service
// differs in one of them from the process that has started it.
func (p procThreads) actAlike(a, b uint32) bool {
	user := func(tid uint32) []byte {
		status, _ := statusOf(tid, "status")
		return statusField(status, "Uid")
	}
	return bytes.Equal(user(a), user(b)) && bytes.Equal(p.ControlGroups(a), p.ControlGroups(b))
}

func processStat(pid int) (procfs.ProcStat, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return p.Stat()
}

// noteOpener records who has opened a new handle. Only a writer's control group matters.
func (h *openFile) noteOpener(r *request) {
	h.opener, h.job = loss.Writer{User: r.caller().User()}, r.job
	if h.writes() {
		h.opener = r.caller().Writer()
	}
	h.file.OpenedBy(h.opener)
}
