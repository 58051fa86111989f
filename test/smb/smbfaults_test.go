package smb

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const smbAccessDenied smb2client.Status = 0xC0000022

func (s *smbTest) noDirectoryScan(t *testing.T) {
	listings := func() (sum float64) {
		for _, op := range []string{"readdir", "readdirplus"} {
			n, err := s.a.Counter(t.Context(), "claudefs_fuse_requests_total", `op="`+op+`"`)
			if cfs.KindOf(err) != cfs.NotFound {
				must(t, err)
			}
			sum += n
		}
		return sum
	}
	for share, wantScan := range map[smbShare]bool{s.cfs: false, s.plain: true} {
		dir := "scan-" + share.name
		s.put(t, dir+"/Existing", "data")
		before := listings()
		share.run(t, "get "+dir+"/EXISTING /dev/null", "put doc.go "+dir+"/New", "mkdir "+dir+"/Dir", "rename "+dir+"/NEW "+dir+"/Renamed")
		if n := listings() - before; (n > 0) != wantScan {
			t.Errorf("share %s made %.0f readdir requests", share.name, n)
		}
		s.wantNames(t, dir, "Dir", "Existing", "Renamed")
	}
}

// twoSpellings uses one connection throughout, because smbd caches names for each connection.
func (s *smbTest) twoSpellings(t *testing.T) {
	c := s.cfs.dial(t)
	s.put(t, "case/twin", "lower")
	s.put(t, "case/TWIN", "upper")
	wantSMBContent(t, c, "case/twin", []byte("lower"))
	wantSMBContent(t, c, "case/TWIN", []byte("upper"))

	path := s.put(t, "case/Report", "old")
	wantSMBContent(t, c, "case/REPORT", []byte("old"))
	must(t, os.Remove(path))
	if _, err := c.ReadFile(t.Context(), "case/REPORT"); !errors.Is(err, smb2client.ErrNotFound) {
		t.Errorf("read of a deleted file: %v", err)
	}
	path = s.put(t, "case/report", "new")
	wantSMBContent(t, c, "case/REPORT", []byte("new"))
	must(t, os.Remove(path))
	must(t, c.WriteFile(t.Context(), "case/REPORT", nil))
	s.wantNames(t, "case", "REPORT", "TWIN", "twin")
	s.cfs.run(t, "rename case/REPORT case/Report")
	s.wantNames(t, "case", "Report", "TWIN", "twin")
}

func (s *smbTest) overwriteRenameDelete(t *testing.T) {
	s.put(t, "change/a", "a long first version")
	held := posixcheck.Open(t, s.put(t, "change/b", "replaced"), unix.O_RDONLY, 0)
	s.put(t, "change/tree/sub/file", "")
	s.cfs.fails(t, "NT_STATUS_OBJECT_NAME_COLLISION", "rename change/a change/B")
	s.cfs.run(t, "cd change", "put "+localFile(t, []byte("short"))+" a", "rename a b -f", "rename tree moved", "deltree moved")
	s.wantNames(t, "change", "b")
	harness.WantContent(t, s.b.Point+"/change/b", []byte("short"))
	harness.WantContent(t, fmt.Sprint("/proc/self/fd/", held.Fd()), []byte("replaced"))
	s.cfs.run(t, "del change/b")
	s.wantNames(t, "change")
}

// macStreams writes the streams that macOS uses, and reads them through the other server.
func (s *smbTest) macStreams(t *testing.T) {
	finderInfo := make([]byte, 60)
	copy(finderInfo, "AFP\x00\x00\x00\x01\x00\x00\x00\x00\x00\x80\x00\x00\x00TEXTttxt")
	streams := map[string][]byte{
		"":              []byte("the data fork"),
		":AFP_AfpInfo":  finderInfo,
		":AFP_Resource": posixcheck.Content(4, 300<<10),
		":com.apple.x":  posixcheck.Content(5, 60<<10),
	}
	s.put(t, "mac/file", "")
	writer, reader := s.cfs.dial(t), s.cfsB.dial(t)
	must(t, writer.WriteFile(t.Context(), "mac/file", streams[""]))
	for name, data := range streams {
		if name != "" {
			must(t, writer.WriteFile(t.Context(), "mac/file"+name, data))
		}
	}
	if err := writer.WriteFile(t.Context(), "mac/file:large", posixcheck.Content(6, 65<<10)); err == nil {
		t.Error("a stream beyond the limit of an extended attribute was accepted")
	}
	s.cfs.run(t, "rename mac/file mac/renamed")
	for name, data := range streams {
		// One request reads all, because Samba ignores the offset of a read of AFP_AfpInfo.
		f, err := reader.Open(t.Context(), "mac/renamed"+name, smb2client.Existing)
		must(t, err)
		got := make([]byte, len(data)+1)
		if n, err := f.ReadAt(t.Context(), got, 0); err != nil || !bytes.Equal(got[:n], data) {
			t.Errorf("stream %q: read %d bytes that differ from the %d written (%v)", name, n, len(data), err)
		}
		must(t, f.Close(t.Context()))
	}
	harness.WantContent(t, s.b.Point+"/mac/renamed", streams[""])
	s.wantNames(t, "mac", "._renamed", "renamed")
	s.cfs.run(t, "del mac/renamed")
	s.wantNames(t, "mac")
}

