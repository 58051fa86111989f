package nfs

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"net/rpc"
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
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// The test runs the packaged file unchanged, so the addresses and ports are those of the file.
const (
	keepalivedConf        = "../../packaging/keepalived.conf"
	floatingNFS           = "192.0.2.10"
	floatingS3            = "192.0.2.11"
	nfsHealthPort, s3Port = ":2050", ":9000"
)

// TestNFSKeepalived moves a floating address between two gateway machines, and back, while Linux
// clients hold locks. It runs in three processes, like TestNFSLinuxClient.
func TestNFSKeepalived(t *testing.T) {
	if *nfsKernel == "" {
		t.Skip("it needs a virtual machine: run hack/vm-test.sh nfs")
	}
	if os.Getenv(harness.StageEnv) == "guest" {
		runFailoverGuest(t)
	} else if !harness.InNamespaces(t) {
		serveFailoverGuest(t)
	}
}

func runFailoverGuest(t *testing.T) {
	host, err := rpc.Dial("tcp", harness.HostControlAddr)
	must(t, err)
	defer host.Close()
	g := harness.Guest{Host: host}
	files := map[string]*os.File{}
	for _, version := range []string{"3", "4.1"} {
		point, name := "/mnt/v"+version, "v"+version
		must(t, os.MkdirAll(point, 0o755))
		harness.Output(t, "mount", "-t", "nfs", "-o", "proto=tcp,vers="+version, nfsHostName+":/data", point)
		files[name] = posixcheck.Open(t, filepath.Join(point, name), unix.O_RDWR|unix.O_CREAT, 0o644)
		must(t, harness.SetLock(files[name], unix.F_SETLK, unix.F_WRLCK))
		g.Call(t, "StartWaiter", name, nil)
	}
	var want []byte
	write := func(flush func(*os.File) error) {
		t.Helper()
		piece := posixcheck.Content(uint64(len(want)), 300_000)
		want = append(want, piece...)
		for _, f := range files {
			_, err := f.Write(piece)
			must(t, errors.Join(err, flush(f)))
		}
	}
	// This sends UNSTABLE writes, and no COMMIT.
	unstable := func(f *os.File) error {
		return unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER)
	}
	checkData := func() {
		t.Helper()
		for name := range files {
			var got [sha256.Size]byte
			g.Call(t, "Sum", name, &got)
			if got != sha256.Sum256(want) {
				t.Errorf("%s: FUSE reads other data than NFS has synced", name)
			}
		}
	}

	t.Log("the active machine is cut off while the clients write")
	write((*os.File).Sync)
	write(unstable)
	g.Call(t, "CutOff", true, nil)
	write((*os.File).Sync)
	g.Call(t, "AwaitTakeover", true, nil)
	g.Call(t, "Reconnect", true, nil)
	g.Call(t, "OutlastGrace", true, nil)
	checkData()

	t.Log("the other machine dies while the clients are idle")
	g.Call(t, "Kill", true, nil)
	g.Call(t, "AwaitTakeover", true, nil)
	g.Call(t, "OutlastGrace", true, nil)
	write((*os.File).Sync)
	checkData()

	for _, f := range files {
		must(t, harness.SetLock(f, unix.F_SETLK, unix.F_UNLCK))
		g.Call(t, "AwaitWaiter", true, nil)
	}
}

// gatewayMachine is a network namespace with an NFS gateway, an S3 gateway and keepalived.
type gatewayMachine struct {
	name      string // of the host, the namespace and its port on the bridge
	addr      string
	dir       string
	processes []*exec.Cmd
}

// ip runs ip(8) with formatted arguments.
func ip(t *testing.T, format string, args ...any) {
	t.Helper()
	harness.Output(t, "ip", strings.Fields(fmt.Sprintf(format, args...))...)
}

