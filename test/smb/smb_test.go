package smb

import (
	endian "encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const smbQuotaBytes = 64 << 20

// smbTest is a cluster with two mounts, and an smbd on each.
type smbTest struct {
	c    *cluster.Cluster
	a, b *cluster.Mount
	nfs  *cluster.NFSGateway
	// cfs and plain share mount a with and without the module, and cfsB and plainB share mount b.
	cfs, plain, cfsB, plainB smbShare
}

// TestSMB runs smbclient against real Samba servers. It uses package smb2client for the requests
// that smbclient cannot send.
func TestSMB(t *testing.T) {
	testkit.Long(t)
	if harness.InChild(t) {
		return
	}
	s := startSMBTest(t)
	t.Run("Config", s.config)
	t.Run("Files", s.files)
	t.Run("Names", s.names)
	t.Run("PreviousVersions", s.previousVersions)
	t.Run("VersionOfDirectory", s.versionOfDirectory)
	t.Run("VersionACLs", s.versionACLs)
	t.Run("StreamClonesAndVersions", s.streamClonesAndVersions)
	t.Run("DetachedMount", s.detachedMount)
	t.Run("FileIDs", s.fileIDs)
	t.Run("BirthTime", s.birthTime)
	t.Run("CopyAndClone", s.copyAndClone)
	t.Run("Quota", s.quota)
	t.Run("Locks", s.locks)
	t.Run("ForeignPath", s.foreignPath)
	// These are faults that users of other SMB shares have reported.
	t.Run("NoDirectoryScan", s.noDirectoryScan)
	t.Run("TwoSpellings", s.twoSpellings)
	t.Run("OverwriteRenameDelete", s.overwriteRenameDelete)
	t.Run("MacStreams", s.macStreams)
	t.Run("Permissions", s.permissions)
	t.Run("WindowsACLs", s.windowsACLs)
	t.Run("Ownership", s.ownership)
	t.Run("DeleteRight", s.deleteRight)
	t.Run("ForkPermissions", s.forkPermissions)
	t.Run("TimesAndAttributes", s.timesAndAttributes)
	t.Run("NewFiles", s.newFiles)
	t.Run("WindowsInheritance", s.windowsInheritance)
	t.Run("NoOplocksOrStaleData", s.noOplocksOrStaleData)
	t.Run("TwoServersAreCoherent", s.twoServersAreCoherent)
	t.Run("UnusualLocks", s.unusualLocks)
	t.Run("SavedDocument", s.savedDocument)
	t.Run("Failover", s.failover)
	t.Run("DeadMount", s.deadMount) // It must be last.
}

func startSMBTest(t *testing.T) *smbTest {
	harness.SMBModule(t) // A first build can outlast the mounts' time limit.
	s := &smbTest{c: harness.Start(t, nil)}
	s.a, s.b = harness.TwoMounts(t, s.c)
	s.nfs = harness.StartNFS(t, s.c, "nfs", "", harness.ExportAll)
	harness.Admin(t, s.c, "volume", "create", "cfs:/volume", "--quota-bytes", strconv.Itoa(smbQuotaBytes))
	oplocks := []string{"oplocks = yes", "level2 oplocks = yes"}
	first := startSMB(t, s.c, "a", cluster.SMBSpec{Users: []string{smbOtherUser}, Shares: []cluster.SMBShare{
		{Name: "cfs", Path: s.a.Point},
		{Name: "plain", Path: s.a.Point, WithoutModule: true},
		{Name: "volume", Path: s.a.Point + "/volume"},
		{Name: "readonly", Path: s.a.Point, ReadOnly: true},
		{Name: "admin", Path: s.a.Point, Options: []string{"admin users = " + smbOtherUser}},
		{Name: "dos", Path: s.a.Point, Options: []string{"claudefs:dos filemode = yes"}},
		{Name: "inherit", Path: s.a.Point, Options: []string{"inherit owner = yes", "create mask = 0640"}},
		{Name: "foreign", Path: t.TempDir()},
		{Name: "oplocks", Path: s.a.Point, Options: oplocks},
		{Name: "plain-oplocks", Path: s.a.Point, Options: oplocks, WithoutModule: true},
	}})
	second := startSMB(t, s.c, "b", cluster.SMBSpec{Shares: []cluster.SMBShare{
		{Name: "cfs", Path: s.b.Point},
		{Name: "plain", Path: s.b.Point, WithoutModule: true},
	}})
	s.cfs, s.plain = shareOf(first, "cfs"), shareOf(first, "plain")
	s.cfsB, s.plainB = shareOf(second, "cfs"), shareOf(second, "plain")
	return s
}

// put creates a file and its parents through mount b, so that mount a has not cached them.
func (s *smbTest) put(t *testing.T, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(s.b.Point, name)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, posixcheck.WriteFile(path, []byte(text)))
	return path
}

