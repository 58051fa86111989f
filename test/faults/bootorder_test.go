package faults

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const roomServers = "storage-1,storage-2,storage-3"

// machineRoom is a cluster in a private network whose parts can be switched on one by one. The
// first of its two name servers never responds.
type machineRoom struct {
	t       *testing.T
	dir     string
	namesUp atomic.Bool
	token   string
	units   sync.WaitGroup
}

// roomPart is a part that a power cut takes away.
type roomPart struct {
	name    string
	on, off func()
}

func (r *machineRoom) path(name ...any) string { return filepath.Join(r.dir, fmt.Sprint(name...)) }

func (r *machineRoom) startNameServers() {
	for name, text := range map[string]string{
		"resolv.conf": "nameserver 127.0.0.2\nnameserver 127.0.0.3\n", "nsswitch.conf": "hosts: dns\n",
	} {
		must(r.t, os.WriteFile(r.path(name), []byte(text), 0o644))
		target, err := os.Readlink("/etc/" + name)
		if _, missing := os.Stat("/etc/" + name); err == nil && missing != nil && strings.Contains(target, "/run/") {
			// The link leads into the test's own /run.
			must(r.t, os.MkdirAll(filepath.Dir(filepath.Join("/", target)), 0o755))
			must(r.t, os.WriteFile(filepath.Join("/", target), nil, 0o644))
		}
		must(r.t, unix.Mount(r.path(name), "/etc/"+name, "", unix.MS_BIND, ""))
	}
	var last net.PacketConn
	for _, addr := range []string{"127.0.0.2:53", "127.0.0.3:53"} {
		conn, err := net.ListenPacket("udp", addr)
		must(r.t, err)
		r.t.Cleanup(func() { conn.Close() })
		last = conn
	}
	go r.serveNames(last)
}

// serveNames resolves storage-N to 192.0.2.N.
func (r *machineRoom) serveNames(conn net.PacketConn) {
	for buf := make([]byte, 1500); ; {
		size, peer, err := conn.ReadFrom(buf)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if m.Unpack(buf[:size]) != nil || !r.namesUp.Load() {
			continue
		}
		m.Response, m.Authoritative, m.Additionals = true, true, nil
		q, n := m.Questions[0], byte(0)
		if _, err := fmt.Sscanf(q.Name.String(), "storage-%d.", &n); err == nil && q.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: [4]byte{192, 0, 2, n}},
			}}
		}
		if reply, err := m.Pack(); err == nil {
			_, _ = conn.WriteTo(reply, peer) // The client asks again.
		}
	}
}

// runServer restarts a server as its unit does, until the power fails.
func (r *machineRoom) runServer(power context.Context, n int) {
	for ; power.Err() == nil; time.Sleep(500 * time.Millisecond) {
		cmd := exec.CommandContext(power, harness.Binary(r.t), "server", "--cluster-id=lab", fmt.Sprint("--node-id=", n),
			"--seed-nodes="+roomServers, "--bootstrap-token=0123456789abcdef", fmt.Sprint("--listen=storage-", n), "--metrics-http=off",
			"--data-dir="+r.path("data-", n), "--device="+r.path("drives/", n))
		out, _ := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() == 2 || r.t.Failed() {
			r.t.Errorf("server %d: %v\n%s", n, cmd.ProcessState, out)
			return
		}
	}
}

// parts returns the parts in the worst order: each comes before all that it depends on.
func (r *machineRoom) parts(power context.Context) []roomPart {
	t := r.t
	var servers, networks, drives []roomPart
	for n := 1; n <= 3; n++ {
		ip := func(verb string) func() {
			return func() { harness.Output(t, "ip", "addr", verb, fmt.Sprint("192.0.2.", n), "dev", "lo") }
		}
		move := func(from, to string) func() { return func() { must(t, os.Rename(r.path(from, n), r.path(to, n))) } }
		servers = append(servers, roomPart{fmt.Sprint("server ", n), func() { r.units.Go(func() { r.runServer(power, n) }) }, r.units.Wait})
		networks = append(networks, roomPart{fmt.Sprint("network ", n), ip("add"), ip("del")})
		drives = append(drives, roomPart{fmt.Sprint("drive ", n), move("absent-", "drives/"), move("drives/", "absent-")})
	}
	names := roomPart{"name server", func() { r.namesUp.Store(true) }, func() { r.namesUp.Store(false) }}
	return slices.Concat(servers, []roomPart{names}, networks, drives)
}

