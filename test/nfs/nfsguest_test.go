package nfs

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/posixtest"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/fsx"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// nfsFsxOps is the default length of each fsx run under emulation.
const nfsFsxOps = 300

// nfsPosixTests is a sample of posixtest. It omits the cases about unlinked open files, which an
// NFS client renames instead.
var nfsPosixTests = []string{
	"AppendWrite", "FileBasic", "Link", "LinkUnlinkRename", "MkdirRmdir", "OpenAt", "ParallelFileOpen",
	"RenameOverwriteDestExist", "RenameOverwriteDestNoExist", "SymlinkReadlink", "TruncateFile", "TruncateNoFile",
}

// nfsMount is a kernel mount of the export.
type nfsMount struct{ name, point, options string }

func runNFSGuest(t *testing.T) {
	*harness.FSXOps = cmp.Or(*harness.FSXOps, nfsFsxOps)
	host, err := rpc.Dial("tcp", harness.HostControlAddr)
	must(t, err)
	defer host.Close()
	g := harness.Guest{Host: host}
	v3 := nfsMount{"v3", "/mnt/cfs-nfs", "vers=3,proto=tcp"}
	v41 := nfsMount{"v4.1", "/mnt/v4.1", "vers=4.1,port=" + nfsPlainPort}
	pnfs := nfsMount{"pnfs", "/mnt/pnfs", "vers=4.1"}
	var mounts []nfsMount
	for _, m := range []nfsMount{v3, v41, pnfs} {
		t.Run(m.name, func(t *testing.T) {
			must(t, os.MkdirAll(m.point, 0o755))
			harness.Output(t, "mount", "-t", "nfs", "-o", m.options, nfsHostName+":/data", m.point)
			mounts = append(mounts, m)
			if *nfsCthon != "" {
				runConnectathon(t, m)
				return
			}
			checkMount(t, g, m)
			if m == pnfs {
				t.Run("data servers", func(t *testing.T) { checkDataServers(t, g, m) })
			}
			// This comes last, because a pNFS client avoids a data server that has returned EDQUOT.
			t.Run("volume", func(t *testing.T) { checkVolume(t, g, m) })
		})
	}
	if *nfsCthon == "" && !t.Failed() {
		t.Run("v4.2", checkDefaultNFSMount)
		checkTogether(t, g, mounts)
		t.Run("reload", func(t *testing.T) { checkReload(t, g) })
	}
	for _, m := range mounts {
		harness.Output(t, "umount", m.point)
	}
	if t.Failed() {
		t.Logf("kernel log:\n%s", harness.Output(t, "sh", "-c", "dmesg | tail -n 20"))
	}
}

func checkMount(t *testing.T, g harness.Guest, m nfsMount) {
	inDir := func(name string, check func(t *testing.T, dir string)) {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(m.point, m.name+"-"+name)
			must(t, errors.Join(os.Mkdir(dir, 0o777), os.Chmod(dir, 0o777)))
			check(t, dir)
		})
	}
	inDir("fsx", func(t *testing.T, dir string) { harness.RunFSX(t, fsx.Basic, dir) })
	for _, name := range nfsPosixTests {
		inDir(name, posixtest.All[name])
	}
	for _, name := range []string{"mmap", "O_DIRECT", "special files", "permission"} {
		inDir(name, func(t *testing.T, dir string) { posixcheck.Semantics[name](t, dir, dir) })
	}
	inDir("user", checkCopyAsUser)
	if m.name == "v3" { // git is slow under emulation, and only NFSv3 checks the mode on every write.
		inDir("git", checkCloneAsUser)
		inDir("acl", checkACLs)
	}
	t.Run("locks", func(t *testing.T) { checkLocks(t, g, m) })
}

