package mount

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const (
	podWorkload = `echo a >root; mkdir open shared sticky acl; chmod 777 open; chmod 1777 sticky
chown 0:50 shared; chmod 2770 shared; setfacl -m u:1001:rwx,d:u:1002:rw acl
as 1000 100 100 sh -c 'echo b >open/f; mkdir open/d; ln -s f open/l; mkfifo open/p; ln open/f open/h; touch sticky/f'
as 1000 100 100 touch denied
as 1000 100 100 touch shared/denied
as 1000 100 50 sh -c 'touch shared/f; mkdir shared/d; mv open/h shared/h; chgrp 50 open/p'
as 1001 101 101 rm -f sticky/f
as 1001 101 101 chmod 666 open/f
as 1000 100 100 chown 1001 open/f
as 1001 101 101 touch acl/f
as 1002 102 102 sh -c 'echo c >>acl/f'
as 1003 103 103 sh -c 'echo d >>acl/f'
for f in written truncated allocated given; do echo e >$f; chmod 6777 $f; done
as 1000 100 100 sh -c 'echo f >>written; : >truncated; fallocate -l 8192 allocated'
chown 7:8 given; mv given open/given
`
	listOwners = `find . -mindepth 1 -printf '%p %U:%G %m\n' | sort; getfacl -n acl acl/f`
)

// TestIDMappedMount compares what a pod does and sees on a mount with the same on the local disk.
func TestIDMappedMount(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	harness.NeedIDMappedFUSE(t)
	testkit.NeedPrograms(t, "setfacl", "getfacl", "perl")
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	m, plain := harness.Mount(t, c, "m", "-o", "idmap,suid"), harness.Mount(t, c, "plain")
	if _, err := harness.BindForPod(t, plain.Point); !errors.Is(err, unix.EINVAL) {
		t.Errorf("an ID map without the option: %v, want EINVAL", err)
	}
	disk, volume := harness.TempDir(t), m.Point+"/volume"
	must(t, errors.Join(os.Chmod(disk, 0o755), os.Mkdir(volume, 0o755)))
	control, err := harness.BindForPod(t, disk)
	if err != nil {
		t.Skip("the local disk has no ID-mapped mounts: ", err)
	}
	bound, err := harness.BindForPod(t, volume)
	must(t, err)
	want := harness.InPod(t, control, podWorkload+listOwners)
	harness.WantText(t, want, "./shared/d 1000:50 2755", "./open/given 7:8 777", "denied: rm -f sticky/f")
	if got := harness.InPod(t, bound, podWorkload+listOwners); got != want {
		t.Errorf("the pod sees:\n%s\nwant:\n%s", got, want)
	}
	harness.CommitTree(t, volume)
	if got, want := harness.Shell(t, plain.Point+"/volume", listOwners), harness.Shell(t, disk, listOwners); got != want {
		t.Errorf("the cluster has:\n%s\nwant:\n%s", got, want)
	}

	// Without an ID map, the caller is unknown too.
	t.Run("unknown callers are denied", func(t *testing.T) {
		root := posixcheck.Open(t, m.Point, os.O_RDONLY, 0)
		for _, id := range []uint32{0, 65534, 1<<32 - 1} {
			for _, kind := range []cfs.OwnerKind{cfs.OwnerUser, cfs.OwnerGroup} {
				if _, err := mountctl.ReadQuota(root, kind, id); !errors.Is(err, unix.EPERM) {
					t.Errorf("the quota of ID %d: %v, want EPERM", id, err)
				}
			}
		}
		must(t, unix.Setxattr(volume+"/root", "trusted.a", []byte("a"), 0))
		if n, err := unix.Listxattr(volume+"/root", nil); n != 0 || err != nil {
			t.Errorf("listxattr returns %d bytes: %v", n, err)
		}
		// This writer is in the host's group 50, not in the file's.
		got := harness.Shell(t, bound, `cd "`+volume+`"; echo a >sgid; chown 0:50 sgid; chmod 2666 sgid; cd "$0"
setpriv --reuid=101000 --regid=100100 --groups=50 sh -c 'echo b >>sgid'; stat -c %a sgid`)
		if strings.TrimSpace(got) != "666" {
			t.Errorf("the mode after a write is %s, want 666", got)
		}
		harness.Admin(t, c, "snapshot", "create", "/volume", "s")
		must(t, errors.Join(unix.Access(volume+"/.snapshots/s/open/f", 0), unix.Access(plain.Point+"/volume/open/.snapshots/s/f", 0)))
		if err := unix.Access(volume+"/open/.snapshots/s/f", 0); err != unix.EACCES {
			t.Errorf("an ancestor's snapshot: %v, want EACCES", err)
		}
	})

	t.Run("a write through overlayfs clears set-user-ID", func(t *testing.T) {
		merged := harness.TempDir(t)
		t.Cleanup(func() { _ = unix.Unmount(merged, unix.MNT_DETACH) })
		harness.WantText(t, harness.Shell(t, m.Point, `mkdir lower upper work
mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none "`+merged+`"; cd "`+merged+`"
for f in written truncated; do echo a >$f; chmod 4777 $f; done
setpriv --reuid=1000 --regid=100 --clear-groups sh -c 'echo b >>written; truncate -s 1 truncated'
cd "$0/upper"; stat -c '%n %a' written truncated`), "written 777\ntruncated 777\n")
	})

	t.Run("a former owner cannot change the mode", func(t *testing.T) {
		harness.InPod(t, bound, "touch former; chown 1000:100 former")
		cmd := harness.PodCommand("setpriv", "--reuid=1000", "--regid=100", "--clear-groups", "perl", "-e",
			`$| = 1; open F, "<", $ARGV[0] or die; print "o"; <STDIN>; print chmod(0666, \*F) ? "changed" : "denied"`, bound+"/former")
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		must(t, errors.Join(inErr, outErr, cmd.Start()))
		_, err := out.Read(make([]byte, 1))
		must(t, errors.Join(err, os.Chown(plain.Point+"/volume/former", 1001, 101), in.Close()))
		if got, err := io.ReadAll(out); errors.Join(err, cmd.Wait()) != nil || string(got) != "denied" {
			t.Errorf("fchmod: %s (%v)", got, err)
		}
		if got := harness.InPod(t, bound, "as 1001 101 101 chmod 600 former"); got != "" {
			t.Errorf("the new owner: %s", got)
		}
	})
}

