package admin

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// adminFails runs "cfs admin", which must fail with a message that contains want.
func adminFails(t *testing.T, c *cluster.Cluster, want string, args ...string) {
	t.Helper()
	out, err := exec.Command(harness.Binary(t), append([]string{"admin", "--server", c.AdminAddr(1)}, args...)...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), want) {
		t.Errorf("cfs admin %q: %v, %s; want a failure with %q", args, err, out, want)
	}
}

// describeTree returns everything about a tree that a snapshot and a restore must keep.
func describeTree(t *testing.T, root string) string {
	t.Helper()
	var out strings.Builder
	firstName := map[uint64]string{}
	must(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err := errors.Join(err, unix.Lstat(path, &st)); err != nil {
			return err
		}
		rel := strings.TrimPrefix(path, root)
		if firstName[st.Ino] == "" {
			firstName[st.Ino] = rel
		}
		target, _ := os.Readlink(path) // It is empty for other types.
		fmt.Fprintf(&out, "%q = %q %o %d:%d %d %v %q", rel, firstName[st.Ino], st.Mode, st.Uid, st.Gid, st.Rdev, st.Mtim, target)
		if d.Type().IsRegular() {
			digest, size, err := harness.HashFile(path)
			must(t, err)
			fmt.Fprintf(&out, " %d bytes in %d blocks %x", size, st.Blocks, digest[:8])
		}
		names, value := make([]byte, 1024), make([]byte, 1024)
		n, err := unix.Llistxattr(path, names)
		must(t, err)
		for _, name := range slices.Sorted(strings.SplitSeq(string(names[:n]), "\x00")) {
			if n, err := unix.Lgetxattr(path, name, value); err == nil {
				fmt.Fprintf(&out, " %s=%x", name, value[:n])
			}
		}
		return out.WriteByte('\n')
	}))
	return out.String()
}

func wantTree(t *testing.T, root, want string) {
	t.Helper()
	if got := describeTree(t, root); got != want {
		t.Errorf("%s holds:\n%swant:\n%s", root, got, want)
	}
}

// TestVolumesAndSnapshots runs each check in a directory of its own, on two mounts of one cluster.
func TestVolumesAndSnapshots(t *testing.T) {
	if harness.InChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.TLS, s.ServerArgs = 1, true, []string{"--reclaim-interval", "1s"} })
	a, b := harness.TwoMounts(t, c)
	for _, check := range []struct {
		name string
		run  func(*volumeTest)
	}{
		{"space", (*volumeTest).deletionFreesSpace}, // First, because it counts all stripes.
		{"scratch", (*volumeTest).scratch},
		{"import", (*volumeTest).importSnapshotsDir},
		{"read", (*volumeTest).readSnapshot},
		{"readonly", (*volumeTest).snapshotIsReadOnly},
		{"restore", (*volumeTest).restore},
		{"paths", (*volumeTest).localPaths},
		{"jobs", (*volumeTest).jobs},
		{"backup", (*volumeTest).backupIntoCluster},
		{"bytes", (*volumeTest).byteQuota},
		{"inodes", (*volumeTest).inodeQuota},
		{"clients", (*volumeTest).quotaWithTwoClients},
		{"passthrough", (*volumeTest).passthrough},
	} {
		t.Run(check.name, func(t *testing.T) {
			v := &volumeTest{T: t, c: c, path: "/" + check.name}
			v.a, v.b = a.Point+v.path, b.Point+v.path
			must(t, os.Mkdir(v.a, 0o755))
			check.run(v)
		})
	}
	harness.Admin(t, c, "scrub", "--wait")
	harness.Fsck(t, c)
}

// volumeTest is a directory, by its path in the cluster and in two mounts.
type volumeTest struct {
	*testing.T
	c          *cluster.Cluster
	path, a, b string
}

func (v *volumeTest) admin(args ...string) string {
	v.Helper()
	return harness.Admin(v.T, v.c, args...)
}