func startGatewayMachine(t *testing.T, c *cluster.Cluster, name, addr string) *gatewayMachine {
	m := &gatewayMachine{name: name, addr: addr, dir: t.TempDir()}
	ip(t, "netns add %s", name)
	ip(t, "link add %s up master br0 type veth peer name eth0 netns %[1]s", name)
	ip(t, "-n %s addr add %s/24 dev eth0", name, addr)
	ip(t, "-n %s link set eth0 up", name)
	ip(t, "-n %s link set lo up", name)
	ip(t, "-n %s route add default via %s", name, harness.HostIP)
	t.Cleanup(func() {
		m.kill()
		if t.Failed() {
			t.Logf("%s:\n%s", name, cluster.Tail(m.dir+"/log", 60))
		}
	})
	s3, err := cluster.S3Binary(harness.Binary(t))
	must(t, err)
	for i, argv := range [][]string{
		{harness.Binary(t), "nfs", "--service", "nfs-1", "--listen", floatingNFS, "--health", nfsHealthPort, "--export", nfsExport},
		{s3, "--export", "/data"},
	} {
		token := strings.TrimSpace(harness.Admin(t, c, "token", "create", "--role", "gateway", "--service", "nfs-1"))
		m.start(t, append(argv, "--server", c.Addrs()[0], "--token", token, "--identity-dir", fmt.Sprint(m.dir, "/identity", i))...)
	}
	conf, err := filepath.Abs(keepalivedConf)
	must(t, err)
	m.start(t, "keepalived", "--dont-fork", "--log-console", "--no-syslog", "--vrrp", "--use-file", conf,
		"--pid", m.dir+"/main.pid", "--vrrp_pid", m.dir+"/vrrp.pid")
	return m
}

