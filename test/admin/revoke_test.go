package admin

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// TestStolenKey follows the manual's procedure for a stolen administrator's key.
func TestStolenKey(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.TLS, s.Nodes = true, 1 })
	dir := t.TempDir()
	args := func(who, line string) []string {
		if who == "root" {
			return strings.Fields("admin " + line + " --server " + c.SocketAddr(1))
		}
		return append(strings.Fields("admin "+line), "--server", c.Addrs()[0], "--identity-dir", filepath.Join(dir, who))
	}
	run := func(who, line string) string { return done(t, args(who, line)...) }
	keys, keyID := map[string]string{}, regexp.MustCompile(`[0-9a-f]{32}`)
	for _, e := range []struct{ by, who, role string }{
		{"root", "stolen", "admin"}, {"stolen", "successor", "admin"}, {"successor", "fleet", "client"},
		{"stolen", "thief", "admin"}, {"thief", "mount", "client"},
	} {
		_, key, _ := strings.Cut(run(e.who, "enrol --token "+run(e.by, "token create --role "+e.role)), "(key ")
		keys[e.who] = keyID.FindString(key)
	}
	spare := run("stolen", "token create --role admin --label spare")
	run("thief", "token create --role client --label second")
	run("root", "token create --role client --label kept")
	harness.WantText(t, run("root", "token list"), keys["stolen"])

	out := run("successor", "revoke "+keys["stolen"])
	harness.WantText(t, out, `(admin, "spare")`)
	harness.WantText(t, out, keys["mount"])
	if strings.Contains(out, "warning") {
		t.Errorf("revoke names a token of the server:\n%s", out)
	}
	if _, _, err := harness.RunCFS(t, args("again", "enrol --token "+spare)...); err == nil {
		t.Error("the revoked key's token has enrolled an administrator")
	}
	run("thief", "token list") // Only --descendants revokes it.

	out = run("successor", "revoke --descendants "+keys["stolen"])
	harness.WantText(t, out, `(client, "second")`)
	harness.WantText(t, out, keys["fleet"]) // It stays, because it came from the caller's key.
	for line := range strings.Lines(run("root", "identity list")) {
		key := strings.Fields(line)[0]
		want := key == keys["stolen"] || key == keys["thief"] || key == keys["mount"]
		if strings.Contains(line, " revoked ") != want {
			t.Errorf("want revoked %v: %s", want, line)
		}
	}
	if tokens := run("root", "token list"); !strings.Contains(tokens, "kept") || strings.Count(strings.TrimSpace(tokens), "\n") != 1 {
		t.Errorf("want only the server's token:\n%s", tokens)
	}
}

func TestEventsNameTheAccess(t *testing.T) {
	if harness.InChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.TLS, s.Nodes = true, 1 })
	create, point := []string{"grant", "create", "interns", "--privileged"}, harness.Mount(t, c, "mnt").Point
	var paths []string
	for _, letter := range "abcdefgh" { // Together they are longer than one event.
		path := "/" + strings.Repeat(string(letter), 200)
		harness.Shell(t, point, "mkdir ."+path+" && sync .")
		create, paths = append(create, "--rw", path), append(paths, `rw "`+path+`"`)
	}
	harness.Admin(t, c, create...)
	harness.Admin(t, c, "token", "create", "--grant", "interns", "--uses", "500")
	events := harness.Admin(t, c, "events", "--kind", "command", "--limit", "0")
	for _, text := range append(paths, "privileged=true", "role client, grant interns, 500 uses") {
		harness.WantText(t, events, text)
	}
}