func (v *volumeTest) deletionFreesSpace() {
	t, data := v.T, posixcheck.Content(2, 6<<20)
	must(t, os.WriteFile(v.a+"/f", data, 0o644))
	v.admin("snapshot", "create", v.path, "s")
	must(t, errors.Join(os.Remove(v.a+"/f"), harness.SyncPath(v.a)))
	harness.Fsck(t, v.c)
	testkit.Eventually(t, "the snapshot holds the data", func() bool { return strings.Contains(v.admin("snapshot", "list"), "6.0 MiB") })
	posixcheck.SameBytes(t, "the deleted file", v.b+"/.snapshots/s/f", data)
	posixcheck.WantErrno(t, "rmdir with a snapshot", unix.Rmdir(v.a), unix.ENOTEMPTY)
	if harness.StoredBytes(t, v.c) < uint64(len(data)) {
		t.Error("the snapshot's stripes are not counted")
	}
	v.admin("snapshot", "delete", v.path, "s")
	testkit.Eventually(t, "the space is free", func() bool { return harness.StoredBytes(t, v.c) == 0 })
	must(t, unix.Rmdir(v.a))
}

func (v *volumeTest) readSnapshot() {
	t, saved := v.T, v.b+"/.snapshots/s"
	posixcheck.WantErrno(t, "no snapshots yet", unix.Access(v.b+"/.snapshots", 0), unix.ENOENT)
	harness.FillSample(t, v.a)
	want := describeTree(t, v.a)
	v.admin("snapshot", "create", v.path, "s")
	harness.Shell(t, v.a, `echo changed >sub/small; truncate -s 1 large; rm program soft; mv sub moved; mkdir new`)
	wantTree(t, saved, want)
	wantTree(t, v.a+"/.snapshots/s", want)
	if got := harness.Shell(t, saved+"/sub", `pwd -P; ../program ran; ls ../..; ls -A ../../.. | grep -c snap || :`); got != saved+"/sub\nran\ns\n0\n" {
		t.Errorf("in the snapshot: %q", got)
	}
	f := posixcheck.Open(t, saved+"/large", unix.O_RDONLY, 0)
	mapped, err := unix.Mmap(int(f.Fd()), 0, 5<<20, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	if !bytes.Equal(mapped, posixcheck.Content(1, 5<<20)) {
		t.Error("a mapping has the wrong bytes")
	}
	must(t, errors.Join(unix.Flock(int(f.Fd()), unix.LOCK_SH), unix.Munmap(mapped), f.Close()))

	stored := harness.StoredBytes(t, v.c)
	harness.Shell(t, v.b, `cp .snapshots/s/large copy; sync copy`)
	posixcheck.SameBytes(t, "the copy", v.a+"/copy", posixcheck.Content(1, 5<<20))
	if now := harness.StoredBytes(t, v.c); now >= stored+5<<20 {
		t.Errorf("the copy is not by reference: %d bytes stored, %d before", now, stored)
	}

	// A name that is used again shows the new snapshot at once, also for a file that was just closed.
	for round := range uint64(3) {
		v.admin("snapshot", "delete", v.path, "s")
		posixcheck.WantErrno(t, "a deleted snapshot", unix.Access(saved+"/large", 0), unix.ENOENT)
		data := posixcheck.Content(round, 100<<(7*round))
		must(t, os.WriteFile(v.a+"/large", data, 0o644))
		v.admin("snapshot", "create", v.path, "s")
		posixcheck.SameBytes(t, "a file closed just before the snapshot", saved+"/large", data)
	}
}

func (v *volumeTest) snapshotIsReadOnly() {
	t, dir := v.T, v.a+"/.snapshots/s"
	harness.Shell(t, v.a, `echo text >f; mkdir d`)
	v.admin("snapshot", "create", v.path, "s")
	want, f := describeTree(t, dir), dir+"/f"
	openErr := func(path string, flags int) error {
		fd, err := unix.Open(path, flags, 0o644)
		if err == nil {
			unix.Close(fd)
		}
		return err
	}
	for what, err := range map[string]error{
		"open for writing": openErr(f, unix.O_WRONLY), "open O_TRUNC": openErr(f, unix.O_RDONLY|unix.O_TRUNC),
		"create": openErr(dir+"/new", unix.O_CREAT|unix.O_RDWR), "O_TMPFILE": openErr(dir, unix.O_TMPFILE|unix.O_RDWR),
		"truncate": unix.Truncate(f, 0), "chmod": unix.Chmod(f, 0), "chown": unix.Chown(f, 1, 1), "utimes": unix.Utimes(f, nil),
		"setxattr": unix.Setxattr(f, "user.a", nil, 0), "removexattr": unix.Removexattr(f, "user.a"),
		"mkdir": unix.Mkdir(dir+"/new", 0o755), "symlink": unix.Symlink("f", dir+"/new"), "mkfifo": unix.Mkfifo(dir+"/new", 0o644),
		"unlink": unix.Unlink(f), "rmdir": unix.Rmdir(dir + "/d"), "link": unix.Link(v.a+"/f", dir+"/new"),
		"rename out": unix.Rename(f, v.a+"/new"), "rename in": unix.Rename(v.a+"/f", f),
		"mkdir in .snapshots": unix.Mkdir(v.a+"/.snapshots/t", 0o755), "rmdir a snapshot": unix.Rmdir(dir),
		"rmdir .snapshots": unix.Rmdir(v.a + "/.snapshots"), "rename .snapshots": unix.Rename(v.a+"/.snapshots", v.a+"/new"),
	} {
		posixcheck.WantErrno(t, what, err, unix.EROFS)
	}
	posixcheck.WantErrno(t, "replace .snapshots", unix.Rename(v.a+"/d", v.a+"/.snapshots"), unix.EEXIST)
	posixcheck.WantErrno(t, "link out", unix.Link(f, v.a+"/new"), unix.EXDEV)
	must(t, harness.SyncPath(v.a))
	wantTree(t, v.b+"/.snapshots/s", want)
}

func (v *volumeTest) restore() {
	t := v.T
	harness.FillSample(t, v.a)
	want := describeTree(t, v.a)
	v.admin("snapshot", "create", v.path, "s")
	stored := harness.StoredBytes(t, v.c)
	v.admin("snapshot", "restore", v.path, "s", "--to", v.path+"-copy")
	wantTree(t, v.b+"-copy", want)
	if now := harness.StoredBytes(t, v.c); now >= stored+5<<20 {
		t.Errorf("the restore is not by reference: %d bytes stored, %d before", now, stored)
	}

	harness.Shell(t, v.a, `rm -r large sub soft fifo; echo edited >sparse; echo new >new; mkdir -p fifo/x; ln -s new soft; chmod 700 .`)
	v.admin("snapshot", "restore", v.path, "s", "large")
	posixcheck.SameBytes(t, "one restored file", v.b+"/large", posixcheck.Content(1, 5<<20))
	adminFails(t, v.c, "did not restore 3 files", "snapshot", "restore", v.path, "s")
	if got := harness.Shell(t, v.b, `cat sparse soft sub/small`); got != "edited\nnew\nsmall\n" {
		t.Errorf("after a plain restore: %q", got)
	}
	adminFails(t, v.c, "did not restore 1 file", "snapshot", "restore", v.path, "s", "--overwrite")
	must(t, errors.Join(unix.Access(v.b+"/fifo/x", 0), unix.Access(v.b+"/new", 0)))
	v.admin("snapshot", "restore", v.path, "s", "--overwrite", "--delete")
	wantTree(t, v.b, want)
	wantTree(t, v.a, want)
}

func (v *volumeTest) localPaths() {
	t := v.T
	sub := harness.Mount(t, v.c, "sub", "--path", v.path)
	defer func() { must(t, sub.Unmount(t.Context())) }()
	v.admin("volume", "create", v.a+"/one")
	v.admin("volume", "create", sub.Point+"/two")
	v.admin("snapshot", "create", sub.Point, "s")
	harness.Shell(t, v.b+"/one", harness.Binary(t)+" admin volume create ../three --server "+v.c.AdminAddr(1))
	if got := harness.Shell(t, v.b, `ls . .snapshots/s`); got != ".:\none\nthree\ntwo\n\n.snapshots/s:\none\ntwo\n" {
		t.Errorf("after commands with local paths: %q", got)
	}
	must(t, os.MkdirAll(filepath.Dir(v.a)+sub.Point, 0o755))
	adminFails(t, v.c, "ambiguous", "volume", "create", sub.Point+"/four")
	other := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	adminFails(t, other, "another cluster", "snapshot", "create", filepath.Dir(v.a), "s")
}
