package smb

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// smbOtherUser is an unprivileged account that every Debian system has. Its user and group ID is
// smbOtherID.
const (
	smbOtherUser = "daemon"
	smbOtherID   = 1
)

// startSMB starts an smbd, with a newly built module if a share uses it. If the test fails, it
// prints the log. If smbd has crashed, the test fails.
func startSMB(t *testing.T, c *cluster.Cluster, name string, spec cluster.SMBSpec) *cluster.SMBServer {
	t.Helper()
	if spec.Module == "" && slices.ContainsFunc(spec.Shares, func(s cluster.SMBShare) bool { return !s.WithoutModule }) {
		spec.Module = harness.SMBModule(t)
	}
	if len(spec.Users) > 0 { // They must be able to reach the mounts.
		must(t, os.Chmod(filepath.Dir(c.Dir()), 0o711))
		must(t, os.Chmod(c.Dir(), 0o711))
	}
	s, err := c.StartSMB(t.Context(), name, spec)
	must(t, err)
	t.Cleanup(func() {
		s.Kill()
		if crash := smbCrash.FindString(smbLog(t, s)); crash != "" {
			t.Errorf("smbd %s crashed: %s", name, crash)
		}
		if t.Failed() {
			t.Logf("smbd %s:\n%s", name, cluster.Tail(s.LogPath(), 40))
		}
	})
	return s
}

// smbCrash matches the log lines of an smbd process that aborts or gets a fatal signal.
var smbCrash = regexp.MustCompile(`(INTERNAL ERROR|PANIC).*`)

func smbLog(t *testing.T, s *cluster.SMBServer) string {
	t.Helper()
	text, err := os.ReadFile(s.LogPath())
	must(t, err)
	return string(text)
}

// smbShare is a share as one user reaches it.
type smbShare struct {
	server *cluster.SMBServer
	name   string
	user   string
}

// shareOf returns a share as cluster.SMBUser reaches it.
func shareOf(s *cluster.SMBServer, name string) smbShare { return smbShare{s, name, cluster.SMBUser} }

// as returns the same share for another user.
func (s smbShare) as(user string) smbShare { return smbShare{s.server, s.name, user} }

// try runs commands in one smbclient session and returns the output, also if they fail.
func (s smbShare) try(t *testing.T, commands ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	host, _, _ := strings.Cut(s.server.Addr, ":")
	cmd := exec.CommandContext(ctx, "smbclient", "//"+host+"/"+s.name, "--port", s.server.Port(),
		"--configfile", s.server.ConfigPath(), "--use-kerberos=off", "--user", s.user+"%"+s.server.Password,
		"--command", strings.Join(commands, ";"))
	cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8", "TZ=UTC")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// run is like try for commands that must succeed. The exit status of smbclient reflects only the
// last command, so run also looks for errors in the output.
func (s smbShare) run(t *testing.T, commands ...string) string {
	t.Helper()
	out, err := s.try(t, commands...)
	if err != nil || strings.Contains(out, "NT_STATUS_") || strings.Contains(out, "does not exist") {
		t.Fatalf("smbclient %q on %s: %v\n%s", commands, s.name, err, out)
	}
	return out
}

// fails runs a command whose output must contain want.
func (s smbShare) fails(t *testing.T, want, command string) {
	t.Helper()
	if out, _ := s.try(t, command); !strings.Contains(out, want) {
		t.Errorf("smbclient %q on %s: want %s, got:\n%s", command, s.name, want, out)
	}
}

// dial returns a connection that lasts until the end of the test.
func (s smbShare) dial(t *testing.T) *smb2client.Client {
	t.Helper()
	c, err := smb2client.Dial(t.Context(), s.server.Addr, s.name, s.user, s.server.Password)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// open opens an existing file on a new connection.
func (s smbShare) open(t *testing.T, name string) *smb2client.File {
	t.Helper()
	f, err := s.dial(t).Open(t.Context(), name, smb2client.Existing)
	must(t, err)
	return f
}