// wantNames compares the entries of a directory, as mount b sees them, with sorted names.
func (s *smbTest) wantNames(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(s.b.Point, dir))
	must(t, err)
	var got []string
	for _, entry := range entries {
		got = append(got, entry.Name())
	}
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
		t.Errorf("%s has %q, want %q", dir, got, want)
	}
}

// config checks that the command prints the share that these tests use, and that Samba reads it
// literally.
func (s *smbTest) config(t *testing.T) {
	t.Setenv("CFS_MOUNT", s.a.Point)
	_, section, _ := strings.Cut(harness.Output(t, harness.Binary(t), "smb", "config"), "\n[cfs]\n")
	running, err := os.ReadFile(s.cfs.server.ConfigPath())
	if err != nil || section == "" || !strings.Contains(string(running), "\n[cfs]\n"+section+"\n[") {
		t.Errorf("the command prints:\n%s\nsmbd runs with (%v):\n%s", section, err, running)
	}

	const name = "Größe #1$"
	dir, file := filepath.Join(s.a.Point, `a [b] ; #c = "d" \é`), filepath.Join(t.TempDir(), "smb.conf")
	must(t, os.Mkdir(dir, 0o755))
	must(t, os.WriteFile(file, []byte(harness.Output(t, harness.Binary(t), "smb", "config", dir, "--name", name, "--read-only")), 0o644))
	out := harness.Output(t, "testparm", "--suppress-prompt", file)
	if regexp.MustCompile(`(?i)warning|error|unknown|ignoring|invalid`).MatchString(out) ||
		!strings.Contains(out, "\n["+name+"]\n") || !strings.Contains(out, "\tpath = "+dir+"\n") || strings.Contains(out, "read only = No") {
		t.Errorf("testparm prints:\n%s", out)
	}

	cached := harness.Mount(t, s.c, "cached", "--cache-dir", harness.CacheDir(s.c, "cached"))
	if out := harness.Output(t, harness.Binary(t), "smb", "config", cached.Point); !strings.Contains(out, "warning: this mount has a cache directory") {
		t.Errorf("no warning about the cache directory:\n%s", out)
	}
	must(t, cached.Unmount(t.Context()))
}

func (s *smbTest) files(t *testing.T) {
	data, back := posixcheck.Content(1, 5<<20+1), filepath.Join(t.TempDir(), "back")
	s.cfs.run(t, "mkdir files", "put "+localFile(t, data)+" files/large", "put "+localFile(t, nil)+" files/empty", "setmode files/large +h")
	harness.WantContent(t, s.b.Point+"/files/large", data)
	s.wantNames(t, "files", "empty", "large")
	out := s.cfsB.run(t, "get files/large "+back, "ls files/*")
	harness.WantContent(t, back, data)
	if !regexp.MustCompile(fmt.Sprintf(`large +AH +%d `, len(data))).MatchString(out) {
		t.Errorf("the listing lacks the size or the DOS attributes:\n%s", out)
	}
	shareOf(s.cfs.server, "readonly").fails(t, "NT_STATUS_ACCESS_DENIED", "put doc.go files/new")
}

