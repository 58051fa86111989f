package mount

import (
	"bytes"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestReadAheadOfMappings counts what a mount fetches for the page faults of a mapping.
func TestReadAheadOfMappings(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	const size, samples, kib, mib = 24 << 20, 6, 1 << 10, 1 << 20
	t.Setenv("CLAUDEFS_NO_HEDGE", "1")
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	data := posixcheck.Content(1, size)
	writer := harness.Mount(t, c, "writer")
	must(t, os.WriteFile(writer.Point+"/f", data, 0o644))
	must(t, writer.Unmount(t.Context()))
	for _, test := range []struct {
		name, options      string
		advice, sample     int
		minBytes, maxBytes float64 // for each sample
		maxRequests        float64
	}{
		{"sample", "", unix.MADV_NORMAL, 4 * kib, 4 * kib, mib, 2},
		{"less", "read_ahead=16KiB", unix.MADV_NORMAL, 4 * kib, 4 * kib, 16 * kib, 1},
		{"more", "read_ahead=2MiB", unix.MADV_NORMAL, 4 * kib, 2 * mib, 2 * mib, 4},
		{"record", "", unix.MADV_RANDOM, 110_000, 110_000, 220_000, 6},
		// The kernel may reclaim a page that it has read ahead, and then asks for it again.
		{"scan", "", unix.MADV_NORMAL, size / samples, size / samples, size/samples + 8*kib, 6},
	} {
		m := harness.Mount(t, c, test.name, "-o", test.options)
		f := posixcheck.Open(t, m.Point+"/f", unix.O_RDONLY, 0)
		mapped, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ, unix.MAP_SHARED)
		must(t, err)
		must(t, unix.Madvise(mapped, test.advice))
		for i := range samples {
			off := i*size/samples + (size/samples-test.sample)/3&^(4*kib-1)
			if !bytes.Equal(mapped[off:][:test.sample], data[off:][:test.sample]) {
				t.Errorf("%s: wrong data at %d", test.name, off)
			}
		}
		must(t, unix.Munmap(mapped))
		must(t, f.Close())
		// The kernel may still be reading around the last page fault.
		var fetched, requests float64
		testkit.Eventually(t, test.name+": the reads end", func() bool {
			n := harness.Counters(t, m)
			fetched, requests = n["claudefs_client_bytes_fetched_total"]/samples, n["claudefs_client_shards_fetched_total"]/samples
			return n["claudefs_fuse_open_files"] == 0
		})
		if fetched < test.minBytes || fetched > test.maxBytes || requests > test.maxRequests {
			t.Errorf("%s: %.0f bytes in %.1f requests for each sample, want %.0f to %.0f bytes in at most %.0f",
				test.name, fetched, requests, test.minBytes, test.maxBytes, test.maxRequests)
		}
	}
}
