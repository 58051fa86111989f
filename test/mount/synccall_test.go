package mount

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/wire"
)

// sync(2) would commit the mounts of other tests, and wait for their outages. So these tests sync
// only the file system of one mount's hook, unless they have a machine to themselves.
var syncMachine = flag.Bool("sync.machine", false, "call sync(2) itself in the tests of that call")

// startSyncTest returns a cluster whose mounts have hooks, or nil in the test's parent process.
func startSyncTest(t *testing.T, proxies bool) *cluster.Cluster {
	testkit.NeedRoot(t)
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		testkit.Missing(t, "no loop devices: %v", err)
	}
	if harness.InIdleChild(t) {
		return nil
	}
	t.Setenv(harness.IgnoreSyncEnv, "")
	return harness.Start(t, func(s *cluster.Spec) {
		s.Nodes, s.Devices, s.DeviceSizeBytes = 1, 1, 256<<20
		s.Proxies = proxies
	})
}

// mountObserver makes a directory for each name, and returns a mount without a hook. A mount that
// has such a directory to itself does not wait for the leases of killed ones.
func mountObserver(t *testing.T, c *cluster.Cluster, names ...string) (point string) {
	m := harness.Mount(t, c, "observer", "--ignore-sync", "--sync-names")
	for _, name := range names {
		must(t, os.Mkdir(filepath.Join(m.Point, name), 0o755))
	}
	return m.Point
}

// syncHelpers returns the processes that hold a hook of a mount point.
func syncHelpers(point string) (pids []int) {
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range paths {
		if args, _ := os.ReadFile(path); string(args) == "cfs-synchook\x00"+point+"\x00" {
			pid, _ := strconv.Atoi(strings.Split(path, "/")[2])
			pids = append(pids, pid)
		}
	}
	return pids
}

// syncHook is what a mount keeps to learn of sync(2).
type syncHook struct {
	helper   int
	root     string // of its file system
	device   string // such as loop0
	sequence []byte // changes when the device is detached
}

func findSyncHook(t *testing.T, point string) (h syncHook) {
	t.Helper()
	helpers := syncHelpers(point)
	if len(helpers) != 1 {
		t.Fatalf("the helpers are %v, want one", helpers)
	}
	h.helper = helpers[0]
	open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", h.helper))
	for _, path := range open {
		var st unix.Stat_t
		if unix.Stat(path, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR || unix.Major(st.Dev) == 0 {
			continue
		}
		link, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
		must(t, err)
		h.root, h.device = path, filepath.Base(link)
	}
	h.sequence, _ = os.ReadFile("/sys/block/" + h.device + "/diskseq") // since Linux 5.15
	if !h.attached() {
		t.Fatalf("the helper has no loop device: %+v", h)
	}
	return h
}

func (h syncHook) attached() bool {
	sequence, _ := os.ReadFile("/sys/block/" + h.device + "/diskseq")
	_, err := os.Stat("/sys/block/" + h.device + "/loop")
	return err == nil && bytes.Equal(sequence, h.sequence)
}

func (h syncHook) wantRemoved(t *testing.T) {
	t.Helper()
	testkit.Eventually(t, "the loop device is detached", func() bool { return !h.attached() },
		func() string { return harness.KernelStacks(h.helper) })
}

// syncCaller is a process that calls sync(2).
type syncCaller struct {
	*exec.Cmd
	exited chan struct{}
}

// prepareSync starts a process that syncs at begin. A later exec would flush the test's open files,
// which can commit them, and waits for a daemon that is stopped.
func (h syncHook) prepareSync(t *testing.T) (s syncCaller, begin func()) {
	args := []string{"-c", `read _ && exec sync "$@"`, "sh"}
	if !*syncMachine {
		args = append(args, "--file-system", h.root)
	}
	s = syncCaller{exec.Command("sh", args...), make(chan struct{})}
	in, err := s.StdinPipe()
	must(t, errors.Join(err, s.Start()))
	go func() {
		defer close(s.exited)
		_ = s.Wait() // syncfs(2) fails if the daemon dies.
	}()
	return s, func() { fmt.Fprintln(in) }
}

func (s syncCaller) hasReturned() bool {
	select {
	case <-s.exited:
		return true
	default:
		return false
	}
}

func (s syncCaller) stacks() string { return harness.KernelStacks(s.Process.Pid) }

func (s syncCaller) wantReturn(t *testing.T) {
	t.Helper()
	// During shutdown, the daemon retries its commits for one more minute.
	testkit.EventuallyWithin(t, time.Minute+testkit.Timeout, "sync returns", s.hasReturned, s.stacks)
}

// wantWaiting fails the test unless the caller waits for a hook, and is not released by itself.
func (s syncCaller) wantWaiting(t *testing.T) {
	t.Helper()
	testkit.Eventually(t, "sync reaches the hook", func() bool {
		return s.hasReturned() || strings.Contains(s.stacks(), "ext4_sync_fs")
	}, s.stacks)
	select {
	case <-s.exited:
		t.Fatal("sync has returned before the commit")
	case <-time.After(time.Second):
	}
}

// createSynced returns an open file that is committed and empty.
func createSynced(t *testing.T, path string, flags int) *os.File {
	f := posixcheck.Open(t, path, os.O_CREATE|flags, 0o644)
	must(t, f.Sync())
	return f
}

// mapSynced returns a shared mapping of a committed file of zeros, which is closed.
func mapSynced(t *testing.T, path string, size int) []byte {
	f := createSynced(t, path, os.O_RDWR)
	must(t, errors.Join(f.Truncate(int64(size)), f.Sync()))
	pages, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, errors.Join(err, f.Close()))
	t.Cleanup(func() { _ = unix.Munmap(pages) })
	return pages
}