func (s *smbTest) names(t *testing.T) {
	spellings := map[string]string{
		"ReadMe.TXT": "rEADmE.txt", "Ärger": "äRGER", "Отчёт": "оТЧЁТ", "Ελλάδα": "ΕΛΛΆΔΑ", "日本語a": "日本語A", "😀 b": "😀 B",
	}
	var commands []string
	local := t.TempDir()
	for name, other := range spellings {
		s.put(t, "Names/FUSE/"+name, name)
		commands = append(commands, fmt.Sprintf(`get "NAMES/fuse/%s" "%s/%s"`, other, local, name),
			fmt.Sprintf(`put doc.go "names/%s"`, name), fmt.Sprintf(`put "%s/%s" "names/%s"`, local, name, other))
	}
	s.cfs.run(t, commands...)
	for name := range spellings {
		harness.WantContent(t, s.b.Point+"/Names/"+name, []byte(name))
	}
	s.wantNames(t, "Names", "FUSE", "ReadMe.TXT", "Ärger", "Ελλάδα", "Отчёт", "日本語a", "😀 b")
	s.cfs.fails(t, "NT_STATUS_OBJECT_NAME_COLLISION", "mkdir names/Fuse")
	s.cfs.fails(t, "NT_STATUS_OBJECT_NAME_NOT_FOUND", "get names/Arger -")
}

func (s *smbTest) previousVersions(t *testing.T) {
	s.put(t, "volume/dir/Report", "first")
	s.put(t, "volume/dir/deleted", "deleted later")
	s.put(t, "volume/Top", "top")
	s.put(t, "unshared", "outside the share")
	must(t, os.Symlink("../..", s.b.Point+"/volume/dir/up"))
	harness.Admin(t, s.c, "snapshot", "create", "cfs:/", "above")
	defer harness.Admin(t, s.c, "snapshot", "delete", "cfs:/", "above")
	s.put(t, "volume/dir/Report", "second")
	harness.Admin(t, s.c, "snapshot", "create", "cfs:/volume/dir", "inside")
	s.put(t, "volume/dir/Report", "current")
	must(t, os.Remove(s.b.Point+"/volume/dir/deleted"))
	must(t, os.Remove(s.b.Point+"/volume/Top"))

	label := regexp.MustCompile(`(?m)^@GMT-[-.0-9]+$`)
	share := shareOf(s.cfs.server, "volume")
	labels := label.FindAllString(share.run(t, "allinfo dir/Report"), -1)
	if len(labels) != 2 {
		t.Fatalf("got the versions %q, want 2", labels)
	}
	older, newer, local := min(labels[0], labels[1]), max(labels[0], labels[1]), t.TempDir()
	out := share.run(t, "lcd "+local, "get "+older+"/dir/Report older", "get "+newer+"/DIR/report newer",
		"get "+older+"/dir/deleted deleted", "get dir/Report current", "ls "+older+"/dir/*")
	for name, want := range map[string]string{"older": "first", "newer": "second", "deleted": "deleted later", "current": "current"} {
		harness.WantContent(t, filepath.Join(local, name), []byte(want))
	}
	if !strings.Contains(out, "\n  deleted ") {
		t.Errorf("the old directory lacks the deleted file:\n%s", out)
	}
	share.wantGet(t, "top", older+"/TOP")
	share.run(t, "backup", "get "+older+"/dir/Report "+local+"/backup") // It opens with backup intent.
	harness.WantContent(t, local+"/backup", []byte("first"))
	share.fails(t, "NT_STATUS_MEDIA_WRITE_PROTECTED", "put doc.go "+older+"/dir/Report")
	share.fails(t, "NT_STATUS_OBJECT_PATH_NOT_FOUND", "get "+older+"/dir/up/unshared -")
	share.fails(t, "NT_STATUS_OBJECT_", "get @GMT-2001.01.01-00.00.00/dir/Report -")
	harness.WantContent(t, s.b.Point+"/volume/dir/Report", []byte("current"))
	if out, _ := s.plain.try(t, "allinfo volume/dir/Report"); !strings.Contains(out, "create_time") || label.MatchString(out) {
		t.Errorf("without the module:\n%s", out)
	}
}

