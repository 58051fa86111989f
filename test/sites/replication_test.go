package sites

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestReplication runs each check in a directory of its own, on one pair of sites.
func TestReplication(t *testing.T) {
	if harness.InChild(t) {
		return
	}
	s := startPairedSites(t)
	// This comes first, because the journal has entries of its own once a file has been removed.
	s.Run("TreeRenameIsOneRecord", checkTreeRenameIsOneRecord)
	s.Run("EveryKindOfFile", checkEveryKindOfFile)
	s.Run("HardLinks", checkHardLinks)
	s.Run("SizeAndBytesAppearTogether", checkSizeAndBytesAppearTogether)
	s.Run("ReplacedFileIsNeverAbsentOrEmpty", checkReplacedFile)
	s.Run("VolumesWithQuotasButNoSnapshots", checkVolumesReplicate)
	s.Run("PathInTheOtherSitesMount", checkPathInOtherSitesMount)
	s.Run("BandwidthLimit", checkBandwidthLimit)
	s.Run("ConcurrentChanges", checkConcurrentChanges)
	s.Run("UncommittedLocalWrite", checkUncommittedLocalWrite)
	s.Run("ConflictCopiesAreBounded", checkConflictCopiesAreBounded)
}

func checkEveryKindOfFile(t *testing.T, s *harness.TwoSites) {
	for _, dir := range []string{s.DirA + "/a", s.DirB + "/b"} {
		must(t, os.Mkdir(dir, 0o755))
		harness.FillSample(t, dir)
	}
	s.Converge()
	// Each site changes the files that the other created.
	for _, dir := range []string{s.DirB + "/a", s.DirA + "/b"} {
		harness.Shell(t, dir, `printf patch | dd of=large bs=1 seek=1048574 conv=notrunc status=none; truncate -s 4500001 large
			fallocate -p -o 4096 -l 2M large; cat program >>empty; cp large copy; truncate -s 100 sparse
			chmod 640 program; chown 11:12 program; touch -d @2000000000 program; mv sub moved; rm fifo`)
		must(t, unix.Removexattr(dir+"/large", "user.note"))
		must(t, unix.Setxattr(dir+"/moved", "user.note", []byte("new"), 0))
		must(t, unix.Renameat2(unix.AT_FDCWD, dir+"/soft", unix.AT_FDCWD, dir+"/moved", unix.RENAME_EXCHANGE))
		// A file that gets its name after it was written.
		f := posixcheck.Open(t, dir, unix.O_TMPFILE|unix.O_WRONLY, 0o644)
		_, err := f.Write(posixcheck.Content(2, 100<<10))
		must(t, errors.Join(err, f.Sync()))
		must(t, unix.Linkat(int(f.Fd()), "", unix.AT_FDCWD, dir+"/linked", unix.AT_EMPTY_PATH))
		must(t, f.Close())
	}
	s.Converge()
	posixcheck.SameBytes(t, "a file that was linked late", s.DirA+"/a/linked", posixcheck.Content(2, 100<<10))
	s.WantNoConflicts()
}

// The directory has the same inode number and birth time at both sites.
func checkPathInOtherSitesMount(t *testing.T, s *harness.TwoSites) {
	harness.Shell(t, s.DirA, "mkdir data && touch data/file")
	s.Converge()
	harness.Admin(t, s.A, "snapshot", "create", s.DirA+"/data", "monday")
	for _, name := range []string{"/data", "/data/file", "/data/missing"} {
		_, stderr, err := harness.RunCFS(t, "admin", "snapshot", "delete", s.DirB+name, "monday", "--server", s.A.AdminAddr(1))
		if err == nil || !strings.Contains(stderr, "another cluster") {
			t.Errorf("%s in the other site's mount: %v: %s", name, err, stderr)
		}
	}
	harness.Admin(t, s.A, "snapshot", "delete", s.DirA+"/data", "monday")
}

