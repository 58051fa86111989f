package mount

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	snapshotFiles = 40
	snapshotPath  = "/data/.snapshots/s"
)

func snapshotFile(i int) []byte { return posixcheck.Content(uint64(i), 1+i*i*100) }

// writeSnapshot takes a snapshot of a tree, and removes the live files.
func writeSnapshot(t *testing.T, c *cluster.Cluster) {
	dir := harness.Mount(t, c, "writer").Point + "/data"
	must(t, os.MkdirAll(dir+"/set", 0o755))
	for i := range snapshotFiles {
		must(t, os.WriteFile(fmt.Sprint(dir, "/set/", i), snapshotFile(i), 0o644))
	}
	harness.Shell(t, dir, "echo x >set/private; echo x >set/acl; chmod 600 set/private set/acl; echo x >sparse; truncate -s 9M sparse; cp /bin/true .")
	must(t, unix.Setxattr(dir+"/set/acl", "system.posix_acl_access", harness.ACLFor(otherUID), 0))
	harness.Admin(t, c, "snapshot", "create", "/data", "s")
	harness.Shell(t, dir, "rm -r *")
}

// readSnapshot reads the data set as another user, and returns the FUSE requests for that.
func readSnapshot(t *testing.T, m *cluster.Mount) (byOp requests, total int) {
	dir := posixcheck.DirFD(t, m.Point+"/set") // The kernel does not cache the root's ACL.
	read := func(name string) ([]byte, error) { return os.ReadFile(fmt.Sprintf("/proc/self/fd/%d/%s", dir, name)) }
	before := requestsOf(t, m)
	posixcheck.AsUser(t, otherUID, func() error {
		for i := range snapshotFiles {
			if got, err := read(fmt.Sprint(i)); err != nil || !bytes.Equal(got, snapshotFile(i)) {
				return fmt.Errorf("file %d differs: %v", i, err)
			}
			if _, err := read(fmt.Sprint("missing", i)); !errors.Is(err, unix.ENOENT) {
				return fmt.Errorf("a missing file: %v", err)
			}
		}
		if _, err := read("private"); !errors.Is(err, unix.EACCES) {
			return fmt.Errorf("a private file: %v", err)
		}
		_, err := read("acl")
		return err
	})
	byOp = requestsOf(t, m)
	for op := range byOp {
		byOp[op] -= before[op]
		total += byOp[op]
	}
	return byOp, total
}

// checkHandleCalls makes the calls that would otherwise name a handle.
func checkHandleCalls(t *testing.T, m *cluster.Mount) {
	must(t, fuse.Remount(m.Point, &fuse.Options{}))
	if _, err := os.OpenFile(m.Point+"/sparse", os.O_WRONLY, 0); !errors.Is(err, unix.EROFS) {
		t.Errorf("an open for writing: %v", err)
	}
	f := posixcheck.Open(t, m.Point+"/sparse", unix.O_RDONLY, 0)
	if hole, err := f.Seek(0, unix.SEEK_HOLE); err != nil || hole >= 9<<20 {
		t.Errorf("the first hole is at %d: %v", hole, err)
	}
	must(t, f.Sync())
	must(t, f.Close())
	checkFlockExcludes(t, m)
	harness.Shell(t, m.Point, "./true")
}

func checkFlockExcludes(t *testing.T, m *cluster.Mount) {
	t.Helper()
	f, other := posixcheck.Open(t, m.Point+"/sparse", unix.O_RDONLY, 0), posixcheck.Open(t, m.Point+"/sparse", unix.O_RDONLY, 0)
	must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
	if err := unix.Flock(int(other.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
		t.Errorf("a second lock: %v", err)
	}
	must(t, f.Close())
	must(t, unix.Flock(int(other.Fd()), unix.LOCK_EX))
	must(t, other.Close())
}

func TestMountOfASnapshot(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	writeSnapshot(t, c)
	plain := harness.Mount(t, c, "plain", "--path", snapshotPath)
	replaced := harness.Mount(t, c, "replaced", "--path", snapshotPath)
	var files []*os.File
	for _, m := range []*cluster.Mount{plain, replaced} {
		readSnapshot(t, m)
		if byOp, n := readSnapshot(t, m); n > snapshotFiles/10 {
			t.Errorf("%s: the second epoch took the requests %v", m.Name, byOp)
		}
		checkHandleCalls(t, m)
		files = append(files, posixcheck.Open(t, m.Point+"/set/30", unix.O_RDONLY, 0))
	}
	takeOver(t, replaced)
	harness.WantContent(t, replaced.Point+"/set/39", snapshotFile(39))
	mapped, err := unix.Mmap(int(files[0].Fd()), 0, 1, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(mapped)) }()
	must(t, unix.Madvise(mapped, unix.MADV_POPULATE_READ))

	harness.Admin(t, c, "snapshot", "delete", "/data", "s")
	testkit.Eventually(t, "the kernel serves nothing of the deleted snapshot", func() bool {
		for _, f := range files {
			_, readErr := f.ReadAt(make([]byte, 1), 0)
			if _, statErr := os.Stat(f.Name()); !errors.Is(readErr, unix.ESTALE) || statErr == nil {
				return false
			}
		}
		return unix.Madvise(mapped, unix.MADV_POPULATE_READ) != nil
	})
}

func TestSnapshotKeepsPassthrough(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	writeSnapshot(t, c)
	m := harness.CachingMount(t, c, "cached", "--path", snapshotPath)
	harness.WantContent(t, m.Point+"/set/39", snapshotFile(39))
	harness.Remount(t, m)
	harness.WantContent(t, m.Point+"/set/39", snapshotFile(39))
	harness.WantOnlyPassthrough(t, m)
	checkFlockExcludes(t, m)
}

func TestFlockExcludesOnAStreamedSnapshot(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	writeSnapshot(t, c)
	m := harness.Mount(t, c, "stream", "--path", snapshotPath, "-o", "stream")
	checkFlockExcludes(t, m)
	takeOver(t, m)
	checkFlockExcludes(t, m)
}

func TestStreamOptionBypassesThePageCache(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	m := harness.Mount(t, harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 }), "stream", "-o", "stream")
	data := posixcheck.Content(1, 3<<20)
	must(t, os.WriteFile(m.Point+"/f", data, 0o644))
	harness.WantContent(t, m.Point+"/f", data)
	harness.WantContent(t, m.Point+"/f", data)
	if n := harness.Counters(t, m)["claudefs_fuse_bytes_total"]; n != 3*float64(len(data)) {
		t.Errorf("a write and two reads of %d bytes passed %.0f through the daemon", len(data), n)
	}
	f := posixcheck.Open(t, m.Point+"/f", unix.O_RDONLY, 0)
	mapped, err := unix.Mmap(int(f.Fd()), 0, len(data), unix.PROT_READ, unix.MAP_SHARED)
	if must(t, err); !bytes.Equal(mapped, data) {
		t.Error("the mapping differs")
	}
	must(t, unix.Munmap(mapped))
}