func (s *smbTest) fileIDs(t *testing.T) {
	var stat unix.Stat_t
	must(t, unix.Stat(s.put(t, "id", ""), &stat))
	type fileID struct{ Devid, Inode json.Number }
	// lockingID returns the key of the file in Samba's locking database, which CTDB would share.
	lockingID := func(share smbShare, name string, ino uint64) fileID {
		f, _, err := share.dial(t).OpenWith(t.Context(), name, smb2client.ReadAccess, smb2client.NoCaching)
		must(t, err)
		info, err := f.Info(t.Context(), smb2client.InternalInfo)
		if err != nil || endian.LittleEndian.Uint64(info) != ino {
			t.Errorf("the client sees the ID %x (%v), want inode %d", info, err, ino)
		}
		var status struct {
			OpenFiles map[string]struct{ Fileid fileID } `json:"open_files"`
		}
		out := harness.Output(t, harness.UnpackedProgram(t, "smbstatus"), "--configfile", share.server.ConfigPath(), "--locks", "--fast", "--json")
		must(t, errors.Join(json.Unmarshal([]byte(out), &status), f.Close(t.Context())))
		for path, file := range status.OpenFiles {
			if strings.HasSuffix(filepath.Clean(path), "/id") {
				return file.Fileid
			}
		}
		t.Fatalf("smbstatus does not list the file:\n%s", out)
		return fileID{}
	}
	if a, b := lockingID(s.cfs, "id", stat.Ino), lockingID(s.cfsB, "id", stat.Ino); a != b {
		t.Errorf("the two servers have the IDs %v and %v", a, b)
	}
	if a, b := lockingID(s.plain, "id", stat.Ino), lockingID(s.plainB, "id", stat.Ino); a == b {
		t.Errorf("both servers have the ID %v without the module too", a)
	}

	// The root of a mount of a subdirectory has that directory's ID.
	must(t, errors.Join(os.MkdirAll(s.a.Point+"/sub/id", 0o755), unix.Stat(s.a.Point+"/sub/id", &stat)))
	part := harness.Mount(t, s.c, "id", "--path", "/sub/id")
	server := startSMB(t, s.c, "part", cluster.SMBSpec{Shares: []cluster.SMBShare{{Name: "cfs", Path: part.Point}}})
	if a, b := lockingID(s.cfs, "sub/id", stat.Ino), lockingID(shareOf(server, "cfs"), "", 1); a != b {
		t.Errorf("a directory has the ID %v, and as the root of a mount %v", a, b)
	}
}

func (s *smbTest) birthTime(t *testing.T) {
	path, old := s.put(t, "born", "data"), time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)
	must(t, os.Chtimes(path, old, old))
	raw := make([]byte, 8)
	_, err := unix.Getxattr(path, mountctl.BtimeXattr, raw)
	must(t, err)
	born := time.Unix(0, int64(endian.NativeEndian.Uint64(raw))).Truncate(100 * time.Nanosecond)
	// Without the module, Samba takes the oldest timestamp.
	for share, want := range map[smbShare]time.Time{s.cfs: born, s.cfsB: born, s.plain: old} {
		info, err := share.open(t, "born").Info(t.Context(), smb2client.BasicInfo)
		must(t, err)
		const unixEpoch = 116444736000000000 // in units of 100 ns since 1601
		if got := time.Unix(0, 100*int64(endian.LittleEndian.Uint64(info)-unixEpoch)); !got.Equal(want) {
			t.Errorf("share %s of server %s: created at %v, want %v", share.name, share.server.Name, got, want)
		}
	}
}

func (s *smbTest) copyAndClone(t *testing.T) {
	ctx, data := t.Context(), posixcheck.Content(2, 8<<20)
	s.put(t, "copy/source", string(data))
	clone := func(share smbShare, name string) error {
		c := share.dial(t)
		from, err := c.Open(ctx, "copy/source", smb2client.Existing)
		must(t, err)
		to, err := c.Open(ctx, name, smb2client.New)
		must(t, err)
		must(t, to.Truncate(ctx, int64(len(data))))
		return errors.Join(to.Clone(ctx, 0, from, 0, int64(len(data))), to.Flush(ctx), to.Close(ctx), from.Close(ctx))
	}
	stored, moved := harness.StoredBytes(t, s.c), harness.Counters(t, s.a)["claudefs_fuse_bytes_total"]
	s.cfs.run(t, "scopy copy/source copy/copied")
	must(t, clone(s.cfs, "copy/cloned"))
	if n := harness.Counters(t, s.a)["claudefs_fuse_bytes_total"] - moved; n != 0 {
		t.Errorf("smbd read or wrote %.0f bytes", n)
	}
	harness.WantContent(t, s.b.Point+"/copy/copied", data)
	harness.WantContent(t, s.b.Point+"/copy/cloned", data)
	// Earlier subtests may still commit small files.
	if now := harness.StoredBytes(t, s.c); now > stored+1<<20 {
		t.Errorf("the copies take %d bytes", now-stored)
	}
	must(t, s.cfs.open(t, "copy/cloned").WriteAt(ctx, []byte("changed"), 0))
	harness.WantContent(t, s.b.Point+"/copy/source", data)
	if err := clone(s.plain, "copy/plain"); err == nil {
		t.Error("cloning works without the module too")
	}
}