func checkHardLinks(t *testing.T, s *harness.TwoSites) {
	harness.Shell(t, s.DirA, `mkdir d; echo data >file; ln -s nowhere symlink; mkfifo fifo
		for n in file symlink fifo; do ln -P $n d/$n; done`)
	s.Converge()
	harness.Shell(t, s.DirB, `for n in file symlink fifo; do ln -P d/$n $n.2; ln -P d/$n $n.3; rm $n; done; echo more >>file.2`)
	s.Converge()
	for _, name := range []string{"file", "symlink", "fifo"} {
		if first, last := posixcheck.Stat(t, s.DirA+"/d/"+name), posixcheck.Stat(t, s.DirA+"/"+name+".3"); first.Ino != last.Ino || first.Nlink != 3 {
			t.Errorf("%s: inodes %#x and %#x with %d links, want one inode with 3", name, first.Ino, last.Ino, first.Nlink)
		}
	}
	posixcheck.SameBytes(t, "a file that was written through another name", s.DirA+"/d/file", []byte("data\nmore\n"))
}

func checkTreeRenameIsOneRecord(t *testing.T, s *harness.TwoSites) {
	harness.WriteSmallFiles(t, s.DirA+"/old", 300)
	s.Converge()
	records := s.Status(s.B).Incoming.Position
	must(t, os.Rename(s.DirA+"/old", s.DirA+"/new"))
	s.Converge()
	if n := s.Status(s.B).Incoming.Position - records; n != 1 {
		t.Errorf("site B applied %d records, want 1", n)
	}
	posixcheck.SameBytes(t, "a file of the renamed tree", s.DirB+"/new/14/299", posixcheck.Content(299, 4<<10))
}

// checkSizeAndBytesAppearTogether reads files on site B while they arrive.
func checkSizeAndBytesAppearTogether(t *testing.T, s *harness.TwoSites) {
	s.Conduit.SetDelay(10 * time.Millisecond)
	defer s.Conduit.SetDelay(0)
	for i, size := range []int{700, 16 << 10, 100 << 10, 9 << 20} {
		name, want := fmt.Sprint("/", size), posixcheck.Content(uint64(i), size)
		var writer errgroup.Group
		writer.Go(func() error { return posixcheck.WriteFile(s.DirA+name, want) })
		pollFile(t, s.DirB+name, func(got []byte, err error) bool {
			if err != nil && !errors.Is(err, fs.ErrNotExist) || !bytes.HasPrefix(want, got) {
				t.Fatalf("%s has %d bytes, which are wrong from offset %d; error %v", name, len(got), posixcheck.FirstDifference(got, want), err)
			}
			return len(got) == size
		})
		must(t, writer.Wait())
	}
}

// pollFile reads a file in a tight loop until done returns true.
func pollFile(t *testing.T, path string, done func([]byte, error) bool) {
	t.Helper()
	for begun := time.Now(); !done(os.ReadFile(path)); time.Sleep(time.Millisecond) {
		if time.Since(begun) > testkit.Timeout {
			t.Fatalf("%s is incomplete after %v", path, testkit.Timeout)
		}
	}
}

// checkReplacedFile replaces a file by write and rename, so that a lagging peer gets records of
// temporary files that no longer exist.
func checkReplacedFile(t *testing.T, s *harness.TwoSites) {
	const versions = 40
	version := func(n int) []byte { return bytes.Repeat([]byte{byte(n)}, []int{700, 100 << 10}[n%2]) }
	replace := func(from, to int) (err error) {
		for n := from; n <= to && err == nil; n++ {
			err = errors.Join(os.WriteFile(s.DirA+"/tmp", version(n), 0o644), os.Rename(s.DirA+"/tmp", s.DirA+"/f"))
		}
		return err
	}
	must(t, replace(0, 0))
	s.Converge()
	s.Conduit.SetDelay(20 * time.Millisecond)
	defer s.Conduit.SetDelay(0)
	s.WhilePaused(func() { must(t, replace(1, versions/2)) })
	var writer errgroup.Group
	writer.Go(func() error { return replace(versions/2+1, versions) })
	newest := 0
	pollFile(t, s.DirB+"/f", func(got []byte, err error) bool {
		if err != nil || len(got) == 0 || int(got[0]) < newest || !bytes.Equal(got, version(int(got[0]))) {
			t.Fatalf("after version %d, site B has %d bytes starting with %v; error %v", newest, len(got), got[:min(1, len(got))], err)
		}
		newest = int(got[0])
		return newest == versions
	})
	must(t, writer.Wait())
	s.Converge()
	s.WantNoConflicts()
}

