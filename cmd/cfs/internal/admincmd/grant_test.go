package admincmd

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func TestTenantCommands(t *testing.T) { inBubble(t, testTenantCommands) }

func testTenantCommands(t *testing.T) {
	server, key := testcluster.New(t, testcluster.Options{World: testWorld, TLS: true}).Servers[0], strings.Repeat("a", cfs.KeyDigits)
	testNetwork = server.Network()
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"volume create /a", 0, ""},
		{"volume create /b", 0, ""},
		{"grant create team", 2, "at least one path"},
		{"grant create \x1b[2J --rw /a", 1, "invalid name"},
		{"grant create team --rw / --ro /b", 1, "read-only within"},
		{"grant create team --rw /a --limit-ops 1", 1, "at least 10"},
		{"grant create team --rw /a --ro /b --limit-ops 5k", 0, "created"},
		{"grant create team --rw /a", 1, "already exists"},
		{"grant set team --limit-bytes 1GiB", 0, "changed"},
		{"grant list", 0, "team /a /b 5000 1.0 GiB"},
		{"grant set team --ro /a --limit-ops none", 0, "changed"},
		{"grant list", 0, "team - /a - 1.0 GiB"},
		{"grant set team --ro none", 2, "at least one path"},
		{"grant set other --ro /a", 1, "no grant"},

		{"token create --role client --grant=", 2, "empty"},
		{"token create --grant other", 1, "no grant"},
		{"token create --grant team --role gateway", 1, "only the role client"},
		{"token create --role admin --uses 2", 1, "only once"},
		{"token create --grant team --label \x1b", 1, "invalid label"},
		{"token create --grant team --uses 1000 --ttl 30d --label fleet", 0, "cfs1."},
		{"token list", 0, "1000 team fleet"},
		{"grant remove team", 0, "removed"},
		{"token list --json", 0, `"tokens": []`},

		{"limit set nobody --limit-ops 100", 1, "invalid key ID"},
		{"limit set " + key + " --limit-ops 100", 0, "warning"},
		{"limit set " + key + " --limit-bytes 2MiB", 0, ""},
		{"limit list", 0, key + " 100 2.0 MiB"},
		{"limit remove " + key, 0, "removed"},
		{"limit list --json", 0, `"limits": []`},

		{"quota set /a --quota-bytes 1GiB", 2, "either"},
		{"quota set /a --user 4294967295 --quota-bytes 1GiB", 2, "number below"},
		{"quota set /a --user default --quota-bytes 1GiB --quota-inodes 1k", 0, "Set"},
		{"quota set /a --user 7 --quota-bytes none", 0, "Set"},
		{"quota list /a", 0, "user 0 0 B - 1 - user 7 0 B - 0 1000 user default 0 B 1.0 GiB 0 1000 group 0"},
		{"quota remove /a --user 7", 0, "Removed"},
		{"quota remove /a --user 7", 1, "no quota"},
	} {
		code, stdout, stderr := runAdmin(t, append(strings.Fields(c.args), "--server", server.Socket())...)
		if out := strings.Join(strings.Fields(stdout+stderr), " "); code != c.code || !strings.Contains(out, c.want) || strings.Contains(out, "\x1b") {
			t.Errorf("%q: status %d, output %q; want status %d and %q", c.args, code, out, c.code, c.want)
		}
	}
}
