package smb

import (
	"cmp"
	"crypto/sha256"
	bytesof "encoding/binary"
	"errors"
	"flag"
	"net/rpc"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/fsx"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var smbKernel = flag.String("smb.kernel", "", "kernel series, such as 6.1, whose CIFS client TestSMBLinuxClient boots")

const (
	// smbPasswordEnv passes the share's password to the guest.
	smbPasswordEnv = "CLAUDEFS_TEST_SMB_PASSWORD"
	smbHostAddr    = harness.HostIP + ":445"
	// cifsModules includes the ciphers, because the guest's kernel cannot load modules on demand.
	cifsModules = "cifs,nls_utf8,cmac,ccm,gcm,ctr,ecb,ghash-generic,sha512_generic"
	// smbFsxOps is the default length of the fsx run under emulation.
	smbFsxOps = 500
)

// smbFsxMoves lack the modes of fallocate that the client refuses without an oplock or for a sparse
// file.
var smbFsxMoves = slices.Concat(fsx.Basic, []fsx.Op{fsx.Punch, fsx.CopyRange})

// TestSMBLinuxClient runs in three processes and on a private network, like TestNFSLinuxClient.
func TestSMBLinuxClient(t *testing.T) {
	if *smbKernel == "" {
		t.Skip(`needs a virtual machine: run "make smb-client"`)
	}
	if os.Getenv(harness.StageEnv) == "guest" {
		runSMBGuest(t)
	} else if !harness.InNamespaces(t) {
		serveSMBGuest(t)
	}
}

// serveSMBGuest runs the cluster and smbd, and boots the guest.
func serveSMBGuest(t *testing.T) {
	harness.AddGuestTap(t)
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	shared, err := c.Mount(t.Context(), "shared")
	must(t, err)
	other, err := c.Mount(t.Context(), "other", "--sync-names")
	must(t, err)
	host := smbHost{&harness.Host{T: t, Cluster: c, Dir: filepath.Join(other.Point, "data"), Files: map[string]*os.File{}}}
	defer host.CloseFiles()
	must(t, os.Mkdir(host.Dir, 0o755))
	s := startSMB(t, c, "vm", cluster.SMBSpec{Addr: smbHostAddr, Shares: []cluster.SMBShare{{Name: "data", Path: filepath.Join(shared.Point, "data")}}})
	harness.ServeGuestCalls(t, host)

	vm := harness.StageCommand(t, "guest", "../../hack/vm.sh", "--kernel", *smbKernel, "--nvme", "0", "--tap", "tap0", "--memory", "1024",
		"--timeout", "600", "--modules", cifsModules, "--")
	vm.Env = append(vm.Env, smbPasswordEnv+"="+s.Password)
	vm.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	must(t, vm.Run())
}

// smbHost gives the guest access to a second FUSE mount of the share's directory.
type smbHost struct{ *harness.Host }

// Overwrite writes the second argument over the start of the file that the first one names.
func (h smbHost) Overwrite(args [2]string, _ *bool) error {
	f, err := os.OpenFile(filepath.Join(h.Dir, args[0]), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(args[1])
	return errors.Join(err, f.Sync(), f.Close())
}

// Stat returns the attributes of a file.
func (h smbHost) Stat(name string, st *unix.Stat_t) error {
	return unix.Stat(filepath.Join(h.Dir, name), st)
}

// Backdate sets the times of a file to 2001, and returns its inode number and birth time.
func (h smbHost) Backdate(name string, inodeAndBirthNS *[2]uint64) error {
	path, old := filepath.Join(h.Dir, name), time.Unix(1e9, 0)
	var st unix.Stat_t
	var birth [8]byte
	_, err := unix.Getxattr(path, "system.claudefs.btime", birth[:])
	err = errors.Join(err, os.Chtimes(path, old, old), unix.Stat(path, &st))
	*inodeAndBirthNS = [2]uint64{st.Ino, bytesof.NativeEndian.Uint64(birth[:])}
	return err
}

// smbGuest is the process in the virtual machine.
type smbGuest struct {
	harness.Guest
	point string
}

func runSMBGuest(t *testing.T) {
	*harness.FSXOps = cmp.Or(*harness.FSXOps, smbFsxOps)
	harness.Output(t, "ip", "addr", "add", harness.GuestIP+"/24", "dev", "eth0")
	harness.Output(t, "ip", "link", "set", "eth0", "up")
	host, err := rpc.Dial("tcp", harness.HostControlAddr)
	must(t, err)
	defer host.Close()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("kernel log:\n%s", harness.Output(t, "sh", "-c", "dmesg | tail -n 20"))
		}
	})
	g := smbGuest{harness.Guest{Host: host}, mountCIFS(t, 0)}
	t.Run("fsx", func(t *testing.T) { harness.RunFSX(t, smbFsxMoves, g.point) })
	t.Run("reflink", g.checkReflink)
	t.Run("locks", g.checkLocks)
	t.Run("open file", g.checkOpenFile)
	t.Run("attributes", g.checkAttributes)
	t.Run("identity", g.checkIdentity)
	t.Run("snapshot", g.checkSnapshot)
	t.Run("quota", g.checkQuota)
}

