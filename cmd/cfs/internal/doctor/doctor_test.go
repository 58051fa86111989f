package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/klauspost/cpuid/v2"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/cachectl"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/testkit"
)

func cpuWith(has ...cpuid.FeatureID) func(...cpuid.FeatureID) bool {
	return func(needs ...cpuid.FeatureID) bool {
		return !slices.ContainsFunc(needs, func(f cpuid.FeatureID) bool { return !slices.Contains(has, f) })
	}
}

func fastHost() host {
	return host{
		kernel: "7.0.1-generic", fuseLoaded: true, fuseURing: "Y", hugePages: "always [madvise] never",
		fuseOffers: ^uint64(0), memlockBytes: unix.RLIM_INFINITY, supports: cpuWith(cpuid.SSSE3, cpuid.AVX2),
	}
}

// requireChecks compares the checks that are not on with missing, and looks for text in any check.
func requireChecks(t *testing.T, checks []Check, missing, text string) {
	t.Helper()
	var got []string
	for _, c := range checks {
		if c.State != on {
			got = append(got, c.Name+"="+string(c.State))
		}
		isDefault := c.Name == "fuse-io-uring" && c.State == off
		if (c.Advice == "") != (c.State == on || isDefault) {
			t.Errorf("%s is %s with the advice %q", c.Name, c.State, c.Advice)
		}
	}
	if strings.Join(got, " ") != missing || !strings.Contains(fmt.Sprint(checks), text) {
		t.Errorf("got %v, want %q and %q", checks, missing, text)
	}
}

func TestHostChecks(t *testing.T) {
	const noRing = "fuse-io-uring=off device-engine=off registered-buffers=off"
	for _, tc := range []struct {
		change        func(*host)
		missing, text string
	}{
		{func(*host) {}, "", "AVX2"},
		{func(h *host) { h.fuseLoaded, h.fuseURing = false, "" }, "fuse-io-uring=unknown", "modprobe"},
		{func(h *host) { h.fuseURing = "N" }, "fuse-io-uring=off", "enables it"},
		{func(h *host) { h.kernel, h.fuseURing = "6.9.0", "" }, "fuse-io-uring=off", "lacks it"},
		{func(h *host) { h.kernel = "5.14.0" }, "", "the kernel offers it"}, // backports
		{func(h *host) { h.fuseOffers = gofuse.CAP_DIRECT_IO_ALLOW_MMAP }, "passthrough=off idmap=off", "6.9"},
		{func(h *host) { h.fuseErr = unix.EPERM }, "passthrough=unknown stream=unknown idmap=unknown", "as root"},
		{func(h *host) { h.hasUpdatedb, h.updatedbConfig = true, `PRUNEFS = "nfs FUSE.CFS"` }, "", "PRUNEFS has"},
		{func(h *host) { h.hasUpdatedb, h.updatedbConfig = true, "# PRUNEFS=\"fuse.cfs\"\nPRUNEFS=\"fuse\"" }, "updatedb-pruning=off", "add fuse.cfs"},
		{func(h *host) { h.ringErr = unix.EPERM }, noRing, "io_uring_disabled"},
		{func(h *host) { h.ringErr = unix.ENOSYS }, noRing, "CONFIG_IO_URING"},
		{func(h *host) { h.ringErr = unix.ENOMEM }, noRing, "ulimit"},
		{func(h *host) { h.memlockBytes = 8 << 20 }, "registered-buffers=unknown", "ulimit"},
		{func(h *host) { h.supports = cpuWith(cpuid.AVX, cpuid.AVX2, cpuid.GFNI) }, "", "AVX with GFNI"},
		{func(h *host) { h.supports = cpuWith() }, "erasure-simd=off", "CPU model"},
		{func(h *host) { h.checksum = "generic" }, "checksum-simd=off", "CRC32C"},
		{func(h *host) { h.hugePages = "always madvise [never]" }, "huge-pages=off", "echo madvise"},
		{func(h *host) { h.hugePages = "" }, "huge-pages=unknown", "CONFIG_TRANSPARENT_HUGEPAGE"},
	} {
		h := fastHost()
		tc.change(&h)
		requireChecks(t, h.checks(), tc.missing, tc.text)
	}
}

func TestMountChecks(t *testing.T) {
	const noPassthrough = "passthrough=off write-passthrough=off"
	for _, tc := range []struct {
		change        func(*mount, *host)
		missing, text string
	}{
		{func(*mount, *host) {}, "", "over io_uring"},
		{func(m *mount, _ *host) { m.flags &^= mountctl.UsesURing }, "fuse-io-uring=off", "the default"},
		{func(m *mount, _ *host) { m.flags &^= mountctl.PassesWrites }, "write-passthrough=off", "--write-passthrough"},
		{func(m *mount, _ *host) { m.cache.State = cachectl.NoCache }, noPassthrough, "--cache-dir DIR"},
		{func(m *mount, h *host) { m.cache.State, h.fuseOffers = cachectl.NoCache, 0 }, noPassthrough, "also works without"},
		{func(m *mount, _ *host) { m.cache.State = cachectl.Disabled }, noPassthrough, "this version"},
		{func(m *mount, _ *host) { m.flags &^= mountctl.PinsFiles }, noPassthrough, "overlayfs"},
		{func(m *mount, h *host) { m.flags &^= mountctl.PinsFiles; h.fuseOffers = 0 }, noPassthrough, "6.9"},
		{func(m *mount, _ *host) { m.flags = mountctl.PinsFiles }, "fuse-io-uring=unknown write-passthrough=unknown sync=off", "too old"},
		{func(m *mount, _ *host) { m.flags, m.cache = 0, nil }, "fuse-io-uring=unknown passthrough=unknown write-passthrough=unknown sync=off", "too old"},
		{func(m *mount, _ *host) { m.flags &^= mountctl.CommitsAtSync }, "sync=off", "loop devices"},
		{func(m *mount, _ *host) { m.readAhead = "128" }, "readahead=off", "echo"},
		{func(m *mount, _ *host) { m.readAhead = "" }, "readahead=unknown", "/sys"},
	} {
		h := fastHost()
		const flags = mountctl.PinsFiles | mountctl.ReportsFastPaths | mountctl.UsesURing | mountctl.PassesWrites | mountctl.CommitsAtSync
		m := mount{flags: flags, cache: &cachectl.Reply{}, readAhead: "8192"}
		tc.change(&m, &h)
		requireChecks(t, m.checks(h), tc.missing, tc.text)
	}
}

func TestProbeFUSE(t *testing.T) {
	testkit.NeedRoot(t)
	testkit.NeedFUSE(t)
	const always = gofuse.CAP_ASYNC_READ | gofuse.CAP_POSIX_ACL | gofuse.CAP_MAX_PAGES
	offers, err := probeFUSE()
	if err != nil || offers&always != always || (offers&gofuse.CAP_INIT_EXT != 0) != (offers>>32 != 0) {
		t.Errorf("got %#x, error %v", offers, err)
	}
}
