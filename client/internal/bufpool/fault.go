package bufpool

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// slowFault is the CPU time from which a huge page is not worth having. One normally takes a tenth
// of that, and its bytes in small pages about half. It takes far longer if the kernel must compact
// memory first, or if a hypervisor has taken the free huge pages away.
const slowFault = time.Millisecond

// populate makes memory resident with one system call, and returns the CPU time that this took.
// Before Linux 5.14 it does nothing, and the first uses take the faults.
func populate(memory []byte) time.Duration {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, after unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &before)
	_ = unix.Madvise(memory, unix.MADV_POPULATE_WRITE)
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &after)
	return time.Duration(after.Nano() - before.Nano())
}

// faultIn makes pages of a region resident that the caller's buffer is the first to use. After a
// slow one, the pool takes small pages until it has been idle.
func (p *Pool) faultIn(r *region, pages pageSet) {
	for i := range r.pages {
		if pages.has(i) && r.mayBeHuge(i) && p.populate(r.page(i)) > slowFault {
			p.mu.Lock()
			p.setSmallPagesLocked(true)
			p.mu.Unlock()
		}
	}
}

func (p *Pool) setSmallPagesLocked(small bool) {
	if p.smallPages == small {
		return
	}
	p.smallPages = small
	for _, r := range p.regions {
		r.advise(small)
	}
}