func writeAll(t *testing.T, f *os.File, data []byte) {
	t.Helper()
	_, err := f.Write(data)
	must(t, err)
}

// syncedData is the content of the files of syncAndKill.
func syncedData() []byte { return posixcheck.Content(1, 2<<20) }

// syncAndKill makes each kind of change, syncs, and kills the daemon.
func syncAndKill(t *testing.T, point string, kill func()) {
	hook, data := findSyncHook(t, point), syncedData()
	caller, begin := hook.prepareSync(t)
	in := func(name string) string { return filepath.Join(point, "d", name) }
	must(t, os.Mkdir(in(""), 0o755))
	open, pages := createSynced(t, in("open"), os.O_WRONLY), mapSynced(t, in("mapped"), len(data))
	copy(pages, data)
	writeAll(t, open, data[:100])
	must(t, os.WriteFile(in("new"), data, 0o644))
	must(t, errors.Join(os.Rename(in("new"), in("closed")), open.Chmod(0o600)))
	begin()
	<-caller.exited
	kill()
	open.Close()
	hook.wantRemoved(t)
}

// wantSynced checks the changes of syncAndKill in the directory that its mount had as the root.
func wantSynced(t *testing.T, root string) {
	t.Helper()
	data := syncedData()
	for name, want := range map[string][]byte{"open": data[:100], "mapped": data, "closed": data} {
		harness.WantContent(t, filepath.Join(root, "d", name), want)
	}
	if info, err := os.Stat(filepath.Join(root, "d", "open")); err != nil || info.Mode() != 0o600 {
		t.Errorf("the chmod was lost: %v, %v", info, err)
	}
}

func TestSyncCallCommits(t *testing.T) {
	testkit.Long(t)
	c := startSyncTest(t, false)
	if c == nil {
		return
	}
	observer := mountObserver(t, c, "dev", "passthrough", "uring")
	if helpers := syncHelpers(observer); len(helpers) > 0 {
		t.Errorf("a mount with --ignore-sync has the helpers %v", helpers)
	}
	variants := map[string][]string{
		"dev":         nil,
		"passthrough": {"--write-passthrough", "--cache-dir", harness.CacheDir(c, "passthrough")},
	}
	if testkit.HasFUSEOverURing() {
		variants["uring"] = []string{harness.OverURing}
	}
	for name, args := range variants {
		m := harness.Mount(t, c, name, append(args, "--path=/"+name)...)
		if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || bytes.Contains(mounts, []byte("cfs-sync")) {
			t.Errorf("the hook is in the mount table (%v):\n%s", err, mounts)
		}
		syncAndKill(t, m.Point, func() { must(t, m.Kill()) })
	}
	for name := range variants {
		wantSynced(t, filepath.Join(observer, name))
	}
}

