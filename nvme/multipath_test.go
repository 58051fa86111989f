package nvme

import (
	"bytes"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
)

func TestCommandsWaitForAPath(t *testing.T) {
	n := newFakeNamespace(4096)
	dev, dir := fakeDevice(t, n).(*passthrough), t.TempDir()
	setState := func(state string) {
		if err := os.WriteFile(filepath.Join(dir, "nvme0/state"), []byte(state+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(filepath.Join(dir, "nvme0"), 0o755); err != nil {
		t.Fatal(err)
	}
	write := []iopath.WriteOp{{P: noise(1, 4096)}}
	noPath := refuse(cfs.E("NVMe command", cfs.Invalid, syscall.EINVAL))
	n.onCommand = noPath
	if err := dev.Write(write); err == nil || len(n.paused) > 0 {
		t.Errorf("without multipath: %v after %d pauses", err, len(n.paused))
	}

	dev.paths = subsystemDir(dir)
	setState("resetting")
	var waited time.Duration
	dev.pause = func(d time.Duration) {
		waited += d
		switch {
		case waited > 128*time.Second:
			n.onCommand = nil
		case waited == 127*time.Second: // The controller may be live by the time of the check.
			setState("live")
		case waited == time.Second:
			setState("connecting")
		}
	}
	if err := dev.Write(write); err != nil || !bytes.Equal(n.data[:4096], write[0].P) {
		t.Errorf("during a reset: %v after %v", err, waited)
	}

	setState("dead")
	n.onCommand, waited = noPath, 2*time.Second
	if err := dev.Flush(); err == nil || waited > 5*time.Second {
		t.Errorf("with a dead controller: %v after %v", err, waited)
	}
}
