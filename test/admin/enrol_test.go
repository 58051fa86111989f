package admin

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestEnrolCommand(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c, _ := startSigned(t)
	dir := filepath.Join(t.TempDir(), "id")
	enrol := func(role string) (stdout, stderr string) {
		token := done(t, "admin", "token", "create", "--role", role, "--server", c.SocketAddr(1))
		stdout, stderr, err := harness.RunCFS(t, "admin", "enrol", "--token", token, "--identity-dir", dir, "--server", c.Addrs()[0])
		if err != nil {
			t.Fatalf("enrol as %s: %v: %s", role, err, stderr)
		}
		return stdout, stderr
	}
	for _, role := range []string{"client", "monitor"} {
		if stdout, stderr := enrol(role); !strings.HasPrefix(stdout, role+" ") || stderr != "" {
			t.Errorf("the enrolment as %s printed %q and %q", role, stdout, stderr)
		}
	}
	if stdout, stderr := enrol("monitor"); !strings.HasPrefix(stdout, "monitor ") || !strings.Contains(stderr, "token was not used") {
		t.Errorf("a second token: got %q and %q, want the monitor certificate and a warning", stdout, stderr)
	}

	// Renewal works through the socket of every server, including the leader.
	for _, socket := range []string{c.SocketAddr(1), c.SocketAddr(2), c.SocketAddr(3)} {
		if out := done(t, "admin", "enrol", "--server", socket); !strings.HasPrefix(out, "storage ") {
			t.Errorf("renewal at %s printed %q", socket, out)
		}
		before := serialIn(t, dir)
		if out := done(t, "admin", "enrol", "--identity-dir", dir, "--server", socket); !strings.HasPrefix(out, "monitor ") || serialIn(t, dir) == before {
			t.Errorf("the monitor certificate was not renewed at %s: %s", socket, out)
		}
	}
}
