package harness

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// budgetPollInterval is how often the first waiter looks for free slots.
const budgetPollInterval = 50 * time.Millisecond

// cpuBudget is a counting semaphore that the processes of all test packages share. Its slots are
// locks on bytes 1 to size of a file, so a killed process returns them. Waiters queue on byte 0, so
// that only one at a time holds an incomplete share.
type cpuBudget struct {
	path string
	size CPUShare
}

// acquire waits for a share. Closing the returned file releases it.
func (b cpuBudget) acquire(share CPUShare) (*os.File, error) {
	f, err := os.OpenFile(b.path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	if err := b.lockSlots(f, share); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (b cpuBudget) lockSlots(f *os.File, share CPUShare) error {
	if err := lockRange(f, unix.F_OFD_SETLKW, unix.Flock_t{Type: unix.F_WRLCK, Len: 1}); err != nil {
		return err
	}
	for held := map[CPUShare]bool{}; ; time.Sleep(budgetPollInterval) {
		for slot := range b.size {
			err := lockRange(f, unix.F_OFD_SETLK, unix.Flock_t{Type: unix.F_WRLCK, Start: 1 + int64(slot), Len: 1})
			if errors.Is(err, unix.EAGAIN) {
				continue
			}
			if err != nil {
				return err
			}
			if held[slot] = true; len(held) == int(share) {
				return lockRange(f, unix.F_OFD_SETLK, unix.Flock_t{Type: unix.F_UNLCK, Len: 1})
			}
		}
	}
}