func checkVolumesReplicate(t *testing.T, s *harness.TwoSites) {
	volume := "/" + filepath.Base(s.DirA) + "/volume"
	harness.Admin(t, s.A, "volume", "create", volume)
	must(t, posixcheck.WriteFile(s.DirA+"/volume/small", []byte("small")))
	harness.Admin(t, s.A, "snapshot", "create", volume, "local")
	s.Converge()
	if out := harness.Admin(t, s.B, "volume", "list"); !strings.Contains(out, volume) {
		t.Errorf("site B lacks the volume %s:\n%s", volume, out)
	}
	_, err := os.Stat(s.DirB + "/volume/.snapshots/local")
	posixcheck.WantErrno(t, "site A's snapshot on site B", err, unix.ENOENT)

	// A quota does not refuse what site B wrote before it knew of it.
	s.ReplicationCommand(s.A, "pause")
	harness.Admin(t, s.A, "volume", "set", volume, "--quota-bytes", "1MiB")
	must(t, posixcheck.WriteFile(s.DirB+"/volume/large", posixcheck.Content(1, 3<<20)))
	must(t, os.Remove(s.DirB+"/volume/small"))
	s.ReplicationCommand(s.A, "resume")
	s.Converge()
	posixcheck.SameBytes(t, "site A's snapshot", s.DirA+"/volume/.snapshots/local/small", []byte("small"))
	for _, dir := range []string{s.DirA, s.DirB} {
		posixcheck.WantErrno(t, "a write beyond the quota in "+dir, posixcheck.WriteFile(dir+"/volume/more", posixcheck.Content(2, 1<<20)), unix.EDQUOT)
	}
}

// checkBandwidthLimit bounds the bytes that pass in a measured time, so load cannot fail it.
func checkBandwidthLimit(t *testing.T, s *harness.TwoSites) {
	const limit, burst, size = 4 << 20, 5 << 20, 12 << 20
	s.ReplicationCommand(s.A, "set", "--bandwidth", fmt.Sprint(limit))
	defer s.ReplicationCommand(s.A, "set", "--bandwidth", "0")
	s.ReplicationCommand(s.A, "pause")
	must(t, posixcheck.WriteFile(s.DirA+"/f", posixcheck.Content(1, size)))
	before, begun := s.BytesToB(), time.Now()
	s.ReplicationCommand(s.A, "resume")
	testkit.Eventually(t, "the file passes", func() bool {
		passed := s.BytesToB() - before
		if allowed := burst + int64(time.Since(begun).Seconds()*limit); passed > allowed {
			t.Fatalf("%d bytes passed in %v, want at most %d", passed, time.Since(begun), allowed)
		}
		return passed >= size
	})
}

// checkUncommittedLocalWrite sends a write to a file that has dirty data on the other site. It
// starts no process meanwhile, because that would flush the file.
func checkUncommittedLocalWrite(t *testing.T, s *harness.TwoSites) {
	const half = 64 << 10
	old, remote, local := posixcheck.Content(1, 2*half), posixcheck.Content(2, half), posixcheck.Content(3, half)
	must(t, posixcheck.WriteFile(s.DirA+"/f", old))
	s.Converge()

	link := s.Conduit.Proxy(cluster.SiteB)
	link.Cut()
	defer link.Heal()
	onA, onB := posixcheck.Open(t, s.DirA+"/f", unix.O_WRONLY, 0), posixcheck.Open(t, s.DirB+"/f", unix.O_WRONLY, 0)
	_, errA := onA.WriteAt(remote, 0)
	must(t, errors.Join(errA, onA.Sync(), onA.Close()))
	_, err := onB.WriteAt(local, half)
	must(t, err)
	link.Heal()

	var copies []string
	testkit.Eventually(t, "site B has a conflict copy", func() bool {
		copies, _ = filepath.Glob(s.DirB + "/.f" + harness.ConflictMark + "*")
		return len(copies) > 0
	})
	must(t, errors.Join(onB.Sync(), onB.Close()))
	s.Converge()
	posixcheck.SameBytes(t, "the later write", s.DirA+"/f", append(old[:half:half], local...))
	posixcheck.SameBytes(t, "the conflict copy", copies[0], append(remote, old[half:]...))
}

