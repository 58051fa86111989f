package admin

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/testkit"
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

	// A unix socket ignores certificates.
	socket, confined := "--server="+c.SocketAddr(1), t.TempDir()
	done(t, "admin", "grant", "create", "all", "--ro", "/", socket)
	token := done(t, "admin", "token", "create", "--grant", "all", socket)
	if _, stderr, err := harness.RunCFS(t, "nfs", "--export=/", socket, "--identity-dir", confined, "--token", token); err == nil || !strings.Contains(stderr, "the token has the role client") {
		t.Fatalf("a gateway with a client's token: %v: %s", err, stderr)
	}
	store, err := identity.Locator{Dir: confined, Token: token}.Open(t.Context(), []string{c.SocketAddr(1)}, "")
	if err == nil || !strings.Contains(err.Error(), "does not enforce") {
		t.Fatalf("a grant's client at a socket: %v", err)
	}
	key := store.Identity().Who.Key
	done(t, "admin", "revoke", key, socket)
	token = done(t, "admin", "token", "create", "--grant", "all", socket)
	testkit.Eventually(t, "the revoked certificate is replaced", func() bool {
		return !strings.Contains(done(t, "admin", "enrol", socket, "--identity-dir", confined, "--token", token), key)
	})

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

// The launcher asks for a token as soon as its cluster is up, perhaps during an election.
func TestLauncherWaitsForAToken(t *testing.T) {
	c := harness.Start(t, func(s *cluster.Spec) { s.Devices, s.TLS = 1, true })
	leader, err := c.WaitLeader(t.Context())
	must(t, err)
	must(t, c.Kill(leader))
	if token, err := c.Token(t.Context(), cfs.RoleClient, time.Minute); err != nil || token == "" {
		t.Errorf("Token() = %q, %v during an election", token, err)
	}
}