// TestSyncCallInOutage has a second caller arrive while the first waits, after a further write.
func TestSyncCallInOutage(t *testing.T) {
	testkit.Long(t)
	c := startSyncTest(t, true)
	if c == nil {
		return
	}
	blockCommands := harness.RequestBlocker(c, func(r proxy.Request) bool { return r.Op == wire.OpCommand })
	m, data := harness.Mount(t, c, "a"), posixcheck.Content(1, 100)
	hook := findSyncHook(t, m.Point)
	idle, beginIdle := hook.prepareSync(t)
	first, beginFirst := hook.prepareSync(t)
	second, beginSecond := hook.prepareSync(t)
	early, late := createSynced(t, m.Point+"/early", os.O_WRONLY), createSynced(t, m.Point+"/late", os.O_WRONLY)
	must(t, c.Pause(1))
	beginIdle()
	idle.wantReturn(t)
	must(t, c.Resume(1))

	// Unlike a paused server, this leaves the leases in force, so that writes are still buffered.
	writeAll(t, early, data)
	writeAll(t, late, data)
	must(t, errors.Join(early.Sync(), late.Sync()))
	blockCommands.Store(true)
	writeAll(t, early, data)
	beginFirst()
	first.wantWaiting(t)
	writeAll(t, late, data)
	beginSecond()
	second.wantWaiting(t)

	// udev, blkid(8) and losetup(8) make these calls.
	probed := make(chan error, 1)
	go func() {
		device, err := os.Open("/dev/" + hook.device)
		if err == nil {
			_, statusErr := unix.IoctlLoopGetStatus64(int(device.Fd()))
			evictErr := unix.Fadvise(int(device.Fd()), 0, 0, unix.FADV_DONTNEED)
			_, readErr := device.WriteTo(new(bytes.Buffer))
			err = errors.Join(statusErr, evictErr, readErr, device.Close())
		}
		probed <- err
	}()
	testkit.Eventually(t, "the device can be probed", func() bool { return len(probed) > 0 })
	must(t, <-probed)

	blockCommands.Store(false)
	<-first.exited
	<-second.exited
	must(t, m.Kill())
	early.Close()
	late.Close()
	observer := harness.Mount(t, c, "observer")
	harness.WantContent(t, observer.Point+"/early", bytes.Repeat(data, 2))
	harness.WantContent(t, observer.Point+"/late", bytes.Repeat(data, 2))
}

// heldSync is a sync(2) that waits for the cluster.
type heldSync struct {
	point          string
	daemon, helper int
	caller         syncCaller
}