// start runs a command in its own PID namespace, so that its children die with it.
func (m *gatewayMachine) start(t *testing.T, argv ...string) {
	log, err := os.OpenFile(m.dir+"/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	must(t, err)
	defer log.Close()
	cmd := exec.Command("ip", append([]string{"netns", "exec", m.name, "unshare", "--uts", "--pid", "--kill-child", "sh", "-c", `hostname "$0" && "$@"; exit`, m.name}, argv...)...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	m.processes = append(m.processes, cmd)
}

func (m *gatewayMachine) kill() {
	for _, cmd := range m.processes {
		_ = cmd.Process.Kill() // It may have exited.
		_ = cmd.Wait()
	}
	m.processes = nil
}

func (m *gatewayMachine) has(addr string) bool {
	out, _ := exec.Command("ip", "-n", m.name, "-o", "addr", "show", "to", addr).Output()
	return len(out) > 0
}

func isHealthy(hostPort string) bool {
	return exec.Command("curl", "--fail", "--noproxy", "*", "--max-time", "2", "http://"+hostPort+"/_health").Run() == nil
}

// failoverHost lets the guest break the gateways' machines, and wait for locks on the FUSE mount.
type failoverHost struct {
	*harness.Host
	active, standby *gatewayMachine
	tookOver        time.Time
	granted         chan error // has the result of each waiter
}

// await is testkit.Eventually for the goroutine that serves the guest.
func await(what string, done func() bool) error {
	for deadline := time.Now().Add(testkit.Timeout); !done(); time.Sleep(250 * time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("timed out waiting until %s", what)
		}
	}
	return nil
}

// StartWaiter starts to wait for the lock of a file.
func (h *failoverHost) StartWaiter(name string, _ *bool) error {
	var locked bool
	if err := h.Lock(name, &locked); err != nil || locked {
		return fmt.Errorf("lock of %s, which NFS holds: granted %v, error %v", name, locked, err)
	}
	f := h.Files[name]
	go func() { h.granted <- harness.SetLock(f, unix.F_OFD_SETLKW, unix.F_WRLCK) }()
	return nil
}

// AwaitWaiter waits until one waiter has its lock.
func (h *failoverHost) AwaitWaiter(bool, *bool) error {
	if err := await("a waiter has the released lock", func() bool { return len(h.granted) > 0 }); err != nil {
		return err
	}
	return <-h.granted
}

// CutOff takes the active machine off the bridge. Its link stays up, so it gets no notice.
func (h *failoverHost) CutOff(bool, *bool) error {
	return exec.Command("ip", "link", "set", h.active.name, "nomaster").Run()
}

// Kill makes the active machine vanish without closing its connections.
func (h *failoverHost) Kill(bool, *bool) error {
	defer h.active.kill()
	return h.CutOff(true, nil)
}

// AwaitTakeover waits until the standby serves both addresses, and exchanges the roles.
func (h *failoverHost) AwaitTakeover(bool, *bool) error {
	h.active, h.standby = h.standby, h.active
	err := await(h.active.name+" serves both addresses", func() bool {
		return h.active.has(floatingNFS) && h.active.has(floatingS3) && isHealthy(floatingS3+s3Port) &&
			exec.Command("ip", "netns", "exec", h.active.name, "bash", "-c", ": </dev/tcp/"+floatingNFS+"/2049").Run() == nil
	})
	h.tookOver = time.Now()
	return err
}

// Reconnect ends CutOff, and waits until that machine is a standby.
func (h *failoverHost) Reconnect(bool, *bool) error {
	m := h.standby
	passive := func() bool { return !m.has(floatingNFS) && !m.has(floatingS3) }
	return errors.Join(
		await(m.name+" has given up the addresses", passive),
		exec.Command("ip", "link", "set", m.name, "master", "br0").Run(),
		await(m.name+" is healthy", func() bool { return isHealthy(m.addr+nfsHealthPort) && isHealthy(m.addr+s3Port) }))
}

// OutlastGrace waits until a lock that was not reclaimed would have gone to its waiter. It fails if
// a waiter returns, or if the address moves.
func (h *failoverHost) OutlastGrace(bool, *bool) error {
	for ; time.Since(h.tookOver) < cfs.ServiceGrace+10*time.Second; time.Sleep(time.Second) {
		if !h.active.has(floatingNFS) {
			return fmt.Errorf("%s has lost the address", h.active.name)
		}
		if len(h.standby.processes) > 0 && h.standby.has(floatingNFS) {
			return fmt.Errorf("%s has taken the address back", h.standby.name)
		}
	}
	if len(h.granted) > 0 {
		return fmt.Errorf("a waiter returned while NFS held its lock; its error: %v", <-h.granted)
	}
	return nil
}

// serveFailoverGuest is the second process. It routes between the cluster's network and a bridge
// that has the guest and the gateways' machines.
func serveFailoverGuest(t *testing.T) {
	ip(t, "link add br0 up address 02:00:00:00:00:01 type bridge")
	ip(t, "addr add %s/24 dev br0", harness.HostIP)
	ip(t, "tuntap add tap0 mode tap")
	ip(t, "link set tap0 up master br0")
	must(t, os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0))
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices, s.TLS, s.Namespaces = 1, 1, true, true })
	router := netip.MustParseAddrPort(c.Addrs()[0]).Addr().As4()
	router[3] = 254 // This machine has that address in the cluster's network.
	harness.Output(t, "nsenter", "--net", "--target", strconv.Itoa(c.PID(1)), "ip", "route", "add", "default", "via", netip.AddrFrom4(router).String())
	m, err := c.Mount(t.Context(), "fuse", "--sync-names")
	must(t, err)
	h := &failoverHost{
		Host:    &harness.Host{T: t, Cluster: c, Dir: filepath.Join(m.Point, "data"), Files: map[string]*os.File{}},
		granted: make(chan error, 2),
	}
	defer h.CloseFiles()
	must(t, os.Mkdir(h.Dir, 0o755))

	// The first machine has the higher address, which wins an election.
	h.standby = startGatewayMachine(t, c, "gateway-1", "192.0.2.21")
	must(t, h.AwaitTakeover(true, nil))
	h.standby = startGatewayMachine(t, c, "gateway-2", "192.0.2.20")

	harness.ServeGuestCalls(t, h)
	vm := harness.StageCommand(t, "guest", "../../hack/vm.sh", "--kernel", *nfsKernel, "--nvme", "0", "--tap", "tap0", "--memory", "1024", "--timeout", "900",
		"--modules", "nfsv3,nfsv4,nfs_layout_flexfiles", "--", "../../hack/vm-nfs-client.sh", harness.GuestIP+"/24", floatingNFS, nfsHostName)
	vm.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	must(t, vm.Run())
}