// checkACLs runs setfacl, getfacl and programs that copy ACLs, as a user.
func checkACLs(t *testing.T, dir string) {
	const script = `
		show() { echo "$1: $(getfacl -cnE "$1" | xargs)"; }
		umask 022 && mkdir team && cd team && setfacl -m g:2000:rwx,d:g:2000:rwx,d:o::- . && show .
		echo a > new && if chmod u+x new 2>/dev/null; then echo "not refused"; fi && show new
		setfacl -n -m u::rwx new && show new
		mkdir sub && show sub
		echo a > taken && setfacl -x g:2000 taken && sed -i s/a/b/ taken && show taken
		echo a > one && setfacl --set u::rw,u:1002:rw,g::-,o::- one && sed -i s/a/b/ one && cp -p one ../copy && show ../copy
		chmod 600 one && show one
		setfacl -k . && setfacl -b . && show .`
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1001, Gid: 1001}}
	const defaults = "default:user::rwx default:group::r-x default:group:2000:rwx default:mask::rwx default:other::---"
	const want = ".: user::rwx group::r-x group:2000:rwx mask::rwx other::r-x " + defaults + `
new: user::rw- group::r-x group:2000:rwx mask::rw- other::---
new: user::rwx group::r-x group:2000:rwx mask::rw- other::---
sub: user::rwx group::r-x group:2000:rwx mask::rwx other::--- ` + defaults + `
taken: user::rw- group::r-x other::---
../copy: user::rw- user:1002:rw- group::--- mask::rw- other::---
one: user::rw- user:1002:rw- group::--- mask::--- other::---
.: user::rwx group::r-x other::r-x
`
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != want {
		t.Errorf("%v, with the output:\n%swant:\n%s", err, out, want)
	}
}

// checkVolume checks a snapshot and a quota.
func checkVolume(t *testing.T, g harness.Guest, m nfsMount) {
	name, old := "/"+m.name+"-volume", posixcheck.Content(5, 100_000)
	dir, saved := m.point+name, m.point+name+"/.snapshots/s/f"
	must(t, errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(dir+"/f", old, 0o644)))
	g.Call(t, "Admin", "volume create /data"+name+" --quota-bytes 1MiB", nil)
	g.Call(t, "Admin", "snapshot create /data"+name+" s", nil)
	must(t, os.WriteFile(dir+"/f", []byte("new"), 0o644))
	posixcheck.SameBytes(t, "the snapshot", saved, old)
	posixcheck.WantErrno(t, "a change in the snapshot", unix.Chmod(saved, 0), unix.EROFS)
	posixcheck.WantErrno(t, "a write beyond the quota", posixcheck.WriteFile(dir+"/large", posixcheck.Content(6, 2<<20)), unix.EDQUOT)
	var st unix.Statfs_t
	if must(t, unix.Statfs(dir, &st)); st.Blocks*uint64(st.Bsize) != 1<<20 {
		t.Errorf("statfs = %+v", st)
	}
}

// checkDefaultNFSMount checks the version that Linux chooses, and what that adds to NFSv4.1.
func checkDefaultNFSMount(t *testing.T) {
	const point, path = "/mnt/default", "/mnt/default/v4.2"
	must(t, os.MkdirAll(point, 0o755))
	harness.Output(t, "mount", "-t", "nfs", nfsHostName+":/data", point)
	harness.Output(t, "grep", point+" .*vers=4.2", "/proc/mounts")
	want := posixcheck.Content(3, 100_000)
	must(t, os.WriteFile(path, want, 0o644))
	must(t, syscall.Setxattr(path, "user.key", []byte("value"), 0))
	harness.Output(t, "umount", point) // This drops the client's caches.

	harness.Output(t, "mount", "-t", "nfs", nfsHostName+":/data", point)
	defer harness.Output(t, "umount", point)
	posixcheck.SameBytes(t, "the file", path, want)
	buf := make([]byte, 64)
	if n, err := syscall.Listxattr(path, buf); err != nil || string(buf[:n]) != "user.key\x00" {
		t.Errorf("listxattr = %q, %v", buf, err)
	}
	if n, err := syscall.Getxattr(path, "user.key", buf); err != nil || string(buf[:n]) != "value" {
		t.Errorf("getxattr = %q, %v", buf, err)
	}
	must(t, syscall.Removexattr(path, "user.key"))
}

// checkReload adds the export of a directory that has a default ACL, and removes it while files in
// it are locked.
func checkReload(t *testing.T, g harness.Guest) {
	reload := func(exports string) {
		g.Call(t, "Reload", exports, nil)
		testkit.Eventually(t, "the exports have changed", func() bool {
			return strings.Contains(harness.Output(t, "showmount", "-e", nfsHostName), "/team") == (exports != nfsExport)
		})
	}
	reload(nfsExport + " /team " + harness.GuestIP + "(no_root_squash)")
	defer unix.Umask(unix.Umask(0o027))
	locked := map[string]*os.File{}
	for version, want := range map[string]uint32{"3": 0o664, "4.1": 0o640, "4.2": 0o664} {
		point := "/mnt/team" + version
		must(t, os.MkdirAll(point, 0o755))
		harness.Output(t, "mount", "-t", "nfs", "-o", "proto=tcp,vers="+version, nfsHostName+":/team", point)
		t.Cleanup(func() { must(t, unix.Unmount(point, 0)) })
		path := filepath.Join(point, version)
		f := posixcheck.Open(t, path, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL, 0o666)
		must(t, errors.Join(os.WriteFile(path+"-file", nil, 0o666), os.Mkdir(path+"-dir", 0o666)))
		for _, path := range []string{path, path + "-file", path + "-dir"} {
			if mode := posixcheck.Stat(t, path).Mode & 0o777; mode != want {
				t.Errorf("%s: mode = %o, want %o", path, mode, want)
			}
		}
		must(t, harness.SetLock(f, unix.F_SETLK, unix.F_WRLCK))
		locked["../team/"+version] = f
	}
	reload(nfsExport)
	for name, f := range locked {
		if g.FUSECanLock(t, name) {
			t.Errorf("%s: the reload released the lock", name)
		}
		must(t, f.Close())
		testkit.Eventually(t, name+" is unlocked", func() bool { return g.FUSECanLock(t, name) })
	}
}