// wantAccess checks that the other user has the same rights through SMB and through FUSE.
func (s *smbTest) wantAccess(t *testing.T, c *smb2client.Client, name string, read, write bool) {
	t.Helper()
	for _, try := range []struct {
		access   smb2client.Access
		redirect string
		want     bool
	}{{smb2client.ReadAccess, "<", read}, {smb2client.WriteAccess, ">>", write}} {
		f, _, err := c.OpenWith(t.Context(), name, try.access, smb2client.NoCaching)
		if err == nil {
			must(t, f.Close(t.Context()))
		} else if !errors.Is(err, smbAccessDenied) {
			t.Fatal(err)
		}
		cmd := exec.Command("sh", "-c", "true "+try.redirect+`"$0"`, s.b.Point+"/"+name)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: smbOtherID, Gid: smbOtherID}}
		if smb, fuse := err == nil, cmd.Run() == nil; smb != try.want || fuse != try.want {
			t.Errorf("%s %s: SMB allows it: %v, FUSE: %v; want %v", try.redirect, name, smb, fuse, try.want)
		}
	}
}

func (s *smbTest) permissions(t *testing.T) {
	other := s.cfs.as(smbOtherUser)
	c, path := other.dial(t), s.put(t, "modes/file", "data")
	for _, mode := range []fs.FileMode{0o600, 0o644, 0o666, 0o777} {
		must(t, os.Chmod(path, mode))
		s.wantAccess(t, c, "modes/file", mode&4 != 0, mode&2 != 0)
	}
	// Write permission does not let another user change the ACL of this file, or delete it.
	must(t, os.Chmod(path, 0o666))
	if _, _, err := c.OpenWith(t.Context(), "modes/file", smb2client.WriteACL, smb2client.NoCaching); !errors.Is(err, smbAccessDenied) {
		t.Fatalf("open of another user's file to change its ACL: %v", err)
	}
	other.fails(t, "NT_STATUS_ACCESS_DENIED", "put doc.go modes/new")
	for _, dirMode := range []fs.FileMode{0o755, fs.ModeSticky | 0o777} {
		for _, mode := range []fs.FileMode{0o666, 0o777} {
			must(t, errors.Join(os.Chmod(s.b.Point+"/modes", dirMode), os.Chmod(path, mode)))
			out, _ := other.try(t, "del modes/file")
			if _, err := os.Stat(path); err != nil {
				t.Fatalf("another user deleted a %v file in a %v directory: %v\n%s", mode, dirMode, err, out)
			}
		}
	}
	other.run(t, "put doc.go modes/own", "put doc.go modes/own", "rename modes/own modes/renamed", "put doc.go modes/deleted", "del modes/deleted")
	s.wantNames(t, "modes", "file", "renamed")
	var stat unix.Stat_t
	if err := unix.Stat(s.b.Point+"/modes/renamed", &stat); err != nil || stat.Uid != smbOtherID || stat.Mode&0o002 != 0 {
		t.Errorf("the new file has owner %d and mode %o (%v)", stat.Uid, stat.Mode, err)
	}
}

func (s *smbTest) windowsACLs(t *testing.T) {
	const both = smb2client.ReadAccess | smb2client.WriteAccess
	path, c := s.put(t, "acl", "data"), s.cfs.as(smbOtherUser).dial(t)
	f, _, err := s.cfs.dial(t).OpenWith(t.Context(), "acl", both|smb2client.WriteACL, smb2client.NoCaching)
	must(t, err)
	owner := smb2client.Grant{UID: 0, Access: both | smb2client.WriteACL}
	must(t, f.SetACL(t.Context(), owner))
	s.wantAccess(t, c, "acl", false, false)
	must(t, f.SetACL(t.Context(), owner, smb2client.Grant{UID: smbOtherID, Access: smb2client.ReadAccess}))
	s.wantAccess(t, c, "acl", true, false)
	must(t, f.SetACL(t.Context(), owner, smb2client.Grant{UID: smbOtherID, Access: both}))
	s.wantAccess(t, c, "acl", true, true)
	if n, err := unix.Getxattr(path, "security.NTACL", nil); err != nil || n == 0 {
		t.Errorf("the Windows ACL is not stored: %v", err)
	}
	must(t, os.Chmod(path, 0o600)) // It overrides the Windows ACL.
	s.wantAccess(t, c, "acl", false, false)
}

