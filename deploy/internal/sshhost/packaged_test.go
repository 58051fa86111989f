package sshhost

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/deploy/internal/machinetest"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/testkit"
)

const packaging = "../../../packaging/"

func copyFile(t *testing.T, m *machinetest.Machine, from, to, mode string) {
	data, err := os.ReadFile(from)
	must(t, err)
	m.Shell(string(data), `install -D -m "$2" /dev/stdin "$1"`, to, mode)
}

func installUnits(t *testing.T, m *machinetest.Machine) {
	for _, unit := range []string{"server", "conduit", "nfs", "s3", "mgmt", "mount@"} {
		name := "claudefs-" + unit + ".service"
		copyFile(t, m, packaging+name, "/run/systemd/system/"+name, "644")
	}
	copyFile(t, m, packaging+"dev/claudefs-dev-watch.service", "/run/systemd/system/claudefs-dev-watch.service", "644")
}

func installPrograms(t *testing.T, m *machinetest.Machine) {
	for _, name := range []string{"cfs", "cfs-s3", "cfs-conduit"} {
		copyFile(t, m, filepath.Join(machinetest.Need(t, "AWS_TEST_BIN"), name), "/usr/local/bin/"+name, "755")
	}
}

// awaitProcess waits until a service is ready in a process other than old.
func awaitProcess(t *testing.T, h *Host, name string, old int) {
	t.Helper()
	testkit.Eventually(t, name+" is running", func() bool {
		s := statuses(t, h)[name]
		return s.State == provider.Running && s.PID != old && s.PID != 0
	})
}

func statuses(t *testing.T, h *Host) map[string]provider.ServiceStatus {
	all, err := h.Services(t.Context())
	must(t, err)
	return all
}

// TestPackagedUnits runs the real programs in their packaged units. No supervisor helps systemd.
func TestPackagedUnits(t *testing.T) {
	m, target := boot(t, "127.0.0.2")
	h, ctx := newHost(t, target), t.Context()
	installUnits(t, m)
	installPrograms(t, m)
	const server = " --server " + topology.AdminSocket
	services := [][2]string{
		{topology.ServerService, "cfs server --cluster-id lab --node-id 1 --listen 127.0.0.2:9400 --device-size 256MiB --data-dir " + topology.DataDir},
		{topology.MountService, "cfs mount --foreground " + topology.FUSEMount},
		{topology.NFSService, "cfs nfs --export /" + server},
		{topology.S3Service, "cfs-s3 --export /" + server},
		{topology.MgmtService, "cfs mgmt" + server},
		{topology.ConduitService, "cfs-conduit --site-local site-a:9401 --site-remote site-b:9401"},
	}
	for _, svc := range services {
		must(t, h.Install(ctx, provider.Service{Name: svc[0], Args: strings.Fields(svc[1])}))
		must(t, h.Start(ctx, svc[0]))
		awaitProcess(t, h, svc[0], 0)
	}
	sum := m.Shell("", `head -c 1M /dev/urandom | tee "$1/file" | sha256sum; sync "$1/file"`, topology.FUSEMount)
	var log strings.Builder
	if must(t, h.Logs(ctx, topology.MountService, 50, false, &log)); !strings.Contains(log.String(), topology.FUSEMount) {
		t.Errorf("the mount's log is %q", &log)
	}

	// The watchdog sends this signal.
	for _, svc := range services {
		old := statuses(t, h)[svc[0]].PID
		must(t, h.Signal(ctx, svc[0], syscall.SIGABRT))
		awaitProcess(t, h, svc[0], old)
	}
	if got := m.Shell("", `sha256sum <"$1/file"`, topology.FUSEMount); got != sum {
		t.Errorf("after the restarts, the file has the sum %s, want %s", got, sum)
	}

	// An upgrade replaces the programs, and runs the package's script and then needrestart.
	const exemption, needrestart = "/etc/needrestart/conf.d/claudefs.conf", "needrestart -l -r a"
	before := statuses(t, h)
	installPrograms(t, m)
	copyFile(t, m, packaging+"needrestart.conf", exemption, "644")
	copyFile(t, m, packaging+"reload-units.sh", "/run/postinst", "755")
	out := m.Shell("", "/run/postinst; "+needrestart)
	if after := statuses(t, h); !maps.Equal(after, before) {
		t.Errorf("the upgrade changed the services from %v to %v:\n%s", before, after, out)
	}
	// The control: without the exemption, needrestart restarts them.
	m.Shell("", "rm "+exemption+"; "+needrestart)
	awaitProcess(t, h, topology.ServerService, before[topology.ServerService].PID)
}

// TestPackagedMountSurvivesCrash runs the mount's unit without a drop-in.
func TestPackagedMountSurvivesCrash(t *testing.T) {
	m, target := boot(t, "127.0.0.2")
	h := newHost(t, target)
	installUnits(t, m)
	copyFile(t, m, filepath.Join(machinetest.Need(t, "AWS_TEST_BIN"), "cfs"), "/usr/local/bin/cfs", "755")
	const server = "cfs server --cluster-id lab --node-id 1 --listen 127.0.0.2:9400 --device-size 256MiB --data-dir " + topology.DataDir
	must(t, h.Install(t.Context(), provider.Service{Name: topology.ServerService, Args: strings.Fields(server)}))
	must(t, h.Start(t.Context(), topology.ServerService))
	awaitProcess(t, h, topology.ServerService, 0)
	t.Log(m.Shell(`
unit=claudefs-mount@mnt-kept
systemctl start $unit
cd /mnt/kept
for signal in KILL ABRT; do
	echo $signal >synced
	sync synced
	(
		exec 3<synced 4>written
		pid=$(systemctl show -P MainPID $unit) SECONDS=0
		kill -$signal $pid
		while [ -d /proc/$pid ]; do sleep 0.1; done
		[ "$(cat synced - <&3)" = $signal$'\n'$signal ]
		echo "read $SECONDS s after SIG$signal"
		# The descriptor had no uncommitted writes, so it still works.
		echo kept >&4
		sync written
		[ "$(cat written)" = kept ]
	)
	systemctl start $unit
	systemctl reload $unit
done
echo unsynced >last
cd /
systemctl stop $unit
[[ $(</proc/mounts) != */mnt/kept* ]]
systemctl start $unit
grep unsynced /mnt/kept/last
[ "$(journalctl -u $unit | grep -c 'serving the mount of a daemon that has exited')" = 2 ]
`, "timeout -s KILL 60 bash -eux"))
}
