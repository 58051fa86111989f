package clients

import (
	"fmt"
	"net"
	"net/rpc"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/patience"
)

const (
	// smbPasswordEnv passes the share's password to the guest.
	smbPasswordEnv = "CLAUDEFS_TEST_SMB_PASSWORD"
	// guestModules includes the ciphers, because the guest's kernel cannot load modules on demand.
	guestModules = "nfsv3,nfsv4,cifs,nls_utf8,cmac,ccm,gcm,ctr,ecb,ghash-generic,sha512_generic"
)

// nfsMounts has a gateway's port and the options that reach it. All other options are defaults.
var nfsMounts = map[patience.Client]struct{ port, options string }{
	patience.NFS3: {"2050", "vers=3,proto=tcp,port=2050,mountport=2050"},
	patience.NFS4: {"2051", "vers=4.1,port=2051"},
}

// guestCall is the argument of guest.Call. It is an alias, because package rpc refuses unexported
// types.
type guestCall = struct {
	Client patience.Client
	Kind   patience.Kind
	Path   string
}

// bootGuest starts the gateways of the kernel's clients, and the virtual machine that mounts them.
func (h host) bootGuest() (programs []*patience.Program) {
	t := h.t
	for _, m := range nfsMounts {
		// With pNFS, one client would use both gateways, and so both rate limits.
		harness.StartNFS(t, h.cluster, "nfs-"+m.port, harness.HostIP+":"+m.port, "--pnfs", "off", "--export", "/"+top+" "+harness.GuestIP+"(no_root_squash)")
	}
	smb := h.startSMB("cifs", harness.HostIP+":445")
	listener, err := net.Listen("tcp", harness.HostControlAddr)
	must(t, err)
	defer listener.Close()

	vm := harness.StageCommand(t, "guest", "../../hack/vm.sh", "--kernel", *kernel, "--nvme", "0", "--tap", "tap0", "--memory", "1024", "--timeout", "1500",
		"--modules", guestModules, "--", "../../hack/vm-nfs-client.sh", harness.GuestIP+"/24", harness.HostIP, "storage")
	vm.Env = append(vm.Env, smbPasswordEnv+"="+smb.Password)
	vm.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	ended := make(chan error, 1)
	go func() {
		ended <- vm.Run()
		listener.Close() // A guest that fails early never connects.
	}()
	t.Cleanup(func() { must(t, <-ended) })
	conn, err := listener.Accept()
	must(t, err)
	server := rpc.NewClient(conn)
	t.Cleanup(func() { server.Close() }) // This ends the guest.

	for _, client := range []patience.Client{patience.NFS3, patience.NFS4, patience.CIFS} {
		programs = append(programs, patience.NewProgram(client, bounded(func(kind patience.Kind, path string) error {
			return remoteError(server.Call("Guest.Call", guestCall{client, kind, path}, new(bool)))
		})))
	}
	return programs
}

// guest has the mount point of each client in the virtual machine.
type guest map[patience.Client]string

// Call makes one call of a program.
func (g guest) Call(c guestCall, _ *bool) error {
	return systemCalls(c.Kind, filepath.Join(g[c.Client], c.Path))
}

// runGuest mounts the gateways, and serves the host's calls until the host hangs up.
func runGuest(t *testing.T) {
	g := guest{patience.CIFS: t.TempDir()}
	options := fmt.Sprintf("vers=3.1.1,ip=%s,iocharset=utf8,username=%s,password=%s", harness.HostIP, cluster.SMBUser, os.Getenv(smbPasswordEnv))
	must(t, unix.Mount("//"+harness.HostIP+"/"+top, g[patience.CIFS], "cifs", 0, options))
	for client, m := range nfsMounts {
		g[client] = t.TempDir()
		harness.Output(t, "mount", "-t", "nfs", "-o", m.options, harness.HostIP+":/"+top, g[client])
	}
	for _, point := range g {
		t.Cleanup(func() { must(t, unix.Unmount(point, unix.MNT_DETACH)) })
	}
	server := rpc.NewServer()
	must(t, server.RegisterName("Guest", g))
	conn, err := net.Dial("tcp", harness.HostControlAddr)
	must(t, err)
	server.ServeConn(conn)
}
