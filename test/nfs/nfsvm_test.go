package nfs

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestNFSLinuxClient runs in three processes. The first starts the second in new network and mount
// namespaces. The second runs the cluster and the gateways, and boots a virtual machine on a tap
// device. The third is in that machine: it mounts the gateways, and calls the second as an nfsHost.

var (
	nfsKernel = flag.String("nfs.kernel", "", "kernel series, such as 6.1, whose NFS client TestNFSLinuxClient boots")
	nfsCthon  = flag.String("nfs.cthon", "", "directory of a built Connectathon suite, which TestNFSLinuxClient then runs instead of its own checks")
)

const (
	nfsHostName = "storage-a-1"
	nfsExport   = "/data " + harness.GuestIP + "(no_root_squash)"
	// The gateway inside the server has port 2049. The one on nfsPlainPort grants no layouts.
	nfsPlainPort, nfsThirdPort = "2050", "2051"
)

func TestNFSLinuxClient(t *testing.T) {
	if *nfsKernel == "" {
		t.Skip("it needs a virtual machine: run hack/vm-test.sh nfs")
	}
	if _, err := os.Stat(*nfsCthon + "/basic/test1"); *nfsCthon != "" && err != nil {
		t.Fatalf("Connectathon is not built: run make in its directory: %v", err)
	}
	if os.Getenv(harness.StageEnv) == "guest" {
		runNFSGuest(t)
	} else if !harness.InNamespaces(t) {
		serveNFSGuest(t)
	}
}

// nfsHost also lets the guest configure the gateway inside the server.
type nfsHost struct {
	*harness.Host
	etc string
}

// Reload starts to replace the exports.
func (h nfsHost) Reload(exports string, _ *bool) error {
	if err := writeExports(h.etc, exports); err != nil {
		return err
	}
	pid := h.Cluster.PID(1)
	if pid <= 0 {
		return syscall.ESRCH
	}
	return syscall.Kill(pid, syscall.SIGHUP)
}

func writeExports(etc, exports string) error {
	return os.WriteFile(etc+"/server.toml", fmt.Appendf(nil, "export = [%q]\nnfs-advertise = %q\n", exports, harness.HostIP), 0o644)
}

// serveNFSGuest is the second process.
func serveNFSGuest(t *testing.T) {
	harness.AddGuestTap(t)
	etc := t.TempDir()
	must(t, writeExports(etc, nfsExport))
	c := harness.Start(t, func(s *cluster.Spec) {
		s.Nodes, s.Devices, s.Encrypt, s.Env = 1, 1, true, []string{"CFS_NO_CONFIG=", "CFS_CONFIG_DIR=" + etc}
		harness.EndSilentSessions(s)
	})
	m, err := c.Mount(t.Context(), "fuse", "--sync-names")
	must(t, err)
	host := &harness.Host{T: t, Cluster: c, Dir: filepath.Join(m.Point, "data"), Files: map[string]*os.File{}}
	defer host.CloseFiles()
	must(t, os.Mkdir(host.Dir, 0o755))
	must(t, os.Mkdir(m.Point+"/team", 0o755))
	// The entries are u::rwx, g::rwx and o::rx.
	teamACL := posixcheck.ACLBytes([3]uint32{0x01, 7}, [3]uint32{0x04, 7}, [3]uint32{0x20, 5})
	must(t, syscall.Setxattr(m.Point+"/team", cfs.XattrACLDefault, teamACL, 0))
	host.Metrics = []string{
		c.MetricsAddrs()[0],
		harness.StartNFS(t, c, "plain", harness.HostIP+":"+nfsPlainPort, "--export", nfsExport, "--pnfs", "off").Metrics,
		harness.StartNFS(t, c, "third", harness.HostIP+":"+nfsThirdPort, "--export", nfsExport).Metrics,
	}
	testkit.Eventually(t, "the server's gateway is announced", func() bool {
		return strings.Contains(harness.Admin(t, c, "status"), harness.HostIP+":2049")
	})

	harness.ServeGuestCalls(t, nfsHost{host, etc})
	limit := "600"
	if *nfsCthon != "" {
		limit = "3000"
	}
	vm := harness.StageCommand(t, "guest", "../../hack/vm.sh", "--kernel", *nfsKernel, "--nvme", "0", "--tap", "tap0", "--memory", "1024", "--timeout", limit,
		"--modules", "nfsv3,nfsv4,nfs_layout_flexfiles", "--", "../../hack/vm-nfs-client.sh", harness.GuestIP+"/24", harness.HostIP, nfsHostName)
	vm.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	must(t, vm.Run())
}