func (s *smbTest) noOplocksOrStaleData(t *testing.T) {
	ctx := t.Context()
	// The module overrides "oplocks = yes". The last share shows that the requests are valid.
	for name, want := range map[string]bool{"cfs": false, "plain": false, "oplocks": false, "plain-oplocks": true} {
		c := shareOf(s.cfs.server, name).dial(t)
		for _, caching := range []smb2client.Caching{smb2client.BatchOplock, smb2client.Lease} {
			file := fmt.Sprint("caching/", name, caching)
			s.put(t, file, "data")
			if _, granted, err := c.OpenWith(ctx, file, smb2client.ReadAccess, caching); err != nil || granted != want {
				t.Errorf("share %s, request %#x: granted is %v (%v), want %v", name, caching, granted, err, want)
			}
		}
	}

	local := posixcheck.Open(t, s.put(t, "fresh", "v0"), unix.O_WRONLY, 0)
	reader, second, nfs := s.cfs.open(t, "fresh"), s.cfsB.open(t, "fresh"), harness.DialNFS(t, s.nfs.Addr, "/")
	handle, _, err := nfs.Lookup(ctx, nfs.Root, "fresh")
	must(t, err)
	wantSMBRead(t, reader, "v0")
	_, err = local.WriteString("FUSE")
	must(t, err)
	wantSMBRead(t, reader, "FUSE")
	nfs.MustWrite(handle, []byte("by NFS"))
	nfs.MustCommit(handle)
	wantSMBRead(t, reader, "by NFS")
	must(t, second.WriteAt(ctx, []byte("by SMB"), 0))
	wantSMBRead(t, reader, "by SMB")
	must(t, local.Truncate(2))
	wantSMBRead(t, reader, "by")
}

// twoServersAreCoherent passes a lock and a counter between the servers, as CTDB's ping_pong does.
func (s *smbTest) twoServersAreCoherent(t *testing.T) {
	ctx := t.Context()
	s.put(t, "counter", "0")
	holder, waiter := s.cfs.open(t, "counter"), s.cfsB.open(t, "counter")
	for n := range 12 {
		must(t, holder.Lock(ctx, smb2client.Exclusive, 0, 100))
		if err := waiter.Lock(ctx, smb2client.Exclusive, 0, 100); !isLockConflict(err) {
			t.Fatalf("lock on a range that the other server holds: %v", err)
		}
		wantSMBRead(t, holder, fmt.Sprint(n))
		must(t, holder.WriteAt(ctx, fmt.Append(nil, n+1), 0))
		must(t, holder.Lock(ctx, smb2client.Unlock, 0, 100))
		holder, waiter = waiter, holder
	}
}

func (s *smbTest) unusualLocks(t *testing.T) {
	ctx, local := t.Context(), posixcheck.Open(t, s.put(t, "unusual", "data"), unix.O_RDWR, 0)
	f := s.cfs.open(t, "unusual")
	// The negative numbers are offsets and lengths of 2^63 and more, which fcntl(2) cannot express.
	for _, r := range [][2]int64{{0, 0}, {math.MaxInt64 - 1, 1}, {math.MaxInt64, 1}, {-2, 1}, {0, -1}} {
		if err := errors.Join(f.Lock(ctx, smb2client.Exclusive, r[0], r[1]), f.Lock(ctx, smb2client.Unlock, r[0], r[1])); err != nil {
			t.Errorf("range %v: %v", r, err)
		}
	}
	const notLocked smb2client.Status = 0xC000007E
	if err := f.Lock(ctx, smb2client.Unlock, 0, 1); !errors.Is(err, notLocked) {
		t.Errorf("unlock of a free range: %v", err)
	}
	// Windows counts overlapping shared locks, and POSIX merges them.
	must(t, errors.Join(f.Lock(ctx, smb2client.Shared, 0, 4), f.Lock(ctx, smb2client.Shared, 0, 4), f.Lock(ctx, smb2client.Unlock, 0, 4)))
	if err := harness.SetLock(local, unix.F_OFD_SETLK, unix.F_WRLCK); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("lock on a range with one remaining SMB lock: %v", err)
	}
	must(t, f.Close(ctx))
	must(t, harness.SetLock(local, unix.F_OFD_SETLK, unix.F_WRLCK))
}