func TestIDMappedMountOutlivesItsDaemon(t *testing.T) {
	testkit.Slow(t)
	if harness.InIdleChild(t) {
		return
	}
	harness.NeedIDMappedFUSE(t)
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	m := newRecoverable(t, c, "-o", "idmap,read_ahead=64KiB")
	must(t, os.Chmod(m.point, 0o777))
	bound, err := harness.BindForPod(t, m.point)
	must(t, err)
	check := func(name string) {
		t.Helper()
		harness.WantText(t, harness.InPod(t, bound, "as 1000 100 100 mkdir "+name+"; sync "+name+"; stat -c %u:%g "+name), "1000:100\n")
		harness.WantText(t, harness.Shell(t, m.point, "stat -c %u:%g "+name), "1000:100\n")
		harness.WantText(t, harness.Shell(t, m.point, "cat /sys/class/bdi/$(mountpoint -d .)/read_ahead_kb"), "64\n")
	}
	check("first")
	for options, want := range map[string]string{"rw": "option idmap", "idmap,read_ahead=32KiB": "--read-ahead"} {
		_, stderr, _ := harness.RunCFS(t, "mount", "--takeover", m.point, "--foreground", "-o", options)
		harness.WantText(t, stderr, want+" cannot change")
	}
	m.prepare("--takeover")()
	check("taken-over")
	restart := m.prepare()
	_ = m.signal(unix.SIGKILL)
	restart()
	check("recovered")
}