func (s *smbTest) quota(t *testing.T) {
	share := shareOf(s.cfs.server, "volume")
	out := share.run(t, "ls")
	var blocks, size int
	if _, err := fmt.Sscanf(regexp.MustCompile(`\d+ blocks of size \d+`).FindString(out), "%d blocks of size %d", &blocks, &size); err != nil || blocks*size != smbQuotaBytes {
		t.Errorf("the share's size is not %d bytes (%v):\n%s", smbQuotaBytes, err, out)
	}
	harness.Admin(t, s.c, "volume", "create", "cfs:/small", "--quota-bytes", "1MiB")
	s.cfs.fails(t, "NT_STATUS_DISK_FULL", "put "+localFile(t, posixcheck.Content(3, 4<<20))+" small/large")
}

// locks checks each direction between an SMB client and a FUSE or NFS client.
func (s *smbTest) locks(t *testing.T) {
	ctx := t.Context()
	local, smb, nfs := posixcheck.Open(t, s.put(t, "locked", "data"), unix.O_RDWR, 0), s.cfs.open(t, "locked"), harness.DialNFS(t, s.nfs.Addr, "/")
	handle, _, err := nfs.Lookup(ctx, nfs.Root, "locked")
	must(t, err)
	fcntl := func(kind int16, off int64) error {
		return unix.FcntlFlock(local.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Start: off, Len: 10})
	}
	nlm := func(off int64) nfsclient.Lock {
		return nfsclient.Lock{Host: "127.0.0.1", File: handle, PID: 1, Offset: uint64(off), Length: 10, Exclusive: true, State: 1}
	}
	for _, other := range []struct {
		name         string
		lock, unlock func(off int64) error
		denied       error
	}{
		{"FUSE", func(off int64) error { return fcntl(unix.F_WRLCK, off) }, func(off int64) error { return fcntl(unix.F_UNLCK, off) }, unix.EAGAIN},
		{"NFS", func(off int64) error { return nfs.Lock(ctx, nlm(off)) }, func(off int64) error { return nfs.Unlock(ctx, nlm(off)) }, nfsclient.LockDenied},
	} {
		must(t, smb.Lock(ctx, smb2client.Exclusive, 0, 10))
		if err := other.lock(9); !errors.Is(err, other.denied) {
			t.Errorf("%s lock on a range that SMB holds: %v", other.name, err)
		}
		must(t, other.lock(10))
		must(t, smb.Lock(ctx, smb2client.Unlock, 0, 10))
		if err := smb.Lock(ctx, smb2client.Shared, 19, 10); !isLockConflict(err) {
			t.Errorf("SMB lock on a range that %s holds: %v", other.name, err)
		}
		must(t, errors.Join(other.lock(0), other.unlock(0), other.unlock(10)))
	}
}

func isLockConflict(err error) bool {
	return errors.Is(err, smb2client.ErrLockNotGranted) || errors.Is(err, smb2client.ErrLockConflict)
}

func (s *smbTest) foreignPath(t *testing.T) {
	shareOf(s.cfs.server, "foreign").fails(t, "tree connect failed", "ls")
	if log := smbLog(t, s.cfs.server); !strings.Contains(log, "is not a ClaudeFS mount") {
		t.Errorf("the log does not give the reason:\n%s", log)
	}
}

// localFile returns the path of a new file on the local disk.
func localFile(t *testing.T, data []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "data")
	must(t, os.WriteFile(path, data, 0o644))
	return path
}
