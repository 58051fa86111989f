package test

import (
	"bytes"
	"encoding/json"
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
)

// adminFails runs "cfs admin", which must fail with a message that contains want.
func adminFails(t *testing.T, c *cluster.Cluster, want string, args ...string) {
	t.Helper()
	out, err := exec.Command(binary, append([]string{"admin", "--server", c.AdminAddr(1)}, args...)...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), want) {
		t.Errorf("cfs admin %q: %v, %s; want a failure with %q", args, err, out, want)
	}
}

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	return commandOutput(t, "sh", "-ec", `cd "$0"; `+script, dir)
}

// storedBytes returns the bytes of all stripes.
func storedBytes(t *testing.T, c *cluster.Cluster) (sum uint64) {
	t.Helper()
	var doc struct {
		Groups []struct {
			RawBytes uint64 `json:"raw_bytes"`
		}
	}
	must(t, json.Unmarshal([]byte(admin(t, c, "groups", "--json")), &doc))
	for _, g := range doc.Groups {
		sum += g.RawBytes
	}
	return sum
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
			digest, size, err := sum(path)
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

// fillSample fills a directory with every kind of file and attribute.
func fillSample(t *testing.T, dir string) {
	t.Helper()
	must(t, os.WriteFile(dir+"/large", content(1, 5<<20), 0o644))
	shell(t, dir, `mkdir -m 2750 sub; chown 7:8 sub; echo small >sub/small; chown 9:10 sub/small; chmod 4755 sub/small
		ln sub/small hard; ln -s sub/small soft; mkfifo fifo; mknod null c 1 3; cp /bin/echo program; : >empty
		echo x | dd of=sparse bs=1 seek=9000000 status=none; truncate -s 20M sparse; touch -h -d @1000000000 soft`)
	must(t, unix.Setxattr(dir+"/large", "user.note", []byte("kept"), 0))
	acl := []byte("\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x05\x00\x2a\x00\x00\x00" +
		"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x05\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff")
	must(t, unix.Setxattr(dir+"/sub", "system.posix_acl_default", acl, 0))
	must(t, unix.Setxattr(dir+"/empty", "system.posix_acl_access", acl, 0))
}

// TestVolumesAndSnapshots runs each check in a directory of its own, on two mounts of one cluster.
func TestVolumesAndSnapshots(t *testing.T) {
	if beside(t) {
		return
	}
	c := start(t, func(s *cluster.Spec) { s.Nodes, s.TLS, s.ServerArgs = 1, true, []string{"--reclaim-interval", "1s"} })
	a, b := twoMounts(t, c)
	for _, check := range []struct {
		name string
		run  func(*volumeTest)
	}{
		{"space", (*volumeTest).deletionFreesSpace}, // First, because it counts all stripes.
		{"read", (*volumeTest).readSnapshot},
		{"readonly", (*volumeTest).snapshotIsReadOnly},
		{"restore", (*volumeTest).restore},
		{"paths", (*volumeTest).localPaths},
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
	admin(t, c, "scrub", "--wait")
	fsck(t, c)
}

// volumeTest is a directory, by its path in the cluster and in two mounts.
type volumeTest struct {
	*testing.T
	c          *cluster.Cluster
	path, a, b string
}

func (v *volumeTest) admin(args ...string) string {
	v.Helper()
	return admin(v.T, v.c, args...)
}

func (v *volumeTest) deletionFreesSpace() {
	t, data := v.T, content(2, 6<<20)
	must(t, os.WriteFile(v.a+"/f", data, 0o644))
	v.admin("snapshot", "create", v.path, "s")
	must(t, errors.Join(os.Remove(v.a+"/f"), syncDir(v.a)))
	fsck(t, v.c)
	eventually(t, "the snapshot holds the data", func() bool { return strings.Contains(v.admin("snapshot", "list"), "6.0 MiB") })
	sameBytes(t, "the deleted file", v.b+"/.snapshots/s/f", data)
	wantErrno(t, "rmdir with a snapshot", unix.Rmdir(v.a), unix.ENOTEMPTY)
	if storedBytes(t, v.c) < uint64(len(data)) {
		t.Error("the snapshot's stripes are not counted")
	}
	v.admin("snapshot", "delete", v.path, "s")
	eventually(t, "the space is free", func() bool { return storedBytes(t, v.c) == 0 })
	must(t, unix.Rmdir(v.a))
}

func (v *volumeTest) readSnapshot() {
	t, saved := v.T, v.b+"/.snapshots/s"
	wantErrno(t, "no snapshots yet", unix.Access(v.b+"/.snapshots", 0), unix.ENOENT)
	fillSample(t, v.a)
	want := describeTree(t, v.a)
	v.admin("snapshot", "create", v.path, "s")
	shell(t, v.a, `echo changed >sub/small; truncate -s 1 large; rm program soft; mv sub moved; mkdir new`)
	wantTree(t, saved, want)
	wantTree(t, v.a+"/.snapshots/s", want)
	if got := shell(t, saved+"/sub", `pwd -P; ../program ran; ls ../..; ls -A ../../.. | grep -c snap || :`); got != saved+"/sub\nran\ns\n0\n" {
		t.Errorf("in the snapshot: %q", got)
	}
	f := open(t, saved+"/large", unix.O_RDONLY, 0)
	mapped, err := unix.Mmap(int(f.Fd()), 0, 5<<20, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	if !bytes.Equal(mapped, content(1, 5<<20)) {
		t.Error("a mapping has the wrong bytes")
	}
	must(t, errors.Join(unix.Flock(int(f.Fd()), unix.LOCK_SH), unix.Munmap(mapped), f.Close()))

	stored := storedBytes(t, v.c)
	shell(t, v.b, `cp .snapshots/s/large copy; sync copy`)
	sameBytes(t, "the copy", v.a+"/copy", content(1, 5<<20))
	if now := storedBytes(t, v.c); now >= stored+5<<20 {
		t.Errorf("the copy is not by reference: %d bytes stored, %d before", now, stored)
	}

	// A name that is used again shows the new snapshot at once, also for a file that was just closed.
	for round := range uint64(3) {
		v.admin("snapshot", "delete", v.path, "s")
		wantErrno(t, "a deleted snapshot", unix.Access(saved+"/large", 0), unix.ENOENT)
		data := content(round, 100<<(7*round))
		must(t, os.WriteFile(v.a+"/large", data, 0o644))
		v.admin("snapshot", "create", v.path, "s")
		sameBytes(t, "a file closed just before the snapshot", saved+"/large", data)
	}
}

func (v *volumeTest) snapshotIsReadOnly() {
	t, dir := v.T, v.a+"/.snapshots/s"
	shell(t, v.a, `echo text >f; mkdir d`)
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
		wantErrno(t, what, err, unix.EROFS)
	}
	wantErrno(t, "replace .snapshots", unix.Rename(v.a+"/d", v.a+"/.snapshots"), unix.EEXIST)
	wantErrno(t, "link out", unix.Link(f, v.a+"/new"), unix.EXDEV)
	must(t, syncDir(v.a))
	wantTree(t, v.b+"/.snapshots/s", want)
}

func (v *volumeTest) restore() {
	t := v.T
	fillSample(t, v.a)
	want := describeTree(t, v.a)
	v.admin("snapshot", "create", v.path, "s")
	stored := storedBytes(t, v.c)
	v.admin("snapshot", "restore", v.path, "s", "--to", v.path+"-copy")
	wantTree(t, v.b+"-copy", want)
	if now := storedBytes(t, v.c); now >= stored+5<<20 {
		t.Errorf("the restore is not by reference: %d bytes stored, %d before", now, stored)
	}

	shell(t, v.a, `rm -r large sub soft fifo; echo edited >sparse; echo new >new; mkdir -p fifo/x; ln -s new soft; chmod 700 .`)
	v.admin("snapshot", "restore", v.path, "s", "large")
	sameBytes(t, "one restored file", v.b+"/large", content(1, 5<<20))
	adminFails(t, v.c, "did not restore 3 files", "snapshot", "restore", v.path, "s")
	if got := shell(t, v.b, `cat sparse soft sub/small`); got != "edited\nnew\nsmall\n" {
		t.Errorf("after a plain restore: %q", got)
	}
	adminFails(t, v.c, "--delete", "snapshot", "restore", v.path, "s", "--overwrite")
	must(t, errors.Join(unix.Access(v.b+"/fifo/x", 0), unix.Access(v.b+"/new", 0)))
	v.admin("snapshot", "restore", v.path, "s", "--overwrite", "--delete")
	wantTree(t, v.b, want)
	wantTree(t, v.a, want)
}

func (v *volumeTest) localPaths() {
	t := v.T
	sub := mount(t, v.c, "sub", "--path", v.path)
	defer func() { must(t, sub.Unmount(t.Context())) }()
	v.admin("volume", "create", v.a+"/one")
	v.admin("volume", "create", sub.Point+"/two")
	v.admin("snapshot", "create", sub.Point, "s")
	shell(t, v.b+"/one", binary+" admin volume create ../three --server "+v.c.AdminAddr(1))
	if got := shell(t, v.b, `ls . .snapshots/s`); got != ".:\none\nthree\ntwo\n\n.snapshots/s:\none\ntwo\n" {
		t.Errorf("after commands with local paths: %q", got)
	}
	must(t, os.MkdirAll(filepath.Dir(v.a)+sub.Point, 0o755))
	adminFails(t, v.c, "ambiguous", "volume", "create", sub.Point+"/four")
	other := start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	adminFails(t, other, "does not match", "snapshot", "create", filepath.Dir(v.a), "s")
}