// TestSyncCallEnds checks each event that ends the wait during an outage.
func TestSyncCallEnds(t *testing.T) {
	testkit.Long(t)
	c := startSyncTest(t, false)
	if c == nil {
		return
	}
	kill := func(pid int) error { return unix.Kill(pid, unix.SIGKILL) }
	cases := []struct {
		name, flag string
		end        func(heldSync) error
		removes    bool // the hook
		machine    bool // it needs sync(2) itself, or takes a minute
		exits      bool // the daemon, by itself
	}{
		{name: "timeout", flag: "--timeout=5s", end: func(heldSync) error { return nil }},
		{name: "caller killed", machine: true, end: func(s heldSync) error { return s.caller.Process.Signal(unix.SIGTERM) }},
		{name: "daemon killed", removes: true, end: func(s heldSync) error { return kill(s.daemon) }},
		{name: "helper killed", removes: true, end: func(s heldSync) error { return kill(s.helper) }},
		{name: "both killed", removes: true, end: func(s heldSync) error { return errors.Join(kill(s.helper), kill(s.daemon)) }},
		{name: "stopped daemon killed", removes: true, end: func(s heldSync) error {
			return errors.Join(unix.Kill(s.daemon, unix.SIGSTOP), kill(s.helper), kill(s.daemon))
		}},
		{name: "service stopped", machine: true, exits: true, removes: true, end: func(s heldSync) error {
			return errors.Join(unix.Kill(s.helper, unix.SIGTERM), unix.Kill(s.daemon, unix.SIGTERM))
		}},
		{name: "forced unmount", end: func(s heldSync) error { return unix.Unmount(s.point, unix.MNT_FORCE|unix.MNT_DETACH) }},
	}
	var dirs []string
	for _, tc := range cases {
		dirs = append(dirs, strings.ReplaceAll(tc.name, " ", "-"))
	}
	// In a virtual machine, the cases together can outlast the limit of harness.Mount.
	root, err := c.Mount(t.Context(), "root", "--ignore-sync")
	must(t, err)
	for _, dir := range dirs {
		must(t, os.Mkdir(filepath.Join(root.Point, dir), 0o755))
	}
	must(t, root.Unmount(t.Context()))
	for n, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			if tc.machine && !*syncMachine {
				t.Skip("needs -sync.machine")
			}
			m := harness.Mount(t, c, dirs[n], append(strings.Fields(tc.flag), "--path=/"+dirs[n])...)
			hook := findSyncHook(t, m.Point)
			caller, begin := hook.prepareSync(t)
			f := createSynced(t, m.Point+"/f", os.O_WRONLY)
			defer f.Close()
			defer m.Kill()
			must(t, c.Pause(1))
			defer func() { must(t, c.Resume(1)) }()
			writeAll(t, f, []byte("dirty"))
			begin()
			caller.wantWaiting(t)
			must(t, tc.end(heldSync{point: m.Point, daemon: m.Process.PID, helper: hook.helper, caller: caller}))
			caller.wantReturn(t)
			if tc.exits { // If it were killed on its way out, its guard would hold the file's close.
				testkit.Eventually(t, "the daemon exits", func() bool { return unix.Kill(m.Process.PID, 0) != nil })
			}
			if !tc.removes {
				testkit.Eventually(t, "the daemon logs the early return", func() bool {
					return strings.Contains(cluster.Tail(m.LogPath(), 100), "sync(2) has returned")
				})
				must(t, m.Kill())
			}
			hook.wantRemoved(t)
		})
	}
}

// awaitSyncDevice returns as soon as dir has an entry for the device of a starting hook. It spins,
// because the start takes only milliseconds.
func awaitSyncDevice(t *testing.T, point, dir string) {
	var helpers []int
	var device string
	for deadline := time.Now().Add(testkit.Timeout); time.Now().Before(deadline); {
		switch {
		case len(helpers) == 0:
			helpers = syncHelpers(point)
		case device == "":
			open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", helpers[0]))
			for _, path := range open {
				if link, _ := os.Readlink(path); strings.HasPrefix(link, "/dev/loop") && link != "/dev/loop-control" {
					device = filepath.Base(link)
				}
			}
		case unix.Access(filepath.Join(dir, device), unix.F_OK) == nil:
			return
		}
	}
	t.Fatalf("%s has no entry for the device %q of the helpers %v", dir, device, helpers)
}

func TestSyncCallHookEndsWithMount(t *testing.T) {
	testkit.Long(t)
	c := startSyncTest(t, false)
	if c == nil {
		return
	}
	m := harness.Mount(t, c, "unmounted")
	hook := findSyncHook(t, m.Point)
	must(t, m.Unmount(t.Context()))
	if helpers := syncHelpers(m.Point); len(helpers) > 0 {
		t.Errorf("the helpers %v have outlived the daemon", helpers)
	}
	hook.wantRemoved(t)

	// A detached mount keeps its hook until its last file is closed.
	m = harness.Mount(t, c, "detached")
	hook = findSyncHook(t, m.Point)
	f := createSynced(t, m.Point+"/f", os.O_WRONLY)
	must(t, unix.Unmount(m.Point, unix.MNT_DETACH))
	caller, begin := hook.prepareSync(t)
	writeAll(t, f, []byte("dirty"))
	begin()
	caller.wantReturn(t)
	if !hook.attached() {
		t.Error("the hook has ended before the last close")
	}
	must(t, f.Close())
	hook.wantRemoved(t)

	// A daemon that is killed while its helper mounts must not leave sync(2) hanging.
	for _, stage := range []string{"/sys/block", "/sys/fs/ext4", "/sys/fs/ext4", "/sys/fs/ext4"} {
		point, daemon := harness.StartDaemon(t, c.Addrs())
		awaitSyncDevice(t, point, stage)
		must(t, daemon.Kill())
		testkit.Eventually(t, "the helper exits", func() bool { return len(syncHelpers(point)) == 0 })
	}
	caller, begin = findSyncHook(t, harness.Mount(t, c, "last").Point).prepareSync(t)
	begin()
	caller.wantReturn(t)
}

