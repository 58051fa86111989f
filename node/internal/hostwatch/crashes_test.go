package hostwatch

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestCrashesExpire(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, crashFile), []byte("{damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		log, err := OpenCrashLog(dir)
		if err == nil || log.Recent() != 0 {
			t.Errorf("a damaged file has %d crashes: %v", log.Recent(), err)
		}
		for range maxCrashes + 1 {
			log, err = OpenCrashLog(dir)
		}
		if err != nil || log.Recent() != maxCrashes {
			t.Errorf("%d crashes: %v", log.Recent(), err)
		}
		time.Sleep(crashWindow + time.Second)
		if n := log.Recent(); n != 0 {
			t.Errorf("%d crashes after an hour", n)
		}
	})
}

func TestLargeSyncsAreNotSlow(t *testing.T) {
	var m Monitor
	m.ObserveSync(400*time.Millisecond, 64<<20)
	if got := m.syncs.current; got > 2*time.Millisecond {
		t.Errorf("a disk that syncs 160 MiB/s has the figure %v", got)
	}
}
