package admincmd

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func TestS3KeyCommands(t *testing.T) { inBubble(t, testS3KeyCommands) }

func testS3KeyCommands(t *testing.T) {
	addr := testcluster.New(t, testcluster.Options{World: testWorld}).Addrs[0]
	s3key := func(args ...string) (int, string) {
		code, stdout, stderr := runAdmin(t, append(append([]string{"s3key"}, args...), "--server", addr)...)
		return code, stdout + stderr
	}
	var key S3Key
	_, out := s3key("create", "--uid", "1000", "--gid", "100,200", "--name", "ci\x1b[2J", "--json")
	if err := json.Unmarshal([]byte(out), &key); err != nil || key.Secret == "" || key.UID != 1000 || !slices.Equal(key.GIDs, []uint32{100, 200}) {
		t.Fatalf("create printed %s (%v)", out, err)
	}
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"list", 0, "100,200"},
		{"list --json", 0, key.ID},
		{"create --uid 1 --gid 1", 0, "AWS_SECRET_ACCESS_KEY="},
		{"create --uid alice --gid 1", 2, `invalid ID "alice"`},
		{"create --uid 1 --gid 1,4294967295", 2, "invalid ID"},
		{"create --uid 1 --gid=", 2, "at least one ID"},
		{"create --gid 1", 2, "uid"},
		{"remove a/b", 2, "invalid access key ID"},
		{"remove " + key.ID, 0, "removed"},
		{"remove " + key.ID, 1, "no access key has the ID"},
	} {
		code, out := s3key(strings.Fields(c.args)...)
		if code != c.code || !strings.Contains(out, c.want) || strings.Contains(out, key.Secret) || strings.Contains(out, "\x1b") {
			t.Errorf("s3key %s: status %d, output %q; want status %d and %q", c.args, code, out, c.code, c.want)
		}
	}
}
