package top

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxJobs bounds the jobs whose totals a mount keeps.
	MaxJobs = 1024
	// MaxReportedJobs bounds those in one report.
	MaxReportedJobs = 32
	// OtherJobs is the name for unknown jobs, and for those beyond a limit.
	OtherJobs = "others"
	// jobIdle is how long a job keeps its place after its last request, if another needs it.
	jobIdle = time.Minute
)

// JobCounts is what a job has asked of a mount.
type JobCounts struct {
	Ops, ReadBytes, WrittenBytes uint64
	WaitNS                       uint64 // summed over its threads
	// CachedOpens counts the opens after which the kernel could serve reads by itself.
	CachedOpens uint64
}

// Add adds other to c.
func (c *JobCounts) Add(other JobCounts) {
	*c = JobCounts{c.Ops + other.Ops, c.ReadBytes + other.ReadBytes, c.WrittenBytes + other.WrittenBytes, c.WaitNS + other.WaitNS, c.CachedOpens + other.CachedOpens}
}

// Since returns the counts that were added after earlier.
func (c JobCounts) Since(earlier JobCounts) JobCounts {
	return JobCounts{c.Ops - earlier.Ops, c.ReadBytes - earlier.ReadBytes, c.WrittenBytes - earlier.WrittenBytes, c.WaitNS - earlier.WaitNS, c.CachedOpens - earlier.CachedOpens}
}

// Job has the counters of one job. Counting takes no lock and does not allocate. A nil Job counts
// nothing.
type Job struct {
	Name  string
	Since time.Time // of its first request

	ops, read, written, waitNS, cachedOpens atomic.Uint64
	uid                                     atomic.Uint32

	// Jobs.mu guards these.
	used     time.Time
	reported JobCounts
}

// Op counts a request of a user that has taken some time.
func (j *Job) Op(uid uint32, took time.Duration) {
	if j == nil {
		return
	}
	j.ops.Add(1)
	j.waitNS.Add(uint64(took))
	if old := j.uid.Load(); JobUser(old, uid) != old {
		j.uid.CompareAndSwap(old, JobUser(old, uid)) // After a lost race, the user's next request counts.
	}
}

// JobUser returns the user of a job that has requests of both users. It ignores root, which starts
// and ends the jobs of others, and is OtherUsers if they differ.
func JobUser(a, b uint32) uint32 {
	if a != 0 && b != 0 && a != b {
		return OtherUsers
	}
	return max(a, b)
}

// Read counts bytes that the job has read.
func (j *Job) Read(bytes int) {
	if j != nil {
		j.read.Add(uint64(bytes))
	}
}

// Wrote counts bytes that the job has written.
func (j *Job) Wrote(bytes int) {
	if j != nil {
		j.written.Add(uint64(bytes))
	}
}

// OpenedCached counts an open whose reads may not reach the daemon.
func (j *Job) OpenedCached() {
	if j != nil {
		j.cachedOpens.Add(1)
	}
}

// UID returns the job's user; see JobUser.
func (j *Job) UID() uint32 { return j.uid.Load() }

// Counts returns the job's totals.
func (j *Job) Counts() JobCounts {
	return JobCounts{j.ops.Load(), j.read.Load(), j.written.Load(), j.waitNS.Load(), j.cachedOpens.Load()}
}

// Jobs has the jobs of a mount. The zero value is ready for use, and a nil Jobs has none.
type Jobs struct {
	mu     sync.Mutex
	byName map[string]*Job
}

// Get returns the counters of a job that is making a request. Callers may keep them for some
// seconds.
func (js *Jobs) Get(name string, now time.Time) *Job {
	if js == nil {
		return nil
	}
	js.mu.Lock()
	defer js.mu.Unlock()
	if js.byName[name] == nil && len(js.byName) >= MaxJobs && !js.evictIdle(now) {
		name = OtherJobs
	}
	j := js.byName[name]
	if j == nil {
		if js.byName == nil {
			js.byName = map[string]*Job{}
		}
		j = &Job{Name: name, Since: now}
		js.byName[name] = j
	}
	j.used = now
	return j
}

// evictIdle drops the job that has been idle for longest, and reports whether there was one.
func (js *Jobs) evictIdle(now time.Time) bool {
	var oldest *Job
	for _, j := range js.byName {
		if j.Name != OtherJobs && now.Sub(j.used) > jobIdle && (oldest == nil || j.used.Before(oldest.used)) {
			oldest = j
		}
	}
	if oldest != nil {
		delete(js.byName, oldest.Name)
	}
	return oldest != nil
}

// Find returns a job, or nil.
func (js *Jobs) Find(name string) *Job {
	if js == nil {
		return nil
	}
	js.mu.Lock()
	defer js.mu.Unlock()
	return js.byName[name]
}

// JobReport is what a job has done between two calls of Drain.
type JobReport struct {
	Name string
	UID  uint32
	JobCounts
}

// Drain returns the jobs that were active since the last call, those that have waited longest
// first. It sums all but MaxReportedJobs up as OtherJobs.
func (js *Jobs) Drain() (active []JobReport) {
	js.mu.Lock()
	defer js.mu.Unlock()
	others := JobReport{Name: OtherJobs, UID: OtherUsers}
	for _, j := range js.byName {
		total := j.Counts()
		r := JobReport{j.Name, j.UID(), total.Since(j.reported)}
		if j.reported = total; j.Name == OtherJobs {
			others.Add(r.JobCounts)
		} else if r.JobCounts != (JobCounts{}) {
			active = append(active, r)
		}
	}
	slices.SortFunc(active, func(a, b JobReport) int { return cmp.Or(cmp.Compare(b.WaitNS, a.WaitNS), cmp.Compare(a.Name, b.Name)) })
	for ; len(active) > MaxReportedJobs; active = active[:len(active)-1] {
		others.Add(active[len(active)-1].JobCounts)
	}
	if others.JobCounts != (JobCounts{}) {
		active = append(active, others)
	}
	return active
}
