package fuse

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

const (
	// maxDepth bounds the requests that one queue serves at a time, each in its own thread.
	// Further requests wait in the kernel.
	maxDepth = 64
	// referenceCPUs is the size of the machine whose queue depth every larger machine must match.
	referenceCPUs = 2

	possibleCPUsFile = "/sys/devices/system/cpu/possible"
	// maxCPUs is more than any kernel supports.
	maxCPUs = 1 << 14
)

// entryBytes returns the memory of a queue entry: a header page and the largest payload. It is
// address space until it is used.
func entryBytes() int { return os.Getpagesize() + payloadBytes(os.Getpagesize()) }

// payloadBytes returns the smallest payload buffer that the kernel accepts in a queue entry. INIT
// negotiates the size of a request in whole pages.
func payloadBytes(pageBytes int) int { return roundUp(maxWriteBytes, pageBytes) }

func roundUp(n, unit int) int { return (n + unit - 1) / unit * unit }

// MaxRequestBytes returns the most request memory that a mount can use on this machine: 65 MiB
// for each possible CPU (72 MiB with 64 KiB pages), and at least DefaultRequestBytes.
func MaxRequestBytes() int {
	cpus, _ := possibleCPUs() // Without a CPU count the mount uses /dev/fuse, which needs none.
	return maxRequestBytes(cpus)
}

func maxRequestBytes(cpus int) int { return max(DefaultRequestBytes, cpus*maxDepth*entryBytes()) }

// queueDepth returns the most entries that each of cpus queues may have within limitBytes.
//
// The kernel needs a queue for every possible CPU and never gives an entry back, so queues cannot
// share memory. Entries are never made smaller, because that would split appends. If the queues
// would be shallower than on a small machine, queueDepth returns errNoURing, because /dev/fuse
// lets any CPU use all of limitBytes. If required is set, it accepts shallow queues.
func queueDepth(cpus, limitBytes int, required bool) (int, error) {
	depthFor := func(cpus int) int { return min(maxDepth, limitBytes/(cpus*entryBytes())) }
	need := firstServers
	if !required {
		need = max(need, depthFor(referenceCPUs))
	}
	if depthFor(cpus) < need {
		return 0, fmt.Errorf("%w: the queues of %d CPUs need %d MiB, and requests are limited to %d MiB",
			errNoURing, cpus, cpus*need*entryBytes()>>20+1, limitBytes>>20)
	}
	return depthFor(cpus), nil
}

// possibleCPUs returns the number of CPUs that can ever be online.
func possibleCPUs() (int, error) {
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