// mountCIFS mounts the share with SMB 3.1.1 until the test ends, and returns the mount point.
func mountCIFS(t *testing.T, flags uintptr, options ...string) string {
	t.Helper()
	point := t.TempDir()

	options = append(options, "vers=3.1.1", "ip="+harness.HostIP, "iocharset=utf8", "username="+cluster.SMBUser, "password="+os.Getenv(smbPasswordEnv))
	must(t, unix.Mount("//"+harness.HostIP+"/data", point, "cifs", flags, strings.Join(options, ",")))
	t.Cleanup(func() { must(t, unix.Unmount(point, 0)) })
	return point
}

// wantOnFUSE checks the content of a file on the host's mount.
func (g smbGuest) wantOnFUSE(t *testing.T, name string, want []byte) {
	t.Helper()
	var got [sha256.Size]byte
	if g.Call(t, "Sum", name, &got); got != sha256.Sum256(want) {
		t.Errorf("%s has other content on the FUSE mount", name)
	}
}

func (g smbGuest) checkReflink(t *testing.T) {
	want := posixcheck.Content(1, 3<<20+123)
	must(t, os.WriteFile(g.point+"/original", want, 0o644))
	harness.Output(t, "cp", "--reflink=always", g.point+"/original", g.point+"/clone")
	g.Call(t, "Overwrite", [2]string{"original", "changed"}, nil)
	posixcheck.SameBytes(t, "the clone", g.point+"/clone", want)
	g.wantOnFUSE(t, "clone", want)
}

func (g smbGuest) checkLocks(t *testing.T) {
	const name = "locked"
	g.Call(t, "Overwrite", [2]string{name, "text"}, nil)
	f := posixcheck.Open(t, filepath.Join(g.point, name), unix.O_RDWR, 0)
	must(t, harness.SetLock(f, unix.F_SETLK, unix.F_WRLCK))
	if g.FUSECanLock(t, name) {
		t.Fatal("FUSE got a lock that SMB holds")
	}
	must(t, harness.SetLock(f, unix.F_SETLK, unix.F_UNLCK))
	if !g.FUSECanLock(t, name) {
		t.Fatal("FUSE did not get a lock that SMB has released")
	}
	posixcheck.WantErrno(t, "a lock that FUSE holds", harness.SetLock(f, unix.F_SETLK, unix.F_RDLCK), unix.EACCES)
	g.Call(t, "Unlock", name, nil)
	must(t, errors.Join(harness.SetLock(f, unix.F_SETLK, unix.F_WRLCK), f.Close()))
	if !g.FUSECanLock(t, name) {
		t.Error("closing the file did not release its lock")
	}
}

// checkOpenFile checks that the client caches no data of an open file, as it would with a lease.
func (g smbGuest) checkOpenFile(t *testing.T) {
	const name = "held"
	g.Call(t, "Overwrite", [2]string{name, "0000"}, nil)
	f := posixcheck.Open(t, filepath.Join(g.point, name), unix.O_RDWR, 0)
	for _, want := range []string{"1111", "2222"} {
		g.Call(t, "Overwrite", [2]string{name, want}, nil)
		got := make([]byte, len(want))
		if _, err := f.ReadAt(got, 0); err != nil || string(got) != want {
			t.Errorf("read %q, %v; FUSE has written %q", got, err, want)
		}
	}
	_, err := f.WriteAt([]byte("3333"), 0)
	must(t, err)
	g.wantOnFUSE(t, name, []byte("3333"))
}

