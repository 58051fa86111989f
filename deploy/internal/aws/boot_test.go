package aws

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/cloudinit"
	"github.com/claudefs/claudefs/deploy/internal/machinetest"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/providertest"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/testkit"
)

func run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// realPackages returns a directory of debs with the real programs. Each has the version 1, and a
// file /usr/share/NAME with the given text. The "second" claudefs-samba needs another Samba.
func realPackages(t *testing.T, text string) string {
	dir := t.TempDir()
	run(t, "sh", "-ec", `cd "$1"
for name in claudefs claudefs-dev claudefs-samba; do
  mkdir -p $name/DEBIAN $name/usr/share $name/usr/bin $name/run/systemd/system
  printf 'Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n' $name >$name/DEBIAN/control
  echo "$3" >$name/usr/share/$name
  [ $name != claudefs-dev ] || { cp "$2/cfs-dev" $name/usr/bin; cp "$4" $name/run/systemd/system; }
  [ $name != claudefs ] || cp "$2/cfs" "$2/cfs-storaged" $name/usr/bin
  [ $name$3 != claudefs-sambasecond ] || echo "Depends: samba-libs (= 0)" >>$name/DEBIAN/control
  dpkg-deb -Znone --build $name ${name}_1_amd64.deb
done`, "sh", dir, machinetest.Need(t, "AWS_TEST_BIN"), text, value(filepath.Abs("../../../packaging/dev/claudefs-dev-watch.service"))(t))
	return dir
}

// boot starts a machine at the addresses of a new instance, and gives it the user data.
func boot(t *testing.T, p *Provider, node topology.Node, drive ...string) (*machinetest.Machine, provider.Instance) {
	inst := value(p.Create(t.Context(), node))(t)
	addrs := []string{inst.Addr.String()}
	if !node.Spot() {
		addrs = append(addrs, *value(p.describe(t.Context(), filter("instance-id", inst.ID)))(t)[0].PublicIpAddress)
	}
	m := machinetest.Start(t, addrs...)
	wantError(t, errorOf(p.Host(inst).Services(t.Context())), cfs.Unavailable, "host key")
	userData := userDataOf(t, p, inst)
	tools := strings.Fields(regexp.MustCompile(`TOOLS='(.*)'`).FindStringSubmatch(userData)[1])
	m.Shell(userData, readFile(t, "testdata/boot.sh"), append([]string{p.cfg.Endpoint, strings.Join(tools, ", ")}, drive...)...)
	return m, inst
}

// awaitBoot waits until a host is ready, or is unavailable for the given reason.
func awaitBoot(t *testing.T, h provider.Host, reason string) {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Minute); ; time.Sleep(time.Second) {
		_, err := h.Services(t.Context())
		if err == nil && reason == "" || reason != "" && strings.Contains(fmt.Sprint(err), reason) {
			return
		}
		if !errors.Is(err, cfs.Unavailable) || time.Now().After(deadline) {
			t.Fatalf("got %v, want %q", err, reason)
		}
	}
}

// command runs cfs-dev for the cluster, with none of this machine's AWS settings.
func command(t *testing.T, cfg Config, args ...string) string {
	t.Helper()
	return run(t, slices.Concat([]string{"env", "-i"}, testEnvironment(t.TempDir()),
		[]string{machinetest.Need(t, "AWS_TEST_BIN") + "/cfs-dev", "--provider", "aws", "--name", cfg.Name, "--region", cfg.Region, "--endpoint", cfg.Endpoint, "--dir", t.TempDir()},
		args)...)
}

func testEnvironment(home string) []string {
	return []string{"HOME=" + home, "CFS_NO_CONFIG=1", "AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test"}
}

