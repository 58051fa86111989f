package simkernel

import "github.com/claudefs/claudefs/internal/loss"

// ControlGroups implements fusehost.Jobs. All threads are in the same one.
func (k *Kernel) ControlGroups(uint32) []byte { return []byte("0::/\n") }

// Job implements fusehost.Jobs. The threads of each user are one job.
func (k *Kernel) Job(tid uint32, _ uint64) loss.Job {
	k.mu.Lock()
	defer k.mu.Unlock()
	if t := k.threads[tid]; t != nil {
		return loss.Job(t.cred.UID + 1)
	}
	return loss.HiddenJobs
}
