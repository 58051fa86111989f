package admin_test

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
)

func TestOriginsOfKeys(t *testing.T) {
	all := []admin.Identity{
		{Key: "o", Role: "admin"},
		{Key: "a", Role: "admin"},
		{Key: "u", Role: "client"},
		{Key: "b", Role: "admin", EnrolledBy: "a", Revoked: true},
		{Key: "c", Role: "admin", EnrolledBy: "b"},
		{Key: "d", Role: "client", EnrolledBy: "c"},
		{Key: "v", Role: "admin"},
	}
	for i := range all {
		all[i].Enrolled = time.Unix(int64(i), 0)
	}
	for name, c := range map[string]struct {
		got  []admin.Identity
		want string
	}{
		"through a revoked key":  {admin.Descendants(all, "a", ""), "cd"},
		"without the caller's":   {admin.Descendants(all, "a", "c"), ""},
		"newer, of no origin":    {admin.PossibleDescendants(all, "a"), "uv"},
		"a client has no tokens": {admin.PossibleDescendants(all, "u"), ""},
	} {
		keys := ""
		for _, id := range c.got {
			keys += id.Key
		}
		if keys != c.want {
			t.Errorf("%s: got %q, want %q", name, keys, c.want)
		}
	}
}