// TestMotoBoot runs the user data of two instances in containers, with Debian's cloud-init, awscli,
// apt, sshd and systemd.
func TestMotoBoot(t *testing.T) {
	moto, ctx := startMoto(t), t.Context()
	cfg := testConfig(t, "test", moto)
	cfg.Packages = realPackages(t, "first")
	p, prices := open(t, cfg), pricesFile(t)
	empty := inventory(t, p)
	out := command(t, cfg, "up", "--dry-run", "--packages", cfg.Packages, "--ssh-from", "192.0.2.7", "--prices", prices)
	for _, want := range []string{`\$25.68 a day`, `fuse-io-uring +off`, ` passthrough +on`, `nvme-passthrough +on`, `over 1 GB/s +no +at most 0.130`, `USD a day +yes`} {
		if !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("the plan lacks %q:\n%s", want, out)
		}
	}
	wantStrings(t, "after --dry-run", inventory(t, p), empty...)
	must(t, p.Prepare(ctx, quiet))

	_, inst := boot(t, p, p.orchestrator())
	orchestrator := p.Host(inst)
	awaitBoot(t, orchestrator, "")
	providertest.Commands(t, orchestrator)

	image := filepath.Join(t.TempDir(), "drive")
	run(t, "mkfs.ext4", "-q", "-L", "precious", image, "256M")
	drive := run(t, "losetup", "--find", "--show", image)
	t.Cleanup(func() { run(t, "losetup", "--detach", drive) })
	m, inst := boot(t, p, cfg.Topology.Gateway(), drive, run(t, "stat", "-c", "%Hr:%Lr", drive))
	storage := p.Host(inst)
	awaitBoot(t, storage, "refusing to format "+drive+", which contains: ext4 precious")
	m.Shell("", `wipefs --all "$1"; systemctl restart cfs-dev-boot`, drive)
	awaitBoot(t, storage, "")
	// The server takes the raw drive from the host's settings, and the next boot keeps its data.
	providertest.Shell(t, storage, `cfs server --cluster-id lab --node-id 1 --listen 127.0.0.1:9400 --data-dir "$1" >/run/server.log 2>&1 &
timeout 60 sh -c 'until cfs admin status --json | grep /dev/claudefs-drive; do sleep 0.2; done'
kill $!; wait; cksum "$2" >/run/sum; cfs-dev-boot; cksum "$2" | cmp - /run/sum`, topology.DataDir, drive)
	got := command(t, cfg, "exec", "storage-a-1", "--", "sh", "-c",
		"hostname; readlink /dev/claudefs-drive; cat /usr/share/claudefs-samba; grep -c kept /etc/hosts; grep -om1 refusing "+topology.BootstrapLog)
	wantStrings(t, "through the jump host", strings.Fields(got), "storage-a-1", drive, "first", "1", "refusing")
	inside := slices.Concat([]string{"env"}, testEnvironment("/root"), []string{"cfs-dev"}, p.WatchArgs(), []string{"exec", "storage-a-1", "--", "hostname"})
	wantStrings(t, "from the orchestrator", strings.Fields(string(value(provider.Output(ctx, orchestrator, inside...))(t))), "storage-a-1")

	// No tag says that the cluster should be up, so the supervisor terminates the storage host.
	must(t, provider.WriteFile(ctx, orchestrator, "/run/prices", value(os.ReadFile(prices))(t)))
	must(t, orchestrator.Install(ctx, provider.Service{
		Name: topology.WatchService, Args: slices.Concat([]string{"cfs-dev", "watch", "--prices", "/run/prices"}, p.WatchArgs()),
		Env: testEnvironment("/root"), Notify: true, Watchdog: time.Minute, Restart: true,
	}))
	must(t, orchestrator.Start(ctx, topology.WatchService))
	watch := func() provider.ServiceStatus { return value(orchestrator.Services(ctx))(t)[topology.WatchService] }
	testkit.Eventually(t, "the supervisor", func() bool { return watch().State == provider.Running && len(listIDs(t, p)) == 1 })
	providertest.Gone(t, p.Host(inst))

	before := watch()
	must(t, p.Prepare(ctx, quiet))
	if after := watch(); after != before {
		t.Errorf("an unchanged build changed the supervisor from %+v to %+v", before, after)
	}
	p.cfg.Packages = realPackages(t, "second")
	must(t, p.Prepare(ctx, quiet))
	if got, after := providertest.Shell(t, orchestrator, "cat /usr/share/claudefs-dev"), watch(); got != "second" || after.State != provider.Running || after.PID == before.PID {
		t.Errorf("after an update, the build is the %s, and the supervisor has changed from %+v to %+v", got, before, after)
	}
	if out := m.Shell("", `"$@"`, cloudinit.UpdateCommand(p.prepared.build)...); !strings.Contains(out, "continuing without SMB") {
		t.Errorf("with a module for another Samba, the gateway host printed:\n%s", out)
	}
	command(t, cfg, "down", "--all")
	wantStrings(t, "after down --all", inventory(t, p), empty...)
}
