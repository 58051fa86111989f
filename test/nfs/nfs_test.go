package nfs

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// startForNFS starts a small cluster with TLS and encryption, so that its gateways need their role.
func startForNFS(t *testing.T) *cluster.Cluster {
	return harness.Start(t, func(s *cluster.Spec) {
		s.Nodes, s.Devices, s.TLS, s.Encrypt = 1, 1, true, true
		harness.EndSilentSessions(s)
	})
}

// restartNFS stops a gateway with the given method, starts it and connects again.
func restartNFS(t *testing.T, g *cluster.NFSGateway, stop func()) *harness.NFSClient {
	t.Helper()
	stop()
	must(t, g.Start(t.Context()))
	return harness.DialNFS(t, g.Addr, "/")
}

// Each of a mount and two gateways sees what any other has written and closed. One handle serves on
// both gateways, also after a rename.
func TestNFSCloseToOpen(t *testing.T) {
	if harness.InNamespaces(t) {
		return
	}
	c := startForNFS(t)
	m := harness.Mount(t, c, "fuse")
	a, b := harness.DialNFS(t, harness.StartNFS(t, c, "a", "", harness.ExportAll).Addr, "/"), harness.DialNFS(t, harness.StartNFS(t, c, "b", "", harness.ExportAll).Addr, "/")
	file := a.MustCreate(a.Root, "first")
	path := filepath.Join(m.Point, "f")
	must(t, os.Rename(filepath.Join(m.Point, "first"), path))
	writers := []func([]byte){
		func(data []byte) { must(t, os.WriteFile(path, data, 0)) },
		func(data []byte) { a.MustWrite(file, data); a.MustCommit(file) },
		func(data []byte) { b.MustWrite(file, data); b.MustCommit(file) },
	}
	for round, writer := range []int{0, 1, 2, 0, 2, 1, 0} {
		// Every other round keeps the size, so that only the times show the change.
		data, what := posixcheck.Content(uint64(round), 1000+100_000*(round/2)), fmt.Sprint("round ", round)
		writers[writer](data)
		a.WantContent(what+" on gateway a", file, data)
		b.WantContent(what+" on gateway b", file, data)
		posixcheck.SameBytes(t, what+" on the mount", path, data)
	}
	must(t, os.Remove(path))
	if _, err := b.GetAttr(t.Context(), file); !errors.Is(err, nfsclient.ErrStale) {
		t.Errorf("the handle of a removed file: %v, want %v", err, nfsclient.ErrStale)
	}
}

// A gateway inside a server waits for its directory, and a standalone one explains why it fails.
func TestNFSStart(t *testing.T) {
	if harness.InNamespaces(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) {
		s.Nodes, s.Devices, s.TLS, s.ServerArgs = 1, 1, true, []string{"--export", "/data(insecure)", "--nfs-listen", "127.0.0.1"}
	})
	m := harness.Mount(t, c, "fuse")
	for role, want := range map[cfs.Role]string{cfs.RoleClient: "--role gateway", cfs.RoleGateway: "/data"} {
		token, err := c.Token(t.Context(), role, time.Minute)
		must(t, err)
		out, err := exec.CommandContext(t.Context(), harness.Binary(t), "nfs", "--server", c.Addrs()[0], "--export", "/data", "--listen", "127.0.0.1:0",
			"--token", token, "--identity-dir", t.TempDir(), "--state-dir", t.TempDir()).CombinedOutput()
		if t.Logf("%s", out); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("role %v: %v, want a failure that names %q", role, err, want)
		}
	}
	must(t, errors.Join(os.Mkdir(m.Point+"/data", 0o755), posixcheck.WriteFile(m.Point+"/data/f", []byte("text"))))
	testkit.Eventually(t, "the gateway is announced", func() bool { return strings.Contains(harness.Admin(t, c, "status"), "127.0.0.1:2049") })
	u := harness.DialNFS(t, "127.0.0.1:2049", "/data")
	file, _, err := u.Lookup(t.Context(), u.Root, "f")
	must(t, err)
	u.WantContent("a file from the mount", file, []byte("text"))
	if _, err := u.Remove(t.Context(), u.Root, "f"); !errors.Is(err, nfsclient.ErrAcces) {
		t.Errorf("root removes a file although it is squashed: %v", err)
	}
	metrics, err := c.NodeMetrics(t.Context(), 1)
	if got := metrics["claudefs_nfs_bytes_total"]; err != nil || got != 4 {
		t.Errorf("the server's metrics count %v bytes over NFS (%v), want 4", got, err)
	}
}

