package nfs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ports/porttest"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// service is a cfs command with its own configuration file and log.
type service struct {
	t           *testing.T
	cmd         *exec.Cmd
	config, log string
}

// startService runs a command. With asUnit, its environment is that of a systemd unit.
func startService(t *testing.T, asUnit bool, config string, args ...string) *service {
	dir := t.TempDir()
	s := &service{t, exec.Command(harness.Binary(t), args...), filepath.Join(dir, args[0]+".toml"), filepath.Join(dir, "log")}
	must(t, os.WriteFile(s.config, []byte(config), 0o600))
	log, err := os.Create(s.log)
	must(t, err)
	defer log.Close()
	if s.cmd.Stderr, s.cmd.Env = log, []string{"CFS_CONFIG_DIR=" + dir}; asUnit {
		s.cmd.Env = append(s.cmd.Env, "NOTIFY_SOCKET="+filepath.Join(dir, "notify"))
	}
	must(t, s.cmd.Start())
	t.Cleanup(func() {
		s.cmd.Process.Kill()
		if s.cmd.Wait(); t.Failed() {
			t.Logf("%s:\n%s", args[0], cluster.Tail(s.log, 15))
		}
	})
	return s
}

func (s *service) await(message string) {
	s.t.Helper()
	testkit.Eventually(s.t, "the log has "+message, func() bool { return strings.Contains(cluster.Tail(s.log, 100), message) })
}

func (s *service) reload(config, message string) {
	s.t.Helper()
	must(s.t, os.WriteFile(s.config, []byte(config), 0o600))
	must(s.t, s.cmd.Process.Signal(syscall.SIGHUP))
	s.await(message)
}

func TestNFSReload(t *testing.T) {
	if harness.InNamespaces(t) {
		return
	}
	const writable = `export = ["/(no_root_squash,insecure)", "/missing"]`
	addr, inner, outer := porttest.Addr(t), porttest.Addr(t), porttest.Addr(t)
	server := startService(t, true, "", "server", "--cluster-id=reload", "--node-id=1", "--tls=off", "--listen", addr,
		"--data-dir", harness.TempDir(t), "--device-size=256MiB", "--metrics-http=off", "--nfs-listen", inner)
	server.await("READY=1")
	server.reload(writable, "serving NFS")
	startGateway := func(asUnit bool, args ...string) *service {
		s := startService(t, asUnit, writable, append([]string{"nfs", "--tls=off", "--server", addr, "--state-dir", t.TempDir()}, args...)...)
		s.await("serving NFS")
		return s
	}
	for addr, s := range map[string]*service{inner: server, outer: startGateway(false, "--listen", outer)} {
		u := harness.DialNFS(t, addr, "/")
		s.reload(`export = "/(ro,typo)"`, "the previous ones still apply")
		u.MustCreate(u.Root, addr)
		s.reload(`export = "/(ro,insecure)"`, "exports=/(ro,insecure)")
		if _, err := u.Remove(t.Context(), u.Root, addr); err != nfsclient.ErrROFS {
			t.Errorf("a change after the reload: %v, want %v", err, nfsclient.ErrROFS)
		}
		s.reload("", "all clients are refused")
	}
	startGateway(true, "--listen", porttest.Addr(t), "--export=/").reload(writable, "--export on the command line overrides")
}
