package store

import (
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
)

// maxTransferBytes is the size of a job's token bucket. It exceeds every single transfer.
const maxTransferBytes = 1 << 30

// jobLimiters limits the bytes per second that this node transfers for each job.
type jobLimiters struct {
	mu    sync.Mutex
	byJob map[cfs.DeviceID]*rate.Limiter // at most one for each device
}

// allow reports whether a job may transfer n bytes now, and charges them if so. A limit of 0 means
// no limit. A changed limit also applies to the bytes that are still being paid off.
func (j *jobLimiters) allow(job cfs.DeviceID, now time.Time, n, bytesPerSecond uint64) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if bytesPerSecond == 0 {
		delete(j.byJob, job)
		return true
	}
	l := j.byJob[job]
	if l == nil {
		if j.byJob == nil {
			j.byJob = map[cfs.DeviceID]*rate.Limiter{}
		}
		l = rate.NewLimiter(rate.Limit(bytesPerSecond), maxTransferBytes)
		j.byJob[job] = l
	}
	l.SetLimitAt(now, rate.Limit(bytesPerSecond))
	// Waiting for a full bucket prevents bursts, and small transfers cannot starve large ones.
	return l.TokensAt(now) >= maxTransferBytes && l.AllowN(now, int(min(n, maxTransferBytes)))
}
