package fuse

import (
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/fuse/internal/handover"
)

// A loss is reported once to each job, so that one job cannot consume another's error. A job is a
// process that was running at the recovery, with the processes that it has started since. Its value
// is that process's ID, or one of these.
const (
	// laterSessions are the processes whose session, as of setsid(2), began after the recovery.
	laterSessions handover.Job = 0
	// hiddenProcesses are those that /proc does not show.
	hiddenProcesses = ^handover.Job(0)
)

const (
	// tick is the unit of the times in /proc/PID/stat.
	tick = 10 * time.Millisecond
	// maxAncestors bounds the search for a job.
	maxAncestors = 256
	// maxCachedJobs and jobCacheTTL bound the cache of jobs. A thread ID is not reused so soon.
	maxCachedJobs = 4096
	jobCacheTTL   = time.Second
)

// ticksSinceBoot returns the start time that a process would have if it started now.
func ticksSinceBoot() uint64 {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // Every supported kernel has this clock.
	return uint64(now.Nano() / int64(tick))
}

// jobCache remembers the jobs of the threads that have just made requests.
type jobCache struct {
	mu    sync.Mutex
	since time.Time
	jobs  map[jobKey]handover.Job
}

type jobKey struct {
	tid   uint32
	ticks uint64
}

// jobOf returns a thread's job with regard to the recovery at a time.
func (c *jobCache) jobOf(tid uint32, ticks uint64) handover.Job {
	key := jobKey{tid, ticks}
	c.mu.Lock()
	if len(c.jobs) >= maxCachedJobs || time.Since(c.since) > jobCacheTTL {
		c.jobs, c.since = map[jobKey]handover.Job{}, time.Now()
	}
	job, ok := c.jobs[key]
	c.mu.Unlock()
	if !ok {
		job = findJob(tid, ticks)
		c.mu.Lock()
		c.jobs[key] = job
		c.mu.Unlock()
	}
	return job
}

func findJob(tid uint32, ticks uint64) handover.Job {
	thread, err := procfs.NewProc(int(tid))
	if err != nil {
		return hiddenProcesses
	}
	status, err := thread.NewStatus()
	for pid, depth := status.TGID, 0; err == nil && depth < maxAncestors; depth++ {
		var stat procfs.ProcStat
		switch stat, err = processStat(pid); {
		case err != nil:
		case stat.Starttime <= ticks:
			return handover.Job(pid)
		case stat.Session == pid:
			return laterSessions
		}
		pid = stat.PPID
	}
	return hiddenProcesses
}

func processStat(pid int) (procfs.ProcStat, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return p.Stat()
}
