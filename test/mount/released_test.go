package mount

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/fsx"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/release"
)

// startForRelease starts a server of this build, whose mounts run the given binary over /dev/fuse.
func startForRelease(t *testing.T, binary string) *cluster.Cluster {
	link := filepath.Join(t.TempDir(), "cfs")
	must(t, os.Symlink(harness.Binary(t), link))
	c := harness.Start(t, func(s *cluster.Spec) {
		s.Binary, s.Nodes = link, 1
		s.MountArgs = append(s.MountArgs, harness.OverDev)
	})
	must(t, errors.Join(os.Remove(link), os.Symlink(binary, link)))
	return c
}

func TestTakeoverOfReleasedDaemon(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	release.Since(t, "0.2.0", func(t *testing.T, r release.Release) {
		binary := r.Build(t, "cfs")
		t.Run("open files", func(t *testing.T) { takeOverOpenFiles(t, startForRelease(t, binary)) })
		t.Run("passthrough", func(t *testing.T) { takeOverPassthroughFiles(t, startForRelease(t, binary)) })
		t.Run("load", func(t *testing.T) {
			c := startForRelease(t, binary)
			m := harness.Mount(t, c, "a")
			harness.Output(t, "cmp", fmt.Sprintf("/proc/%d/exe", daemonPID(t, m.Point)), binary)
			takeOverUnderLoad(t, m, harness.Mount(t, c, "b"), fsx.All)
		})
	})
}

// TestReleaseTakesOverDefaultMount rolls a daemon back and forward. The release must continue over
// /dev/fuse without a flag that says so, and the mount must still survive a crash.
func TestReleaseTakesOverDefaultMount(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	release.Since(t, "0.6.0", func(t *testing.T, r release.Release) {
		binary := r.Build(t, "cfs")
		c := harness.Start(t, func(s *cluster.Spec) { s.Nodes = 1 })
		_, data := writeRecoveryFiles(t, c)
		m := newRecoverable(t, c)
		forward, restart := m.prepare("--takeover"), m.prepare()
		m.binary = binary
		back, backAgain := m.prepare("--takeover"), m.prepare("--takeover")
		f := m.open("plain", os.O_RDONLY)
		for _, takeOver := range []func(){back, forward, backAgain} {
			old := m.daemon
			takeOver()
			must(t, old.Wait())
			m.wantRead(f, data)
		}
		_ = m.signal(unix.SIGKILL)
		restart()
		m.wantRead(f, data)
	})
}

func TestMountOutlivesReleasedDaemon(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	release.Since(t, "0.3.0", func(t *testing.T, r release.Release) {
		binary := r.Build(t, "cfs")
		c := startForRelease(t, binary)
		other, data := writeRecoveryFiles(t, c)
		recordsLocks := r.Version != "0.3.0"
		recoverFromCrashes(t, c, binary, other, data, recordsLocks)
		recoverWithRelease(t, c, binary, data, recordsLocks)
	})
}

// recoverWithRelease lets a release recover the mount of this build, and then the reverse.
func recoverWithRelease(t *testing.T, c *cluster.Cluster, binary string, data []byte, recordsLocks bool) {
	m := newRecoverable(t, c)
	current := m.prepare()
	m.binary = binary
	released := m.prepare(harness.OverDev)
	plain, locked, dirty := m.open("plain", os.O_RDONLY), m.open("cached", os.O_RDONLY), m.open("dirty", os.O_WRONLY|os.O_CREATE)
	must(t, unix.Flock(int(locked.Fd()), unix.LOCK_EX))
	_, err := dirty.WriteString("lost")
	must(t, err)
	for _, next := range []func(){released, current} {
		_ = m.signal(unix.SIGKILL)
		next()
		m.wantRead(plain, data)
		posixcheck.WantErrno(t, "fsync of lost data", dirty.Sync(), unix.EIO)
		if recordsLocks {
			must(t, locked.Sync())
			err := unix.Flock(int(m.open("cached", os.O_RDONLY).Fd()), unix.LOCK_EX|unix.LOCK_NB)
			posixcheck.WantErrno(t, "a second lock", err, unix.EWOULDBLOCK)
		} else {
			posixcheck.WantErrno(t, "fsync without the lock", locked.Sync(), unix.EIO)
		}
	}
}
