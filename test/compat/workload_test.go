package compat

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

// recordedConsumer is the journal consumer that a recorded cluster keeps.
const recordedConsumer = "backup"

// pattern returns n bytes that compress well but differ in every 4 KiB block.
func pattern(seed, n int) []byte {
	var data []byte
	for len(data) < n {
		sum := sha256.Sum256(fmt.Append(nil, seed, len(data)))
		data = append(data, bytes.Repeat(sum[:31], 133)[:4096]...)
	}
	return data[:n]
}

// writeAt writes data at an offset of a file, which it creates if necessary, and syncs it.
func writeAt(t *testing.T, path string, off int64, data []byte) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
	must(t, err)
	_, err = f.WriteAt(data, off)
	must(t, err)
	must(t, f.Sync())
	must(t, f.Close())
}

// acl returns a POSIX ACL with an entry for user 1234, in the format of its extended attribute.
func acl() []byte {
	const version, noID = 2, math.MaxUint32
	b := binary.LittleEndian.AppendUint32(nil, version)
	// Tag, permissions and ID of the owner, the named user, the group, the mask and others.
	for _, e := range [][3]uint32{{1, 7, noID}, {2, 6, 1234}, {4, 5, noID}, {16, 7, noID}, {32, 0, noID}} {
		b = binary.LittleEndian.AppendUint32(b, e[0]|e[1]<<16)
		b = binary.LittleEndian.AppendUint32(b, e[2])
	}
	return b
}

// writeTree creates a directory with one of everything that a file system stores.
func writeTree(t *testing.T, dir string, seed int) {
	in := func(name string) string { return filepath.Join(dir, name) }
	write := func(name string, off int64, n int) {
		seed++
		writeAt(t, in(name), off, pattern(seed, n))
	}
	must(t, os.MkdirAll(in("a/b/empty"), 0o755))
	write("empty", 0, 0)
	write("inline", 0, 100)
	write("inline-max", 0, cfs.MaxInline)
	write("medium", 0, 100_001)
	write("striped", 0, 5<<20+123)
	write("overwritten", 0, 600_000)
	write("overwritten", 4000, 50)
	write("overwritten", 200_001, 150_000)
	write("sparse", 1<<20, 70_000)
	write("sparse", 3<<20, 10)
	must(t, os.Truncate(in("sparse"), 4<<20))
	write("truncated", 0, 300_000)
	must(t, os.Truncate(in("truncated"), 123_456))
	write("punched", 0, 400_000)
	f, err := os.OpenFile(in("punched"), os.O_WRONLY, 0)
	must(t, err)
	const punch = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
	must(t, unix.Fallocate(int(f.Fd()), punch, 100_000, 150_000))
	must(t, unix.Fallocate(int(f.Fd()), 0, 400_000, 100_000))
	must(t, f.Close())
	for _, name := range []string{"a b", "line\nbreak", "\xff\xfe", "größe", strings.Repeat("n", 255)} {
		write("a/"+name, 0, 10)
	}

	must(t, os.Link(in("medium"), in("a/b/hardlink")))
	must(t, os.Link(in("inline"), in("a/hardlink")))
	must(t, os.Symlink("../inline", in("a/symlink")))
	must(t, os.Symlink(strings.Repeat("dangling/", 50), in("dangling")))
	must(t, unix.Mknod(in("fifo"), unix.S_IFIFO|0o600, 0))
	must(t, unix.Mknod(in("char"), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))))
	write("unnamed", 0, 20)
	must(t, os.Rename(in("unnamed"), in("a/b/renamed")))

	must(t, unix.Setxattr(in("inline"), "user.text", []byte("value"), 0))
	must(t, unix.Setxattr(in("inline"), "user.empty", nil, 0))
	must(t, unix.Setxattr(in("inline"), "user.removed", []byte("x"), 0))
	must(t, unix.Removexattr(in("inline"), "user.removed"))
	must(t, unix.Setxattr(in("a"), "trusted.binary", pattern(seed, 300), 0))
	must(t, unix.Setxattr(in("medium"), cfs.XattrACLAccess, acl(), 0))
	must(t, unix.Setxattr(in("a/b"), cfs.XattrACLDefault, acl(), 0))
	write("a/b/inherits-acl", 0, 30)

	must(t, os.Chown(in("truncated"), 1000, 4_000_000_000))
	must(t, os.Lchown(in("a/symlink"), 7, 8))
	must(t, unix.Chmod(in("truncated"), 0o6751))
	must(t, unix.Chmod(in("a"), 0o1777))
	must(t, os.Chtimes(in("sparse"), time.Unix(-1e8, 1), time.Unix(5e9, 999_999_999)))
}

// exerciseFiles causes the file operations that leave nothing behind in a tree.
func exerciseFiles(t *testing.T, c *cluster.Cluster, m *cluster.Mount) {
	dir := filepath.Join(m.Point, "scratch")
	path := filepath.Join(dir, "file")
	must(t, os.Mkdir(dir, 0o755))
	// The restriper merges so many extents, and so many xattrs are deleted in the background.
	for i := range 100 {
		writeAt(t, path, int64(i)*20_000, pattern(i, 20_000))
		must(t, unix.Setxattr(path, "user."+strconv.Itoa(i), nil, 0))
	}
	for restriped := 0.0; restriped == 0; time.Sleep(100 * time.Millisecond) {
		for n := range c.Nodes() {
			counters, err := c.NodeMetrics(t.Context(), n+1)
			must(t, err)
			restriped += counters["claudefs_node_restriped_windows_total"]
		}
	}
	// A new session holds no exclusive leases, so it must send these operations to the leader.
	must(t, m.Remount(t.Context()))
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
	must(t, unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: 5, Len: 9}))
	must(t, os.Remove(path))
	must(t, f.Close())
	for i := range 40 {
		must(t, os.Mkdir(filepath.Join(dir, strconv.Itoa(i)), 0o755))
	}
	must(t, m.Remount(t.Context()))
	must(t, os.RemoveAll(dir))
}

// exerciseMembership adds a fourth server, makes it a voter and removes it again.
func exerciseMembership(t *testing.T, c *cluster.Cluster, a *admin, m *cluster.Mount) {
	dir := c.Dir() + "-joined"
	device := dir + "-device"
	must(t, os.WriteFile(device, nil, 0o600))
	must(t, os.Truncate(device, deviceBytes))
	token, err := c.Token(t.Context(), cfs.RoleStorage, time.Hour)
	must(t, err)
	server := exec.CommandContext(t.Context(), "cfs", "server", "join", "--seed", a.server,
		"--token", token, "--node-id", "4", "--listen", "127.0.0.1:9404", "--data-dir", dir,
		"--device", device)
	must(t, server.Start())
	for len(a.run("devices")["devices"].([]any)) < 7 {
		time.Sleep(100 * time.Millisecond)
	}
	a.run("voter add", "4", "--wait")
	a.run("voter remove", "4", "--wait")
	// The drain must have shards to move.
	for i := range 16 {
		writeAt(t, filepath.Join(m.Point, "moved-"+strconv.Itoa(i)), 0, pattern(i, 50_000))
	}
	a.run("node drain", "4", "--wait")
	must(t, server.Process.Signal(syscall.SIGTERM))
	must(t, server.Wait())
	time.Sleep(3 * time.Second) // until the leader marks it as down
	a.run("node remove", "4")
}