// A local user must not be able to name another user with a user-space client.
func TestNFSRefusesUnprivilegedLoopbackClient(t *testing.T) {
	if harness.InNamespaces(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	g := harness.StartNFS(t, c, "default", "", "--export", "/")
	client, err := nfsclient.Dial(t.Context(), g.Addr)
	must(t, err)
	defer client.Close()
	if _, err := client.Mount(t.Context(), "/"); !errors.Is(err, nfsclient.ErrAcces) {
		t.Errorf("a mount from an unprivileged port: %v, want %v", err, nfsclient.ErrAcces)
	}
	// A handle is valid on every gateway, so MOUNT alone must not be the guard.
	root := harness.DialNFS(t, harness.StartNFS(t, c, "insecure", "", harness.ExportAll).Addr, "/").Root
	if _, err := client.GetAttr(t.Context(), root); !errors.Is(err, nfsclient.ErrAcces) {
		t.Errorf("GETATTR from an unprivileged port: %v, want %v", err, nfsclient.ErrAcces)
	}
}

func TestNFSDemoUp(t *testing.T) {
	if harness.InNamespaces(t) {
		return
	}
	dir := filepath.Join(harness.TempDir(t), "up")
	harness.Output(t, harness.Binary(t), "demo", "up", "--dir", dir, "--with", "nfs", "--nodes", "1", "--devices", "1", "--device-size", "1GiB")
	c, err := cluster.Load(dir, nil)
	must(t, err)
	defer c.Destroy()
	env, err := os.ReadFile(dir + "/env")
	port := regexp.MustCompile(`export CFS_NFS_PORT=(\d+)\n`).FindSubmatch(env)
	if err != nil || port == nil {
		t.Fatalf("no CFS_NFS_PORT (%v) in:\n%s", err, env)
	}
	u := harness.DialNFS(t, "127.0.0.1:"+string(port[1]), "/")
	u.MustCreate(u.Root, "f")
	if st := posixcheck.Stat(t, dir+"/mnt/f"); st.Uid != 0 {
		t.Errorf("root's file belongs to %d", st.Uid)
	}
	harness.Output(t, harness.Binary(t), "demo", "down", "--dir", dir)
	if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) || c.NFSGateway("nfs").Alive() {
		t.Errorf("the directory or the gateway remains: %v", err)
	}
}