// checkCopyAsUser copies a read-only file with its attributes, as a user that neither side knows.
func checkCopyAsUser(t *testing.T, dir string) {
	const uid, gid = 1234, 5678
	want := posixcheck.Content(7, 100_000)
	must(t, os.WriteFile(dir+"/from", want, 0o444))
	cp := exec.Command("cp", "-p", dir+"/from", dir+"/caf\xe9")
	cp.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: gid}}
	if out, err := cp.CombinedOutput(); err != nil {
		t.Fatalf("cp -p: %v: %s", err, out)
	}
	posixcheck.SameBytes(t, "the copy", dir+"/caf\xe9", want)
	from, to := posixcheck.Stat(t, dir+"/from"), posixcheck.Stat(t, dir+"/caf\xe9")
	if to.Uid != uid || to.Gid != gid || to.Mode != from.Mode || to.Mtim != from.Mtim {
		t.Errorf("the copy has %+v, want %d:%d and the mode and mtime of %+v", to, uid, gid, from)
	}
}

// checkCloneAsUser runs git, which writes to files that it has created exclusively and read-only.
func checkCloneAsUser(t *testing.T, dir string) {
	const script = `git init -q --template= a && echo text >a/f && git -C a add f &&
		git -C a -c user.name=u -c user.email=u@localhost -c maintenance.auto=0 commit -qm f &&
		git clone -q --template= --no-local a b`
	git := exec.Command("sh", "-c", script)
	git.Dir, git.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}
	git.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1234, Gid: 5678}}
	if out, err := git.CombinedOutput(); err != nil {
		t.Fatalf("git: %v: %s", err, out)
	}
	posixcheck.SameBytes(t, "the clone", dir+"/b/f", []byte("text\n"))
}

func checkLocks(t *testing.T, g harness.Guest, m nfsMount) {
	name := m.name + "-locked"
	f := posixcheck.Open(t, filepath.Join(m.point, name), unix.O_RDWR|unix.O_CREAT, 0o644)
	must(t, harness.SetLock(f, unix.F_SETLK, unix.F_WRLCK))
	if g.FUSECanLock(t, name) {
		t.Fatal("FUSE got a lock that NFS holds")
	}
	must(t, harness.SetLock(f, unix.F_SETLK, unix.F_UNLCK))
	if !g.FUSECanLock(t, name) {
		t.Fatal("FUSE did not get a lock that NFS has released")
	}
	posixcheck.WantErrno(t, "a lock that FUSE holds", harness.SetLock(f, unix.F_SETLK, unix.F_RDLCK), unix.EAGAIN)
	granted := make(chan error, 1)
	go func() { granted <- harness.SetLock(f, unix.F_SETLKW, unix.F_WRLCK) }()
	select {
	case err := <-granted:
		t.Fatalf("a blocking lock did not wait for FUSE: %v", err)
	case <-time.After(300 * time.Millisecond):
	}
	g.Call(t, "Unlock", name, nil)
	must(t, <-granted)
	if g.FUSECanLock(t, name) {
		t.Error("FUSE got a lock that was granted to NFS")
	}
}

