package kernel

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// MaxAppendBytes is the largest atomic append. It fits in one stripe of any geometry.
	MaxAppendBytes = cfs.MaxShardSize
	// MaxWriteBytes is the largest WRITE. go-fuse derives the page limit of a request from it, and
	// an append from an unaligned buffer touches one more page than its size suggests.
	MaxWriteBytes = MaxAppendBytes + 4096

	// pageLimitSysctl caps the pages in a request of any new FUSE mount (Linux 6.13).
	pageLimitSysctl = "/proc/sys/fs/fuse/max_pages_limit"
	// defaultPageLimit is the default of pageLimitSysctl, and the fixed limit of older kernels.
	defaultPageLimit = 256

	// maxDepth bounds the requests that one queue serves at a time. Further requests wait in the
	// kernel.
	maxDepth = 64
	// backgroundPerCPU leaves half of each queue to other requests if the load is even.
	backgroundPerCPU = maxDepth / 2
	minBackground    = 64

	possibleCPUsFile = "/sys/devices/system/cpu/possible"
	// maxCPUs is more than any kernel supports.
	maxCPUs = 1 << 14
)

// entryBytes returns the memory of a queue entry: a header page and the largest payload. It is
// address space until it is used.
func entryBytes() int { return os.Getpagesize() + payloadBytes(os.Getpagesize()) }

// payloadBytes returns the smallest payload buffer that the kernel accepts in a queue entry. INIT
// negotiates the size of a request in whole pages.
func payloadBytes(pageBytes int) int { return roundUp(MaxWriteBytes, pageBytes) }

func roundUp(n, unit int) int { return (n + unit - 1) / unit * unit }

// QueueBytes returns the memory that the io_uring queues of a machine need for their full depth.
func QueueBytes(cpus int) int { return cpus * maxDepth * entryBytes() }

// DefaultBackground returns a mount's default limit on background requests: read-ahead and
// asynchronous direct I/O. Above minBackground, the requests fit in half of requestBytes.
func DefaultBackground(cpus, requestBytes int) uint16 {
	return uint16(max(minBackground, min(cpus*backgroundPerCPU, requestBytes/2/entryBytes(), math.MaxUint16)))
}

// raisePageLimit makes room in a request for MaxWriteBytes by raising the sysctl at path. It
// returns an error if the limit stays too low. It never overrides an administrator's value.
func raisePageLimit(path string, pageBytes int) error {
	need := payloadBytes(pageBytes) / pageBytes
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		if need <= defaultPageLimit {
			return nil
		}
		return fmt.Errorf("before Linux 6.13 a request holds at most %d pages", defaultPageLimit)
	}
	if err != nil {
		return err
	}
	switch limit, err := strconv.Atoi(strings.TrimSpace(string(text))); {
	case err != nil:
		return fmt.Errorf("%s: %w", path, err)
	case limit >= need:
		return nil
	case limit != defaultPageLimit:
		return fmt.Errorf("%s is %d, want at least %d", path, limit, need)
	}
	return os.WriteFile(path, []byte(strconv.Itoa(need)), 0)
}

// queueDepth returns the most entries that each of cpus queues may have within limitBytes.
//
// The kernel needs a queue for every possible CPU and never gives an entry back, so queues cannot
// share memory. Entries are never made smaller, because that would split appends. It returns
// ErrNoURing if a queue would not hold the entries of its initial threads.
func queueDepth(cpus, limitBytes int) (int, error) {
	depth := min(maxDepth, limitBytes/(cpus*entryBytes()))
	if depth < initialThreads {
		return 0, fmt.Errorf("%w: the queues of %d CPUs need %d MiB, and requests are limited to %d MiB",
			ErrNoURing, cpus, cpus*initialThreads*entryBytes()>>20+1, limitBytes>>20)
	}
	return depth, nil
}

// PossibleCPUs returns the number of CPUs that can ever be online.
func PossibleCPUs() (int, error) {
	list, err := os.ReadFile(possibleCPUsFile)
	if err != nil {
		return 0, err
	}
	return countCPUs(string(list))
}

// countCPUs returns the number of CPUs in a list such as "0-3,8".
func countCPUs(list string) (int, error) {
	n := 0
	for part := range strings.SplitSeq(strings.TrimSpace(list), ",") {
		first, last, ok := strings.Cut(part, "-")
		if !ok {
			last = first
		}
		lo, err := strconv.Atoi(first)
		hi, err2 := strconv.Atoi(last)
		if err = errors.Join(err, err2); err != nil || lo < 0 || hi < lo || hi >= maxCPUs {
			return 0, fmt.Errorf("invalid CPU list %q", list)
		}
		n += hi - lo + 1
	}
	return n, nil
}
