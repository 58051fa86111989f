package cloudinit

import (
	"errors"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/machinetest"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

func configs(t *testing.T) (all []Config) {
	phase, err := topology.Phase(2)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range phase.Nodes {
		all = append(all, Config{
			Topology: phase, Node: n, Region: "us-west-2", Bucket: "bucket", Build: strings.Repeat("0", 64),
			HostKeySecret: "cfs-dev/test/key", AuthorizedKey: "ssh-ed25519 " + strings.Repeat("A", 68) + "\n",
		})
	}
	return all
}

func render(t *testing.T, c Config) string {
	data, err := Render(c)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// unknownKeys returns the top-level keys that cloud-init would ignore. Its schema check accepts
// any.
func unknownKeys(userData string) (unknown []string) {
	known := []string{"disable_root", "fqdn", "hostname", "manage_etc_hosts", "runcmd", "ssh_authorized_keys", "ssh_pwauth", "write_files"}
	for _, key := range regexp.MustCompile(`(?m)^[^\s#][^:\n]*`).FindAllString(userData, -1) {
		if !slices.Contains(known, key) {
			unknown = append(unknown, key)
		}
	}
	return unknown
}

func TestTopLevelKeys(t *testing.T) {
	for _, c := range configs(t) {
		userData := render(t, c)
		if unknown := unknownKeys(userData); unknown != nil {
			t.Errorf("%s has the unknown keys %q", c.Node.Name, unknown)
		}
		if got := unknownKeys(strings.Replace(userData, "write_files:", "write_file:", 1)); !slices.Equal(got, []string{"write_file"}) {
			t.Errorf("the check found %q in user data with write_file", got)
		}
	}
}

func TestRoles(t *testing.T) {
	hosts := map[string][]string{}
	for _, c := range configs(t) {
		for _, word := range []string{SambaPackage, QueryPackage, " smbclient", "DATA_DIR='/data/nvme0'"} {
			if strings.Contains(settings(c), word) {
				hosts[word] = append(hosts[word], c.Node.Name)
			}
		}
	}
	for word, want := range map[string]string{
		SambaPackage: "storage-a-1", QueryPackage: "orchestrator", " smbclient": "client-nfs",
		"DATA_DIR='/data/nvme0'": "storage-a-1 storage-a-2 storage-a-3 storage-b-1 storage-b-2",
	} {
		if got := strings.Join(hosts[word], " "); got != want {
			t.Errorf("%s is on %q, want %q", word, got, want)
		}
	}
}

func TestSizeLimit(t *testing.T) {
	c := configs(t)[0]
	c.Bucket += strings.Repeat("b", MaxBytes-len(render(t, c)))
	render(t, c)
	c.Bucket += "b"
	if _, err := Render(c); !errors.Is(err, cfs.TooLarge) {
		t.Errorf("got %v, want TooLarge", err)
	}
}

func TestFilesPassTheirTools(t *testing.T) {
	m := machinetest.Start(t, "127.0.0.2")
	m.Shell("", "ln -s /usr/bin/true "+scriptPath)
	// extract prints a file of the user data, as cloud-init's YAML parser reads it.
	const extract = `python3 -c 'import sys, yaml; print(*(f["content"] for f in yaml.safe_load(sys.stdin)["write_files"] if f["path"] in sys.argv))' `
	checks := []struct{ tool, script, right, wrong string }{
		{"cloud-init", "cat >/run/user-data; cloud-init schema --config-file /run/user-data", "permissions:", "permission:"},
		// The script and its settings are checked as one file, which has no unknown variable.
		{"shellcheck", extract + "/etc/cfs-dev-boot.conf " + scriptPath + " | shellcheck --shell=bash --exclude=SC1128 -", `-p "$DATA_DIR"`, "-p $DATA_DIRS"},
		{
			"systemd-analyze", extract + "/etc/systemd/system/cfs-dev-boot.service >/run/a.service; systemd-analyze verify --recursive-errors=no /run/a.service",
			"RestartSec=", "RestartSecs=",
		},
		{"sshd", extract + "/etc/ssh/cfs-dev_sshd.conf >/run/sshd.conf; sshd -t -f /run/sshd.conf -h /etc/ssh/ssh_host_ed25519_key", "MaxSessions", "MaxSession"},
	}
	for _, check := range checks {
		var userData string
		for _, c := range configs(t) {
			userData = render(t, c)
			if out, err := m.Try(userData, check.script); err != nil {
				t.Errorf("%s rejects the user data of %s: %v\n%s", check.tool, c.Node.Name, err, out)
			}
		}
		if _, err := m.Try(strings.Replace(userData, check.right, check.wrong, 1), check.script); err == nil {
			t.Errorf("%s accepts %s", check.tool, check.wrong)
		}
	}
}

func TestDebianHasTheTools(t *testing.T) {
	machinetest.Need(t, "AWS_TEST_DEBIAN")
	var tools []string
	for _, c := range configs(t) {
		tools = append(tools, strings.Fields(regexp.MustCompile(`TOOLS='(.*)'`).FindStringSubmatch(settings(c))[1])...)
	}
	args := append([]string{"install", "--simulate", "--no-install-recommends"}, tools...)
	if out, err := exec.Command("apt-get", args...).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