// Whatever a killed gateway has acknowledged is committed, except UNSTABLE writes, whose loss the
// verifier shows. Handles and directory cookies stay valid.
func TestNFSGatewayKilled(t *testing.T) {
	testkit.Long(t)
	if harness.InNamespaces(t) {
		return
	}
	ctx, c := t.Context(), startForNFS(t)
	m := harness.Mount(t, c, "fuse")
	g := harness.StartNFS(t, c, "a", "", harness.ExportAll)
	u := harness.DialNFS(t, g.Addr, "/")
	made, err := u.Mkdir(ctx, u.Root, "d", nfsclient.Mode(0o755))
	must(t, err)
	const files = 40
	dir, unseen := made.Handle, map[string]bool{}
	for i := range files {
		u.MustCreate(dir, fmt.Sprint(i))
		unseen[fmt.Sprint(i)] = true
	}
	var cursor nfsclient.Cursor
	listMore := func() {
		entries, err := u.ReadDir(ctx, dir, &cursor, 512, false)
		must(t, err)
		for _, e := range entries {
			if !unseen[e.Name] && e.Name != "." && e.Name != ".." {
				t.Fatalf("%q is listed twice", e.Name)
			}
			delete(unseen, e.Name)
		}
	}
	if listMore(); cursor.EOF {
		t.Fatal("the first reply has the whole listing")
	}
	data := posixcheck.Content(1, 300_000)
	committed, unstable := u.MustCreate(u.Root, "committed"), u.MustCreate(u.Root, "unstable")
	u.MustWrite(committed, data)
	u.MustCommit(committed)
	verifier := u.MustWrite(unstable, data)
	_, err = u.SetAttr(ctx, dir, nfsclient.Mode(0o700))
	must(t, err)
	_, err = u.Rename(ctx, u.Root, "d", u.Root, "renamed")
	must(t, err)

	killed := time.Now()
	u = restartNFS(t, g, g.Kill)
	// This fails on any error, such as a grace period's.
	u.WantContent("committed data", committed, data)
	t.Logf("first read %v after the kill", time.Since(killed))
	if u.MustCommit(unstable) == verifier {
		t.Error("the verifier is unchanged, so the client would not send its writes again")
	}
	if u.MustWrite(unstable, data) != u.MustCommit(unstable) {
		t.Error("the verifier changes without a restart")
	}
	for !cursor.EOF {
		listMore()
	}
	if len(unseen) > 0 {
		t.Errorf("the listing has skipped %v", unseen)
	}
	posixcheck.SameBytes(t, "the repeated write", m.Point+"/unstable", data)
	if st := posixcheck.Stat(t, m.Point+"/renamed"); st.Mode&0o777 != 0o700 {
		t.Errorf("the directory has mode %o, want 700", st.Mode&0o777)
	}
}

// A lock can be reclaimed after a crash and after a clean restart, but not once it has been free.
func TestNFSLockReclaim(t *testing.T) {
	testkit.Long(t)
	if harness.InNamespaces(t) {
		return
	}
	ctx, c := t.Context(), startForNFS(t)
	m := harness.Mount(t, c, "fuse")
	g := harness.StartNFS(t, c, "a", "", harness.ExportAll)
	u := harness.DialNFS(t, g.Addr, "/")
	lock := nfsclient.Lock{Host: "127.0.0.1", File: u.MustCreate(u.Root, "f"), PID: 1, Exclusive: true, State: 1}
	must(t, u.Lock(ctx, lock))
	tryFUSE := func() error {
		f := posixcheck.Open(t, m.Point+"/f", unix.O_RDWR, 0)
		defer f.Close()
		return harness.SetLock(f, unix.F_OFD_SETLK, unix.F_WRLCK)
	}
	lock.Reclaim = true
	for _, stop := range []func(){g.Kill, g.Stop} {
		u = restartNFS(t, g, stop)
		must(t, u.Lock(ctx, lock))
		posixcheck.WantErrno(t, "locking through FUSE after a reclaim", tryFUSE(), unix.EAGAIN)
	}
	testkit.Eventually(t, "the old sessions have ended", func() bool { return strings.Count(harness.Admin(t, c, "sessions"), "nfs@") == 1 })
	posixcheck.WantErrno(t, "locking through FUSE after the old sessions have ended", tryFUSE(), unix.EAGAIN)

	u = restartNFS(t, g, func() {
		g.Kill()
		testkit.Eventually(t, "FUSE gets the killed gateway's lock", func() bool { return tryFUSE() == nil })
	})
	var status nfsclient.LockStatus
	if err := u.Lock(ctx, lock); !errors.As(err, &status) {
		t.Errorf("reclaiming a lock that another client has held: %v, want a refusal", err)
	}
	lock.Reclaim = false
	must(t, u.Lock(ctx, lock)) // A new lock does not wait for a grace period.
}