// checkDataServers checks that the I/O of a pNFS mount goes to the data servers: writes to one of
// them, and reads to several.
func checkDataServers(t *testing.T, g harness.Guest, m nfsMount) {
	// during returns how many gateways moved data in each role while f ran.
	during := func(direction string, f func()) (ds, mds int) {
		read := func(protocol string) (bytes []float64) {
			g.Call(t, "Counter", []string{"claudefs_nfs_bytes_total", `"` + protocol + `"`, direction}, &bytes)
			return bytes
		}
		dsBefore, mdsBefore := read("pnfs"), read("nfs4")
		f()
		dsAfter, mdsAfter := read("pnfs"), read("nfs4")
		for i := range dsAfter {
			viaDS, viaMDS := int(dsAfter[i]-dsBefore[i]), int(mdsAfter[i]-mdsBefore[i])
			t.Logf("gateway %d: %d bytes %s as data server, %d as metadata server", i, viaDS, direction, viaMDS)
			ds, mds = ds+min(viaDS, 1), mds+min(viaMDS, 1)
		}
		return ds, mds
	}
	const name, pieceBytes, pieces, strideBytes = "spread", 1 << 20, 4, 8 << 20
	path, piece := filepath.Join(m.point, name), posixcheck.Content(9, pieceBytes)
	ds, mds := during("written", func() {
		f := posixcheck.Open(t, path, unix.O_WRONLY|unix.O_CREAT, 0o644)
		for i := range int64(pieces) {
			_, err := f.WriteAt(piece, i*strideBytes)
			must(t, err)
		}
		must(t, f.Close())
	})
	if ds != 1 || mds != 0 {
		t.Errorf("%d data servers and %d metadata servers got writes, want 1 and 0", ds, mds)
	}
	ds, mds = during("read", func() {
		f, got := posixcheck.Open(t, path, unix.O_RDONLY|unix.O_DIRECT, 0), make([]byte, pieceBytes)
		for i := range int64(pieces) {
			if _, err := f.ReadAt(got, i*strideBytes); err != nil || !slices.Equal(got, piece) {
				t.Errorf("piece %d differs at %d: %v", i, posixcheck.FirstDifference(got, piece), err)
			}
		}
	})
	if ds < 2 || mds != 0 {
		t.Errorf("%d data servers and %d metadata servers got reads, want at least 2 and 0", ds, mds)
	}
}

// checkTogether runs the checks that involve all mounts.
func checkTogether(t *testing.T, g harness.Guest, mounts []nfsMount) {
	t.Run("showmount", func(t *testing.T) {
		if out := harness.Output(t, "showmount", "-e", nfsHostName); !strings.Contains(out, "/data "+harness.GuestIP) {
			t.Errorf("showmount -e does not list the export:\n%s", out)
		}
	})
	if len(mounts) == 0 {
		return // -test.run has excluded them.
	}
	t.Run("close-to-open", func(t *testing.T) {
		var points []string
		for _, m := range mounts {
			points = append(points, m.point)
		}
		harness.RunFSX(t, fsx.Basic, points...)
	})
	t.Run("restart", func(t *testing.T) { checkRestart(t, g, mounts) })
}

// checkRestart kills the server's gateway while each mount has a locked file with dirty data.
func checkRestart(t *testing.T, g harness.Guest, mounts []nfsMount) {
	want := posixcheck.Content(11, 3<<20)
	var files []*os.File
	for _, m := range mounts {
		f := posixcheck.Open(t, filepath.Join(m.point, m.name+"-restart"), unix.O_RDWR|unix.O_CREAT, 0o644)
		must(t, harness.SetLock(f, unix.F_SETLK, unix.F_WRLCK))
		_, err := f.Write(want[:2<<20])
		must(t, err)
		// This sends UNSTABLE writes, and no COMMIT.
		must(t, unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER))
		files = append(files, f)
	}
	g.Call(t, "Crash", time.Duration(0), nil)
	for _, f := range files {
		_, err := f.Write(want[2<<20:])
		must(t, errors.Join(err, f.Sync()))
	}
	// Until then, the old session holds the locks whether or not they have been reclaimed.
	testkit.Eventually(t, "the killed gateway's session has ended", func() bool {
		var sessions int
		g.Call(t, "Sessions", "nfs@:2049", &sessions)
		return sessions == 1
	})
	for _, f := range files {
		name := filepath.Base(f.Name())
		if g.FUSECanLock(t, name) {
			t.Errorf("%s: the lock was not reclaimed", name)
		}
		var got [sha256.Size]byte
		if g.Call(t, "Sum", name, &got); got != sha256.Sum256(want) {
			t.Errorf("%s: FUSE reads other data than NFS has written", name)
		}
	}
}

func runConnectathon(t *testing.T, m nfsMount) {
	for _, suite := range []string{"basic", "general", "special", "lock"} {
		t.Run(suite, func(t *testing.T) {
			t.Chdir(*nfsCthon)
			harness.Output(t, "sh", "runtests", "-"+suite[:1], "-f", filepath.Join(m.point, "cthon-"+m.name))
		})
	}
}
