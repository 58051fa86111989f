package doctor

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/klauspost/cpuid/v2"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/ec"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/iopath"
)

const (
	fuseModule       = "/sys/module/fuse"
	fuseURingSetting = fuseModule + "/parameters/enable_uring"
	hugePageSetting  = "/sys/kernel/mm/transparent_hugepage/enabled"
)

// host holds the facts about this machine, as this process sees it.
type host struct {
	kernel         string
	checksum       string // see ec.ChecksumKernel
	fuseLoaded     bool
	fuseURing      string // the content of fuseURingSetting
	fuseOffers     uint64 // see probeFUSE
	fuseErr        error
	hasUpdatedb    bool
	updatedbConfig string
	hugePages      string // the content of hugePageSetting
	ringErr        error  // from setting up an io_uring
	memlockBytes   uint64
	supports       func(...cpuid.FeatureID) bool
}

func probeHost() host {
	_, err := os.Stat(fuseModule)
	h := host{
		kernel:       readSetting("/proc/sys/kernel/osrelease"),
		checksum:     ec.ChecksumKernel(),
		fuseLoaded:   err == nil,
		fuseURing:    readSetting(fuseURingSetting),
		hugePages:    readSetting(hugePageSetting),
		memlockBytes: memlockLimit(),
		supports:     cpuid.CPU.Supports,
	}
	h.fuseErr = errNoModule
	if h.fuseLoaded { // The probe would load it.
		h.fuseOffers, h.fuseErr = probeFUSE()
	}
	_, err = exec.LookPath("updatedb")
	h.updatedbConfig = readSetting(updatedbConfig)
	h.hasUpdatedb = err == nil || h.updatedbConfig != ""
	ring, err := iopath.NewRing(iopath.RingConfig{Entries: 1})
	if err == nil {
		err = ring.Close()
	}
	h.ringErr = err
	return h
}

// memlockLimit returns how much memory this process may register with io_uring.
func memlockLimit() uint64 {
	var caps [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &caps[0])
	// The capability counts only in the initial user namespace, which maps all IDs.
	uids := readSetting("/proc/self/uid_map")
	if err == nil && (uids == "" || strings.HasSuffix(uids, " 4294967295")) && caps[0].Effective&(1<<unix.CAP_IPC_LOCK) != 0 {
		return unix.RLIM_INFINITY
	}
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit); err != nil {
		return 0
	}
	return limit.Cur
}

func (h host) checks() []Check {
	return []Check{
		h.checkFUSEURing(), h.checkPassthrough(), h.checkEngine(), h.checkBuffers(), h.checkErasureSIMD(), h.checkChecksumSIMD(), h.checkHugePages(),
		h.checkStream(), h.checkIDMap(), h.checkUpdatedb(),
	}
}

// checkFUSEURing has no advice for a host without FUSE over io_uring, which a default mount does
// not use.
func (h host) checkFUSEURing() Check {
	const name = "fuse-io-uring"
	switch {
	case !h.fuseLoaded:
		return Check{name, unknown, "the fuse module is not loaded", "as root, run: modprobe fuse"}
	case h.fuseURing == "":
		return Check{name, off, "only --transport uring needs it; the kernel lacks it", ""}
	case h.ringErr != nil:
		return Check{name, off, "only --transport uring needs it; io_uring is unavailable", ""}
	case h.fuseURing != "Y":
		return Check{name, off, "only --transport uring needs it; root's mount enables it", ""}
	}
	return Check{name, on, "enabled in the fuse module", ""}
}

func (h host) checkEngine() Check {
	const name = "device-engine"
	if h.ringErr != nil {
		return Check{name, off, fmt.Sprintf("pread and pwrite (%v)", h.ringErr), h.ringAdvice()}
	}
	return Check{name, on, "io_uring", ""}
}

func (h host) ringAdvice() string {
	switch {
	case errors.Is(h.ringErr, os.ErrPermission):
		return "set the sysctl kernel.io_uring_disabled to 0, and allow io_uring in any seccomp or security profile"
	case errors.Is(h.ringErr, unix.ENOMEM):
		return "free memory, or raise ulimit -l"
	}
	return "use Linux 5.6 or later, with CONFIG_IO_URING, and allow io_uring in any seccomp profile"
}

func (h host) checkBuffers() Check {
	const name = "registered-buffers"
	switch {
	case h.ringErr != nil:
		return Check{name, off, "io_uring is unavailable", h.ringAdvice()}
	case h.memlockBytes != unix.RLIM_INFINITY: // A server's need depends on its devices and settings.
		return Check{name, unknown, "this process may lock only " + units.Format(h.memlockBytes),
			"start servers with ulimit -l unlimited; the packaged units set LimitMEMLOCK=infinity"}
	}
	return Check{name, on, "locked memory is not limited", ""}
}

// erasureLevels has the instruction sets of the Reed-Solomon library, fastest first.
var erasureLevels = []struct {
	name  string
	needs []cpuid.FeatureID
}{
	{"AVX-512 with GFNI", []cpuid.FeatureID{cpuid.AVX512F, cpuid.AVX512DQ, cpuid.GFNI}},
	{"AVX with GFNI", []cpuid.FeatureID{cpuid.AVX, cpuid.GFNI}},
	{"AVX2", []cpuid.FeatureID{cpuid.AVX2}},
	{"SSSE3", []cpuid.FeatureID{cpuid.SSSE3}},
	{"SVE", []cpuid.FeatureID{cpuid.SVE}},
	{"NEON", []cpuid.FeatureID{cpuid.ASIMD}},
}

func (h host) checkErasureSIMD() Check {
	const name = "erasure-simd"
	for _, level := range erasureLevels {
		if h.supports(level.needs...) {
			return Check{name, on, level.name, ""}
		}
	}
	return Check{name, off, "portable code", "use a CPU with AVX2 or NEON; give a virtual machine its host's CPU model"}
}

func (h host) checkChecksumSIMD() Check {
	const name = "checksum-simd"
	if h.checksum == "generic" {
		return Check{name, off, "portable code", "use a CPU with CRC32C instructions; give a virtual machine its host's CPU model"}
	}
	return Check{name, on, h.checksum, ""}
}

func (h host) checkHugePages() Check {
	const name = "huge-pages"
	_, mode, _ := strings.Cut(h.hugePages, "[")
	switch mode, _, _ = strings.Cut(mode, "]"); mode {
	case "":
		return Check{name, unknown, "cannot read " + hugePageSetting, "mount /sys, and use a kernel with CONFIG_TRANSPARENT_HUGEPAGE"}
	case "never":
		return Check{name, off, "transparent huge pages: never", "as root, run: echo madvise > " + hugePageSetting}
	}
	return Check{name, on, "transparent huge pages: " + mode, ""}
}
