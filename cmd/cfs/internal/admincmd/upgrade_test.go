package admincmd

import (
	"regexp"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/version"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestUpgradeCommands(t *testing.T) { inBubble(t, testUpgradeCommands) }

func testUpgradeCommands(t *testing.T) {
	f := newFake(t) // Its map has no level, so it is at the base level.
	want := func(code int, pattern string, args ...string) {
		t.Helper()
		got, stdout, stderr := f.run(args...)
		if got != code || !regexp.MustCompile(pattern).MatchString(stdout+stderr) {
			t.Errorf("%v: exit %d, want %d and %q:\n%s%s", args, got, code, pattern, stdout, stderr)
		}
	}
	want(0, `VERSION +LEVEL +SUPPORTS.*\n1 .* `+version.Current+` +1 +1-\d+ +yes`, "nodes")
	want(0, `Feature level 1\. Every server supports level \d+: run "cfs admin upgrade finish"`, "upgrade", "status")

	f.onAdmin = func(cfs.NodeID, *wirepb.Admin) (*wirepb.AdminReply, error) {
		return nil, cfs.Errorf("admin", cfs.Unsupported, "verb 20 is not one of the leader's")
	}
	want(1, `upgrade every server first`, "upgrade", "finish")
	want(0, `mode +immediate\nhint .*upgrade finish`, "shared-writes")
	want(0, `"mode": "immediate",\s+"can_buffer": false`, "shared-writes", "show", "--json")
	want(0, `mode +immediate`, "shared-writes", "set", "immediate")
	want(1, `need feature level 12, but the cluster is at level 1: .*upgrade finish`, "shared-writes", "set", "buffered")
	want(2, `invalid mode "on": want buffered or immediate`, "shared-writes", "set", "on")

	f.kill(3)
	want(0, `(?s)is waiting:\n  node 3 is unreachable.*\n3 +\S+ +- +-\n`, "upgrade", "status")
	want(0, `"ready": false`, "upgrade", "status", "--json")
}
