package faults

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// run is a part of a data shard: blocks that follow each other in the file and on a device.
type run struct {
	first  int // block of the file
	blocks []harness.BlockLocation
}

// runs puts blocks together to the shards that they are part of; nil when a block is
// at none or several places.
func runs(found map[int][]harness.BlockLocation, blocks int) []run {
	var list []run
	for i := range blocks {
		if len(found[i]) != 1 {
			return nil
		}
		p := found[i][0]
		if n := len(list); n > 0 {
			r := &list[n-1]
			last := r.blocks[len(r.blocks)-1]
			if last.Device == p.Device && last.Off+cfs.BlockSize == p.Off {
				r.blocks = append(r.blocks, p)
				continue
			}
		}
		list = append(list, run{i, []harness.BlockLocation{p}})
	}
	return list
}

// Bytes of live data shards change on the disk, under running servers: the reader gets
// the right ones, the counters tell of those shards, and they are repaired.
func TestCorruptShardsAreReconstructed(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	t.Setenv("CLAUDEFS_NO_HEDGE", "1") // A hedge that wins does not see the corruption.
	const devices = 2
	c := harness.Start(t, func(s *cluster.Spec) { s.Devices = devices })
	m := harness.Mount(t, c, "mnt")
	const size, perFile = 8 << 20, 8 // data shards of a file: two stripes of four
	var paths []string
	var all []byte
	var shards []run
	// On a machine under load a put may have been done twice: then new files are taken.
	for try := 0; try < 3 && len(shards) != 3*perFile; try++ {
		paths, all = nil, nil
		for i := range 3 {
			paths = append(paths, filepath.Join(m.Point, fmt.Sprintf("victim-%d-%d", try, i)))
			data := posixcheck.Content(uint64(42+3*try+i), size)
			if err := posixcheck.WriteFile(paths[i], data); err != nil {
				t.Fatal(err)
			}
			all = append(all, data...)
		}
		shards = runs(harness.FindBlocks(t, c, devices, all), len(all)/cfs.BlockSize)
	}
	if len(shards) != 3*perFile || len(shards[0].blocks) != cfs.MaxShardSize/cfs.BlockSize {
		t.Fatalf("three files of %d bytes have %d data shards", size, len(shards))
	}
	t.Logf("the first shard has %d blocks on %s", len(shards[0].blocks), shards[0].blocks[0].Device)
	readBack := func(when string, file int) (crcFailures, reconstructed int) {
		t.Helper()
		harness.Remount(t, m)
		got, err := os.ReadFile(paths[file])
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		if !bytes.Equal(got, all[file*size:][:size]) {
			t.Fatalf("%s: the file has other bytes", when)
		}
		after := harness.Counters(t, m) // of a new daemon
		return int(after["claudefs_client_crc_failures_total"]), int(after["claudefs_client_shards_reconstructed_total"])
	}

	// The cleaner may have moved a shard: its block is flipped wherever it is now.
	corrupt := func(blocks ...int) {
		t.Helper()
		found := harness.FindBlocks(t, c, devices, all)
		for _, b := range blocks {
			if len(found[b]) == 0 {
				t.Fatalf("block %d is on no device", b)
			}
			for _, p := range found[b] {
				harness.CorruptBlock(t, p)
			}
		}
	}

	// One shard of each stripe: so many are found at least, and so many computed. Two reads may meet the same one.
	bad := []run{shards[0], shards[perFile/2+1]}
	corrupt(bad[0].first, bad[1].first+77)
	failures, reconstructed := readBack("one corrupt shard in each stripe", 0)
	if failures < len(bad) || reconstructed < len(bad) {
		t.Errorf("%d CRC failures and %d reconstructed shards were counted for %d corrupt shards", failures, reconstructed, len(bad))
	}
	awaitRepair := func(file int) {
		t.Helper()
		testkit.Eventually(t, "what a reader reported is repaired", func() bool {
			failures, reconstructed := readBack("after the repair", file)
			return failures == 0 && reconstructed == 0
		})
	}
	awaitRepair(0)

	// Two in the same rows of a stripe: as much as 4+2 bears. The repair of the first shard finds
	// the second, and may repair it before the reader gets there. TestTwoCorruptShards in client
	// has the counts without repairs.
	corrupt(shards[perFile].first, shards[perFile+1].first)
	failures, reconstructed = readBack("two corrupt shards in one stripe", 1)
	if failures == 0 || reconstructed == 0 {
		t.Errorf("%d CRC failures and %d reconstructed shards were counted for two corrupt shards", failures, reconstructed)
	}
	awaitRepair(1)

	// Three are one too many: an error then, and never wrong bytes.
	corrupt(shards[2*perFile].first, shards[2*perFile+1].first, shards[2*perFile+2].first)
	harness.Remount(t, m)
	if _, err := os.ReadFile(paths[2]); !errors.Is(err, unix.EIO) {
		t.Errorf("with three corrupt shards in one stripe: %v, want EIO", err)
	}
}

// Copies of a small file: any one of them is enough.
func TestCorruptCopies(t *testing.T) {
	const devices = 2
	c := harness.Start(t, func(s *cluster.Spec) { s.Devices = devices })
	m := harness.Mount(t, c, "mnt")
	path := filepath.Join(m.Point, "victim")
	data := posixcheck.Content(43, 20<<10)
	if err := posixcheck.WriteFile(path, data); err != nil {
		t.Fatal(err)
	}
	found := harness.FindBlocks(t, c, devices, data)
	copies := len(found[2])
	t.Logf("block 2 of a file of %d bytes is at %v", len(data), found[2])
	if copies == 0 {
		t.Fatal("the file is on no device")
	}
	if copies == 1 {
		harness.CorruptBlock(t, found[2][0])
	}
	for _, p := range found[2][:copies-1] {
		harness.CorruptBlock(t, p)
	}
	harness.Remount(t, m)
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(got, data) {
		t.Error("the file has other bytes")
	}
}
