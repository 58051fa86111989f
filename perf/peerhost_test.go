package perf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestReadHostCounters(t *testing.T) {
	files := map[string]string{"stat": "cpu  100 100 200 9000 500 50 50 700 0 0\n", "vmstat": "pgpgin 2\nxpgpgout 9\npgpgout 3\n"}
	if c, err := readHostCounters(dirWithFiles(t, files)); err != nil || c != (hostCounters{5, 2048, 3072}) {
		t.Errorf("got %+v, %v", c, err)
	}
	files["vmstat"] = "pgpgin 2\n"
	if _, err := readHostCounters(dirWithFiles(t, files)); err == nil {
		t.Error("a missing counter was accepted")
	}
}

func TestCachesAreDroppedOnlyOnRequest(t *testing.T) {
	const control = "sys/vm/drop_caches"
	for exclusive, want := range map[bool]string{false: "", true: "3"} {
		dir, syncs := dirWithFiles(t, map[string]string{control: ""}), 0
		h, err := newPeerHost(dir, exclusive)
		if err != nil || (h.syncAll != nil) != exclusive {
			t.Fatalf("exclusive %t: got %+v, %v", exclusive, h, err)
		}
		h.syncAll = func() { syncs++ }
		if err := h.dropCaches(); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(filepath.Join(dir, control)); err != nil || string(got) != want || syncs != len(want) {
			t.Errorf("exclusive %t: wrote %q after %d syncs (error: %v), want %q", exclusive, got, syncs, err, want)
		}
	}
	if _, err := newPeerHost(t.TempDir(), true); err == nil || !strings.Contains(err.Error(), "--drop-caches") {
		t.Errorf("without the control file: got %v", err)
	}
}

func TestIdleIsRelativeToTheQuietestWindow(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var load hostLoad
		start := time.Now()
		h := &peerHost{counters: func() (hostCounters, error) {
			seconds := time.Since(start).Seconds()
			return hostCounters{cpuSeconds: load.cores * seconds, writtenBytes: load.diskBytes * seconds}, nil
		}}
		for _, c := range []struct {
			load hostLoad
			idle bool
		}{
			{hostLoad{3, 50e6}, true},
			{hostLoad{1, 10e6}, true},
			{hostLoad{1.6, 11e6}, true},
			{hostLoad{1.7, 10e6}, false},
			{hostLoad{1, 13e6}, false},
		} {
			load = c.load
			if idle, err := h.observe(t.Context()); err != nil || idle != c.idle {
				t.Errorf("%+v: got %t, %v", load, idle, err)
			}
		}
	})
}