// savedDocument saves as office programs do: it sizes a temporary file, fills it out of order,
// rewrites the header, and exchanges the files.
func (s *smbTest) savedDocument(t *testing.T) {
	ctx, data := t.Context(), posixcheck.Content(7, 3<<20+123)
	harness.WantContent(t, s.put(t, "office/report.docx", "old"), []byte("old"))
	f, err := s.cfs.dial(t).Open(ctx, "office/~WRD0001.tmp", smb2client.New)
	must(t, err)
	must(t, f.Truncate(ctx, 4<<20))
	must(t, f.WriteAt(ctx, []byte("a provisional header"), 0))
	off := len(data)
	for _, piece := range slices.Backward(slices.Collect(slices.Chunk(data, 100_001))) {
		off -= len(piece)
		must(t, f.WriteAt(ctx, piece, int64(off)))
	}
	must(t, errors.Join(f.Truncate(ctx, int64(len(data))), f.Close(ctx)))
	s.cfs.run(t, "cd office", "rename report.docx ~WRL0002.tmp", "rename ~WRD0001.tmp report.docx", "del ~WRL0002.tmp")
	s.wantNames(t, "office", "report.docx")
	harness.WantContent(t, s.b.Point+"/office/report.docx", data)
	wantSMBContent(t, s.cfsB.dial(t), "office/report.docx", data)
}

// failover kills the leader while a client holds a handle and a lock.
func (s *smbTest) failover(t *testing.T) {
	ctx := t.Context()
	s.put(t, "Failover/File", "before")
	f, other, c := s.cfs.open(t, "Failover/File"), s.cfsB.open(t, "Failover/File"), s.cfs.dial(t)
	must(t, f.Lock(ctx, smb2client.Exclusive, 1<<30, 1))
	leader, err := s.c.WaitLeader(ctx)
	must(t, err)
	must(t, s.c.Kill(leader))
	must(t, errors.Join(f.WriteAt(ctx, []byte("during"), 0), f.Flush(ctx)))
	wantSMBContent(t, c, "failover/FILE", []byte("during"))
	wantSMBRead(t, other, "during")
	if err := other.Lock(ctx, smb2client.Exclusive, 1<<30, 1); !isLockConflict(err) {
		t.Errorf("lock on a range that was held before the failover: %v", err)
	}
}

// deadMount kills a mount's daemon. startSMB checks that no smbd process crashes.
func (s *smbTest) deadMount(t *testing.T) {
	ctx := t.Context()
	s.put(t, "dead/file", "data")
	c := s.cfs.dial(t)
	f, err := c.Open(ctx, "dead/file", smb2client.Existing)
	must(t, err)
	wantStatus := func(what string, err error) {
		t.Helper()
		if status := smb2client.Status(0); !errors.As(err, &status) {
			t.Errorf("%s: got %v, want an error from the server", what, err)
		}
	}
	must(t, unix.Kill(s.a.Process.PID, unix.SIGKILL))
	// This ends the wait for a new daemon. The open file keeps the mount in place.
	if err := unix.Unmount(s.a.Point, unix.MNT_FORCE); !errors.Is(err, unix.EBUSY) {
		t.Fatalf("a forced unmount returned %v, want EBUSY", err)
	}
	testkit.Eventually(t, "the mount is dead", func() bool { return errors.Is(unix.Statfs(s.a.Point, new(unix.Statfs_t)), unix.ENOTCONN) })
	wantStatus("write", f.WriteAt(ctx, []byte("lost"), 0))
	wantStatus("lock", f.Lock(ctx, smb2client.Exclusive, 0, 1))
	wantStatus("clone", f.Clone(ctx, 2, f, 0, 1))
	_, err = f.Control(ctx, fsctlEnumerateSnapshots, nil)
	wantStatus("list versions", err)
	wantStatus("create", c.WriteFile(ctx, "DEAD/new", nil))
	wantStatus("close", f.Close(ctx))
	s.cfs.fails(t, "tree connect failed", "ls")
	must(t, s.a.Kill()) // Clients must not write to the empty mount point either.
	s.cfs.fails(t, "tree connect failed", "ls")

	harness.Mount(t, s.c, s.a.Name) // smbd needs no restart.
	s.put(t, "dead/new", "data")
	if out := s.cfs.run(t, "ls DEAD/*"); !strings.Contains(out, "\n  new ") {
		t.Errorf("the listing on the new mount is:\n%s", out)
	}
}

func wantSMBContent(t *testing.T, c *smb2client.Client, name string, want []byte) {
	t.Helper()
	if got, err := c.ReadFile(t.Context(), name); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s has %d bytes, %.40q (%v); want %d bytes, %.40q", name, len(got), got, err, len(want), want)
	}
}

// wantSMBRead compares the content of a short file that is already open.
func wantSMBRead(t *testing.T, f *smb2client.File, want string) {
	t.Helper()
	buf := make([]byte, 64)
	if n, err := f.ReadAt(t.Context(), buf, 0); err != nil || string(buf[:n]) != want {
		t.Errorf("read %q (%v), want %q", buf[:n], err, want)
	}
}