func TestSyncCallFollowsDaemon(t *testing.T) {
	testkit.Long(t)
	c := startSyncTest(t, false)
	if c == nil {
		return
	}
	observer := mountObserver(t, c, "takeover", "recovery", "paused")
	t.Run("takeover", func(t *testing.T) {
		m := harness.Mount(t, c, "takeover", "--path=/takeover")
		old := findSyncHook(t, m.Point)
		takeOver(t, m)
		old.wantRemoved(t)
		daemon := daemonPID(t, m.Point)
		syncAndKill(t, m.Point, func() { must(t, errors.Join(unix.Kill(daemon, unix.SIGKILL), m.Kill())) })
	})
	t.Run("recovery", func(t *testing.T) {
		m := newRecoverable(t, c, "--path=/recovery")
		old, recoverMount := findSyncHook(t, m.point), m.prepare()
		_ = m.signal(unix.SIGKILL)
		old.wantRemoved(t)
		recoverMount()
		syncAndKill(t, m.point, func() {
			_ = m.signal(unix.SIGKILL)
			must(t, unix.Unmount(m.point, unix.MNT_FORCE|unix.MNT_DETACH))
		})
	})
	// The call arrives while no daemon serves the mount, and a passed-through file has new data.
	t.Run("during a takeover", func(t *testing.T) {
		m := harness.Mount(t, c, "paused", "--path=/paused", "--write-passthrough", "--cache-dir", harness.CacheDir(c, "paused"))
		hook, data := findSyncHook(t, m.Point), posixcheck.Content(1, 100)
		caller, begin := hook.prepareSync(t)
		pages := mapSynced(t, m.Point+"/f", len(data))
		copy(pages, data)
		daemon := dialDaemon(t, m.Point)
		state, err := daemon.Request()
		must(t, err)
		stopWaiting := daemon.KeepWaiting()
		begin()
		if *syncMachine { // An older kernel already waits for the mount's own requests.
			testkit.Eventually(t, "sync waits", func() bool { return caller.hasReturned() || strings.Contains(caller.stacks(), "ksys_sync") })
		} else {
			caller.wantWaiting(t)
		}
		stopWaiting()
		state.Close()
		daemon.Close(errors.New("the test's successor gives up"))
		<-caller.exited
		if *syncMachine { // Only sync(2) goes on to the next hook.
			must(t, m.Kill())
			harness.WantContent(t, observer+"/paused/f", data)
		}
		hook.wantRemoved(t)
	})
	wantSynced(t, observer+"/takeover")
	wantSynced(t, observer+"/recovery")
}

// TestSyncCallInContainer mounts with a /dev that has only some nodes.
func TestSyncCallInContainer(t *testing.T) {
	testkit.Long(t)
	c := startSyncTest(t, false)
	if c == nil {
		return
	}
	const script = `set -e
mount -t tmpfs tmpfs /dev
mknod /dev/null c 1 3; mknod /dev/fuse c 10 229; $4
"$1" mount "$2" --tls=off --server "$3" --log-file "$2.log"
trap '"$1" umount "$2"' EXIT
echo data >"$2/f"
"$1" doctor "$2"`
	for nodes, want := range map[string]string{"true": "does not commit this mount", "mknod /dev/loop-control c 10 237": "sync(2) commits this mount"} {
		point := filepath.Join(harness.TempDir(t), "mnt")
		must(t, os.Mkdir(point, 0o755))
		out := harness.Output(t, "unshare", "--mount", "sh", "-c", script, "sh", harness.Binary(t), point, c.Addrs()[0], nodes)
		if !strings.Contains(out, want) {
			t.Errorf("after %q, cfs doctor does not say %q:\n%s\n%s", nodes, want, out, cluster.Tail(point+".log", 10))
		}
	}
}