// mount runs the command of an fstab line with the option bg.
func (r *machineRoom) mount() {
	_, warning, err := harness.RunCFS(r.t, "mount", r.path("mnt"), "--server="+roomServers, "--token="+r.token,
		"--identity-dir="+r.path("identity"), "--log-file="+r.path("mount.log"), "-o", "bg,timeout=3s")
	if err != nil {
		r.t.Fatalf("mount: %v: %s", err, warning)
	}
	if m := regexp.MustCompile(`process (\d+)`).FindStringSubmatch(warning); m != nil {
		pid, _ := strconv.Atoi(m[1])
		daemon, _ := os.FindProcess(pid)
		r.t.Cleanup(func() { _ = daemon.Kill() }) // It has exited unless the test failed.
	}
	if !r.namesUp.Load() {
		harness.WantText(r.t, warning, "lookup storage-")
	}
}

func (r *machineRoom) admin(args ...string) string {
	out, _, _ := harness.RunCFS(r.t, append([]string{"admin", "--server=unix:" + r.path("data-1/node.sock")}, args...)...)
	return strings.TrimSpace(out)
}

func (r *machineRoom) awaitHealthy() {
	var status string
	testkit.EventuallyWithin(r.t, 2*time.Minute, "a healthy cluster", func() bool {
		time.Sleep(500 * time.Millisecond)
		status = r.admin("status")
		return regexp.MustCompile(`(?s)HEALTH +healthy.*devices +3 of 3 up`).MatchString(status)
	}, func() string { return status })
}

// TestBootInAnyOrder installs a cluster, and then restores its power in the worst order and in
// random ones. It needs real processes, because the simulator has no resolver, exit status or mount
// command.
func TestBootInAnyOrder(t *testing.T) {
	testkit.Long(t)
	if harness.InNamespaces(t) {
		return
	}
	r := &machineRoom{t: t, dir: harness.TempDir(t)}
	harness.Shell(t, r.dir, "mkdir drives mnt && truncate -s 256M absent-1 absent-2 absent-3")
	r.startNameServers()
	t.Cleanup(r.units.Wait)
	t.Cleanup(func() { _ = unix.Unmount(r.path("mnt"), unix.MNT_DETACH) }) // after a failure
	rng, data := harness.NewRand(harness.NewSeed(t), 0), bytes.Repeat([]byte("power"), 1<<20)
	for boot := range 4 {
		power, cut := context.WithCancel(t.Context())
		order := r.parts(power)
		if boot > 0 {
			order = slices.Insert(order, 0, roomPart{name: "client", on: r.mount})
		}
		if boot != 1 {
			rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		}
		for _, part := range order {
			t.Logf("boot %d: %s", boot, part.name)
			part.on()
			time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
		}
		r.awaitHealthy()
		if boot == 0 { // The client enrols in the next boot, when it is the first to start.
			r.token = r.admin("token", "create", "--role=client")
		} else {
			r.checkMount(boot, data)
		}
		cut()
		for _, part := range r.parts(power) {
			part.off()
		}
	}
}

// checkMount waits for the mount, adds a file, reads those of all boots, and unmounts.
func (r *machineRoom) checkMount(boot int, data []byte) {
	testkit.EventuallyWithin(r.t, time.Minute, "the mount", func() bool {
		_, found, _ := mountinfo.At(r.path("mnt"))
		return found
	}, func() string { return harness.Output(r.t, "cat", r.path("mount.log")) })
	must(r.t, os.WriteFile(r.path("mnt/", boot), data, 0o644))
	for n := 1; n <= boot; n++ {
		if got, err := os.ReadFile(r.path("mnt/", n)); err != nil || !bytes.Equal(got, data) {
			r.t.Errorf("the file of boot %d has the wrong content, error %v", n, err)
		}
	}
	harness.Output(r.t, harness.Binary(r.t), "umount", r.path("mnt"))
}