// TestReplicationRecovers interrupts transfers on one pair of sites.
func TestReplicationRecovers(t *testing.T) {
	testkit.Long(t)
	if harness.InIdleChild(t) {
		return
	}
	s := startPairedSites(t)
	s.Run("RestartsLoseNothing", checkRestartsLoseNothing)
	s.Run("UnreadableDataDoesNotStopTheStream", checkUnreadableData)
	s.Run("ResyncAfterTheJournalLimit", checkResync)
}

func checkRestartsLoseNothing(t *testing.T, s *harness.TwoSites) {
	var written *harness.Manifest
	s.InterruptTransfer(func() { s.WhilePaused(func() { written = harness.WriteBacklog(t, s.DirA) }) },
		s.CrashConduit, func() { s.CrashLeader(s.A) }, func() { s.CrashLeader(s.B) })
	s.Converge()
	written.Verify(t, s.DirB, "on site B")
	s.WantNoConflicts()
}

// checkUnreadableData damages every copy of a file's data before site B has fetched it.
func checkUnreadableData(t *testing.T, s *harness.TwoSites) {
	data := posixcheck.Content(77, 32<<10) // This size is stored as plain copies.
	s.WhilePaused(func() {
		must(t, posixcheck.WriteFile(s.DirA+"/damaged", data))
		copies := harness.FindBlocks(t, s.A, 1, data)[0]
		if len(copies) != s.A.Nodes() {
			t.Fatalf("found %d copies of the first block, want one on each node", len(copies))
		}
		for _, place := range copies {
			harness.CorruptBlock(t, place)
		}
		must(t, posixcheck.WriteFile(s.DirA+"/later", []byte("later")))
	})
	pollFile(t, s.DirB+"/later", func(got []byte, _ error) bool { return string(got) == "later" })
	if got, _ := os.ReadFile(s.DirB + "/damaged"); len(got) > 0 {
		t.Errorf("site B shows %d bytes of a file that site A cannot read", len(got))
	}
	if out := s.ReplicationCommand(s.B, "conflicts"); !strings.Contains(out, "set-aside") {
		t.Errorf("site B does not report the file:\n%s", out)
	}
	// The file replicates again once it has been rewritten.
	must(t, posixcheck.WriteFile(s.DirA+"/damaged", posixcheck.Content(78, 32<<10)))
}

// checkResync overflows site A's journal, and interrupts the resync that follows.
func checkResync(t *testing.T, s *harness.TwoSites) {
	harness.Shell(t, s.DirA, `mkdir -p gone/sub old; for f in gone/sub/f old/f deleted changed; do echo 1 >$f; done`)
	must(t, posixcheck.WriteFile(s.DirA+"/unchanged", posixcheck.Content(1, 64<<20)))
	s.Converge()
	resyncs := s.Status(s.B).Incoming.Syncs
	s.ReplicationCommand(s.A, "set", "--journal-size", "1MiB")
	var written *harness.Manifest
	var before int64
	s.InterruptTransfer(func() {
		s.WhilePaused(func() {
			harness.Shell(t, s.DirA, `rm -r gone deleted; mv old new; echo 2 >changed`)
			harness.WriteSmallFiles(t, s.DirA+"/small", 400)
			written = harness.WriteBacklog(t, s.DirA)
			must(t, posixcheck.WriteFile(s.DirB+"/from-b", []byte("kept")))
			before = s.BytesToB()
		})
	}, s.CrashConduit, func() { s.CrashLeader(s.B) })
	s.Converge()
	if n := s.Status(s.B).Incoming.Syncs; n == resyncs {
		t.Error("site B did not resync")
	}
	if n := s.BytesToB() - before; n >= 64<<20 {
		t.Errorf("the resync transferred %d bytes for 26 MiB of changes", n)
	}
	written.Verify(t, s.DirB, "on site B")
	posixcheck.SameBytes(t, "a file of site B", s.DirA+"/from-b", []byte("kept"))
	for _, name := range []string{"/gone", "/deleted", "/old"} {
		_, err := os.Lstat(s.DirA + name)
		posixcheck.WantErrno(t, name+" after the resync", err, unix.ENOENT)
	}
	s.WantNoConflicts()
}
