package admin

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestMonitorRole enrols a monitor as the manual says, and runs the admin commands with it.
func TestMonitorRole(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.TLS = true })
	harness.Mount(t, c, "mnt")
	enrol := func(role string) (dir string, admin func(args ...string) []string) {
		dir = filepath.Join(t.TempDir(), role)
		admin = func(args ...string) []string {
			return append([]string{"admin", "--identity-dir", dir, "--server", c.Addrs()[0]}, args...)
		}
		token := done(t, "admin", "token", "create", "--role", role, "--server", c.SocketAddr(1))
		done(t, admin("enrol", "--token", token)...)
		return dir, admin
	}

	dir, asMonitor := enrol("monitor")
	done(t, asMonitor("enrol")...) // renews the certificate
	store, err := pki.OpenStore(dir)
	if err != nil {
		t.Fatal(err)
	}
	metricsBy(t, c, "a monitor", client.Secured(store, time.Now), "")
	var out string
	testkit.Eventually(t, "the monitor sees a healthy cluster", func() bool {
		out = done(t, asMonitor("status")...)
		return regexp.MustCompile(`HEALTH +healthy`).MatchString(out)
	}, func() string { return out })
	for _, command := range []string{"nodes", "devices", "groups", "job list", "top --interval 10ms", "upgrade status", "journal consumers"} {
		done(t, asMonitor(strings.Fields(command)...)...)
	}
	for _, command := range []string{"sessions", "session expire 1", "token list", "token create --role admin", "journal tail", "scrub", "fsck", "trace"} {
		refused(t, "not permitted for a certificate with role monitor", asMonitor(strings.Fields(command)...)...)
	}

	testkit.Eventually(t, "the sessions of the mount and the restriper have keys", func() bool {
		return strings.Count(done(t, "admin", "sessions", "--json", "--server", c.SocketAddr(1)), `"key"`) >= 2
	})

	_, asClient := enrol("client")
	for _, command := range []string{"status", "nodes", "upgrade status", "fsck", "top"} {
		refused(t, "not permitted for a certificate with role client", asClient(strings.Fields(command)...)...)
	}

	for node := 2; node <= 3; node++ {
		if err := c.Kill(node); err != nil {
			t.Fatal(err)
		}
	}
	out = done(t, asMonitor("status")...)
	if !regexp.MustCompile(`(?s)HEALTH +critical.*leader +none.*nodes +1 of 3 up.*devices +2 of 6 up`).MatchString(out) {
		t.Errorf("status with two of three servers dead:\n%s", out)
	}
}
