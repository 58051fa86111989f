package store

import (
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
)

// maxTransferBytes is the size of a job's token bucket. It exceeds every single transfer.
const maxTransferBytes = 1 << 30

// claimFor is how long a request for a transfer keeps less urgent ones of its job waiting. Its caller
// tries again after ratePoll.
const claimFor = 5 * ratePoll

// jobLimiter is the token bucket of one job, and the most urgent transfer that waits for it.
type jobLimiter struct {
	*rate.Limiter
	claim      urgency
	claimUntil time.Time
}

// jobLimiters limits the bytes per second that this node transfers for each job.
type jobLimiters struct {
	mu    sync.Mutex
	byJob map[cfs.DeviceID]*jobLimiter // at most one for each device
}

// allow reports whether a job may transfer n bytes now, and charges them if so. A limit of 0 means
// no limit. A changed limit also applies to the bytes that are still being paid off.
func (j *jobLimiters) allow(job cfs.DeviceID, u urgency, now time.Time, n, bytesPerSecond uint64) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if bytesPerSecond == 0 {
		delete(j.byJob, job)
		return true
	}
	l := j.byJob[job]
	if l == nil {
		if j.byJob == nil {
			j.byJob = map[cfs.DeviceID]*jobLimiter{}
		}
		l = &jobLimiter{Limiter: rate.NewLimiter(rate.Limit(bytesPerSecond), maxTransferBytes)}
		j.byJob[job] = l
	}
	l.SetLimitAt(now, rate.Limit(bytesPerSecond))
	if u > l.claim && now.Before(l.claimUntil) {
		return false
	}
	l.claim, l.claimUntil = u, now.Add(claimFor)
	// Waiting for a full bucket prevents bursts, and small transfers cannot starve large ones.
	return l.TokensAt(now) >= maxTransferBytes && l.AllowN(now, int(min(n, maxTransferBytes)))
}
