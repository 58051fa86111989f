package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/mgmt"
)

// runWith runs cfs in this process, and returns its exit status and all of its output.
func runWith(ctx context.Context, line string) (int, string) {
	var out bytes.Buffer
	root := newRoot()
	root.SetArgs(strings.Fields(line))
	root.SetOut(&out)
	root.SetErr(new(bytes.Buffer))
	return cli.Run(ctx, root, &out), out.String()
}

// TestMgmtCommands runs the server without a cluster, which its own commands do not need.
func TestMgmtCommands(t *testing.T) {
	t.Setenv(cli.NoConfigEnv, "1")
	dir, err := os.MkdirTemp("", "mgmt") // The path of t.TempDir is too long for a socket.
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "sock")
	serve := "mgmt --tls off --server unix:" + dir + "/absent --state-dir " + dir + "/state --socket " + socket + " --listen 127.0.0.1:0"
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		if code, out := runWith(ctx, serve); code != 0 || !strings.Contains(out, "cfs mgmt login --api unix:"+socket) {
			t.Errorf("the server exited with %d:\n%s", code, out)
		}
	}()
	defer func() { stop(); <-stopped }()
	call := func(line string) (int, string) { return runWith(t.Context(), "mgmt "+line+" --api unix:"+socket) }
	for code, _ := call("token list"); code != 0; code, _ = call("token list") {
		select {
		case <-stopped:
			return
		case <-time.After(10 * time.Millisecond):
		}
	}

	var token mgmt.Token
	_, out := call("token create alice --uid 4000123 --gids 5,6 --ttl 2d --json")
	if err := json.Unmarshal([]byte(out), &token); err != nil || token.Role != mgmt.RoleReadOnly || token.UID != 4000123 ||
		!slices.Equal(token.GIDs, []uint32{5, 6}) || token.Expires.Sub(token.Created) != 48*time.Hour {
		t.Fatalf("%v in %s", err, out)
	}
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"login", 0, "/#token=cfsapi."},
		{"token create monitor", 0, "cfsapi."},
		{"token create root --uid root --json", 0, `"uid": 0`},
		{"token list", 0, "read-only  65534"},
		{"token list --api-token " + token.Secret, 1, "needs an admin token"},
		{"token revoke " + token.ID, 0, "(alice) is revoked"},
		{"token revoke " + token.ID, 1, "no token has this ID"},
		{"token create x --role root", 2, "--role"},
		{"token create x --uid no-such-user", 2, "--uid"},
		{"token create x --gids staff", 2, "--gids"},
		{"token create x --ttl 0s", 2, "--ttl"},
		{"token create x --ttl 4000d", 2, "10 years"},
		{"audit --limit 2", 0, "no token has this ID"},
	} {
		if code, out := call(c.line); code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("cfs mgmt %s: exit %d, want %d and %q in:\n%s", c.line, code, c.code, c.want, out)
		}
	}
	for flags, want := range map[string]int{"": 1, "--rescan -1s": 2, "--listen 9443": 2, "--timeout 0s": 2, "--query-memory 2": 2} {
		name, _, _ := strings.Cut(flags, " ")
		if code, out := runWith(t.Context(), serve+" "+flags); code != want || !strings.Contains(out, name) {
			t.Errorf("a second server with %q: exit %d, want %d:\n%s", flags, code, want, out)
		}
	}
}

func TestMgmtExitsWithoutCertificate(t *testing.T) {
	t.Setenv(cli.NoConfigEnv, "1")
	cluster := testcluster.New(t, testcluster.Options{TLS: true})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	code, out := runWith(ctx, "mgmt --tls off --socket= --listen 127.0.0.1:0 --state-dir "+t.TempDir()+" --server "+cluster.Addrs[0])
	if code != 1 || !strings.Contains(out, "TLS is required") || !strings.Contains(out, "--role admin") {
		t.Errorf("exit %d, want 1 and the remedy:\n%s", code, out)
	}
}
