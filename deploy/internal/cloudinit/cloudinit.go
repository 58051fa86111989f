package cloudinit

import (
	_ "embed"
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// MaxBytes is EC2's limit for user data, before the Base64 encoding.
const MaxBytes = 16 << 10

// The packages of ClaudeFS. A build's archive has the file NAME.deb for each, but may lack
// SambaPackage and QueryPackage.
const (
	MainPackage  = "claudefs"
	DevPackage   = "claudefs-dev"
	SambaPackage = "claudefs-samba"
	QueryPackage = "claudefs-query"
)

const scriptPath = "/usr/local/sbin/cfs-dev-boot"

var (
	//go:embed boot.sh
	script string
	//go:embed cfs-dev-boot.service
	unit string
	//go:embed sshd.conf
	sshdConfig string
)

// Config describes one host.
type Config struct {
	Topology      *topology.Topology
	Node          topology.Node
	Region        string
	Bucket        string // has the object Build + ".tar"
	Build         string // the SHA-256 sum of that archive, in hexadecimal
	HostKeySecret string // the name of the secret with the private SSH host key
	AuthorizedKey string // root's public key, as in authorized_keys
}

// ReadyCommand returns a command that succeeds once the host is ready. Until then it prints the
// boot script's last messages.
func ReadyCommand() []string {
	return []string{"sh", "-c", "[ -e /run/cfs-dev-boot.done ] || { journalctl -q -o cat -n 3 _SYSTEMD_UNIT=cfs-dev-boot.service; exit 1; }"}
}

// UpdateCommand returns a command that installs another build on a ready host, and restarts its
// running services.
func UpdateCommand(build string) []string { return []string{scriptPath, "update", build} }

// Render returns the user data of a host.
func Render(c Config) ([]byte, error) {
	var out strings.Builder
	// Debian's image would rewrite /etc/hosts at each boot, and lose the cluster's names.
	fmt.Fprintf(&out, `#cloud-config
hostname: %[1]q
fqdn: %[1]q
manage_etc_hosts: false
disable_root: false
ssh_pwauth: false
ssh_authorized_keys:
  - %[2]q
runcmd:
  - [systemctl, daemon-reload]
  - [systemctl, enable, --now, --no-block, cfs-dev-boot.service]
write_files:
`, c.Node.Name, strings.TrimSpace(c.AuthorizedKey))
	for _, f := range []struct{ path, mode, content string }{
		{"/etc/cfs-dev-boot.conf", "0644", settings(c)},
		{"/etc/ssh/cfs-dev_sshd.conf", "0644", sshdConfig},
		{"/etc/systemd/system/cfs-dev-boot.service", "0644", unit},
		{scriptPath, "0755", script},
	} {
		fmt.Fprintf(&out, "  - path: %s\n    permissions: %q\n    content: |\n", f.path, f.mode)
		for line := range strings.Lines(f.content) {
			out.WriteString("      " + line)
		}
	}
	if out.Len() > MaxBytes {
		return nil, cfs.Errorf("render the user data of "+c.Node.Name, cfs.TooLarge, "it has %d bytes, and EC2 accepts %d", out.Len(), MaxBytes)
	}
	return []byte(out.String()), nil
}

// settings returns the shell variables of boot.sh.
func settings(c Config) string {
	tools, packages, dataDir := "curl fuse3 iproute2 nftables", MainPackage+" "+DevPackage, ""
	switch c.Node.Role {
	case topology.Orchestrator:
		packages += " " + QueryPackage
	case topology.Storage:
		dataDir = topology.DataDir
		if c.Node == c.Topology.Gateway() {
			tools += " samba samba-vfs-modules"
			packages += " " + SambaPackage
		}
	case topology.FUSEClient:
		// Most of these are for the external suites.
		tools += " acl attr autoconf automake bc fio gcc libc6-dev liburing2 make perl xfsprogs"
	case topology.ProtocolClient:
		tools += " fio gcc groff libc6-dev make nfs-common smbclient time"
	case topology.Conduit, topology.Chaos:
	}
	var out strings.Builder
	for _, v := range [][2]string{
		{"AWS_DEFAULT_REGION", c.Region}, {"BUCKET", c.Bucket}, {"BUILD", c.Build}, {"HOST_KEY_SECRET", c.HostKeySecret},
		{"TOOLS", tools}, {"PACKAGES", packages}, {"STATE_DIR", topology.StateDir}, {"DATA_DIR", dataDir}, {"LOG", topology.BootstrapLog},
	} {
		fmt.Fprintf(&out, "%s='%s'\n", v[0], strings.ReplaceAll(v[1], "'", `'\''`))
	}
	return out.String()
}
