package fuse

import "github.com/claudefs/claudefs/fuse/internal/kernelcache"

// maxProbes bounds the probes of a createProver. Each may block a thread on a directory's lock.
const maxProbes = 16

// createProver proves that the reply to a CREATE has taken effect, so that a recall of the new file
// need not wait for kernelcache.MaxReplyDelay.
//
// The kernel holds the directory's lock until it has stored that reply, and INVAL_ENTRY succeeds
// only under that lock. So the prover expires the file's name, and success is the proof. A failure
// proves nothing: some kernels return ENOENT without taking the lock.
//
// The probe can wait behind another call in the directory, which may wait for this very recall. It
// therefore runs in the background, and the delay stays the bound of the wait.
type createProver struct {
	caches *caches
	probes chan struct{} // a semaphore
}

// expect records that r is about to reply with a new file of that name.
func (p *createProver) expect(r *request, k entryKey) {
	// TMPFILE takes no lock. Below a stand-in, the kernel locks that and not the directory.
	if r.op == opCreate && r.standIn == 0 {
		r.reply().Creates(k.dir, k.name)
	}
}

// start starts probes for the unsettled replies that have none yet. It does not block.
func (p *createProver) start(replies kernelcache.Replies) {
	expire := p.caches.entries.notify.Load()
	if expire == nil {
		return
	}
	for reply := range replies.Provable(p.caches.now()) {
		select {
		case p.probes <- struct{}{}:
		default:
			return
		}
		dir, name, ok := reply.BeginProbe()
		if !ok {
			<-p.probes
			continue
		}
		go func() {
			err := (*expire)(entryKey{dir, name})
			reply.EndProbe(err == nil, p.caches.now())
			<-p.probes
		}()
	}
}