// checkAttributes sets a file's name, size and times, which smbtorture's setinfo test cannot check.
func (g smbGuest) checkAttributes(t *testing.T) {
	const name, sizeBytes = "renamed", 5 << 30
	path, accessed, modified := filepath.Join(g.point, name), time.Unix(1e9, 100), time.Unix(2e9, 200)
	must(t, os.WriteFile(path+".tmp", []byte("text"), 0o644))
	must(t, errors.Join(os.Rename(path+".tmp", path), os.Truncate(path, sizeBytes), os.Chtimes(path, accessed, modified)))
	var st unix.Stat_t
	g.Call(t, "Stat", name, &st)
	if st.Size != sizeBytes || st.Atim.Nano() != accessed.UnixNano() || st.Mtim.Nano() != modified.UnixNano() {
		t.Errorf("FUSE sees %+v", st)
	}
	must(t, os.Remove(path))
}

// checkIdentity checks the inode number and the birth time. Without the module, Samba would report
// the earliest of the file's other times.
func (g smbGuest) checkIdentity(t *testing.T) {
	const name = "backdated"
	var want [2]uint64
	g.Call(t, "Overwrite", [2]string{name, "text"}, nil)
	g.Call(t, "Backdate", name, &want)
	var st unix.Statx_t
	must(t, unix.Statx(unix.AT_FDCWD, filepath.Join(g.point, name), 0, unix.STATX_INO|unix.STATX_BTIME, &st))
	birthNS := uint64(st.Btime.Sec)*1e9 + uint64(st.Btime.Nsec)
	if st.Ino != want[0] || birthNS/100 != want[1]/100 { // SMB's unit is 100 ns.
		t.Errorf("inode %d, born at %d ns; want %d", st.Ino, birthNS, want)
	}
}

func (g smbGuest) checkSnapshot(t *testing.T) {
	old := posixcheck.Content(2, 100_000)
	must(t, errors.Join(posixcheck.WriteFile(g.point+"/changed", old), posixcheck.WriteFile(g.point+"/removed", old)))
	g.Call(t, "Admin", "snapshot create /data s", nil)
	must(t, errors.Join(posixcheck.WriteFile(g.point+"/changed", []byte("new")), os.Remove(g.point+"/removed"), posixcheck.WriteFile(g.point+"/added", nil)))

	const secondsFrom1601 = 11644473600
	ticks := (snapshotTime(t, "changed").Unix() + secondsFrom1601) * 1e7
	past := mountCIFS(t, unix.MS_RDONLY, "snapshot="+strconv.FormatInt(ticks, 10))
	posixcheck.SameBytes(t, "a changed file", past+"/changed", old)
	posixcheck.SameBytes(t, "a removed file", past+"/removed", old)
	if list := harness.Output(t, "ls", past); !strings.Contains(list, "removed") || strings.Contains(list, "added") {
		t.Errorf("the snapshot lists:\n%s", list)
	}
}

// snapshotTime returns the time of a file's first previous version, as the server lists it.
func snapshotTime(t *testing.T, name string) time.Time {
	c, err := smb2client.Dial(t.Context(), smbHostAddr, "data", cluster.SMBUser, os.Getenv(smbPasswordEnv))
	must(t, err)
	defer c.Close()
	f, err := c.Open(t.Context(), name, smb2client.Existing)
	must(t, err)
	list, err := f.Control(t.Context(), fsctlEnumerateSnapshots, nil)
	must(t, err)
	token := regexp.MustCompile(`@GMT-[-.\d]+`).FindString(strings.ReplaceAll(string(list), "\x00", ""))
	when, err := time.Parse("@GMT-2006.01.02-15.04.05", token)
	must(t, err)
	return when
}

func (g smbGuest) checkQuota(t *testing.T) {
	const quotaBytes = 64 << 20
	g.Call(t, "Admin", "volume create /data --quota-bytes "+strconv.Itoa(quotaBytes), nil)
	var st unix.Statfs_t
	if must(t, unix.Statfs(g.point, &st)); st.Blocks*uint64(st.Bsize) != quotaBytes {
		t.Errorf("statfs = %+v, want a size of %d bytes", st, quotaBytes)
	}
}
