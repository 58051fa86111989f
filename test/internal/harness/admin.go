package harness

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
)

// Admin runs "cfs admin" against the first running node, and returns its output.
func Admin(t *testing.T, c *cluster.Cluster, args ...string) string {
	t.Helper()
	args = append(append([]string{"admin"}, args...), "--server", c.AdminAddr(FirstRunning(t, c)))
	stdout, stderr, err := RunCFS(t, args...)
	if err != nil {
		t.Fatalf("cfs %s: %v\n%s%s", strings.Join(args, " "), err, stdout, stderr)
	}
	return stdout
}

// FirstRunning returns the lowest number of a running node.
func FirstRunning(t *testing.T, c *cluster.Cluster) int {
	t.Helper()
	for n := 1; n <= c.Nodes(); n++ {
		if c.Alive(n) {
			return n
		}
	}
	t.Fatal("no node runs")
	return 0
}

// Fsck waits until "cfs admin fsck" finds no problem.
func Fsck(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	begun := time.Now()
	out := Admin(t, c, "fsck", "--wait", "60s")
	t.Logf("fsck is clean after %v: %s", time.Since(begun), strings.TrimSpace(out))
}

// AwaitSameSpace waits until statfs(2) and "cfs admin status" report the same space.
func AwaitSameSpace(t *testing.T, c *cluster.Cluster, m *cluster.Mount) {
	t.Helper()
	var why string
	testkit.Eventually(t, "statfs(2) and cfs admin status agree on the space", func() bool {
		var st unix.Statfs_t
		if err := unix.Statfs(m.Point, &st); err != nil {
			t.Fatal(err)
		}
		var doc struct {
			Space struct {
				Total uint64 `json:"total_bytes"`
				Free  uint64 `json:"free_bytes"`
			} `json:"space"`
		}
		if err := json.Unmarshal([]byte(Admin(t, c, "status", "--json")), &doc); err != nil {
			t.Fatal(err)
		}
		block := uint64(st.Bsize)
		why = fmt.Sprintf("%d of %d blocks of %d free, %d of %d bytes free", st.Bfree, st.Blocks, block, doc.Space.Free, doc.Space.Total)
		return doc.Space.Total > 0 && st.Blocks == doc.Space.Total/block && st.Bfree == doc.Space.Free/block
	}, func() string { return why })
}

// Settle runs the final checks of a fault test: Fsck and AwaitSameSpace.
func Settle(t *testing.T, c *cluster.Cluster, m *cluster.Mount) {
	t.Helper()
	Fsck(t, c)
	AwaitSameSpace(t, c, m)
}

// NodeRoles returns the state and role that "cfs admin nodes" prints, by node ID.
func NodeRoles(t *testing.T, c *cluster.Cluster) map[string]string {
	out := map[string]string{}
	for _, line := range strings.Split(Admin(t, c, "nodes"), "\n") {
		if f := strings.Fields(line); len(f) > 3 {
			out[f[0]] = f[2] + " " + f[3]
		}
	}
	return out
}

// StoredAs returns the geometries of the groups that hold stripes, in order.
func StoredAs(t *testing.T, c *cluster.Cluster) string {
	t.Helper()
	var doc struct {
		Groups []struct {
			Geometry string
			Stripes  uint64
		}
	}
	must(t, json.Unmarshal([]byte(Admin(t, c, "groups", "--json")), &doc))
	var all []string
	for _, g := range doc.Groups {
		if g.Stripes > 0 {
			all = append(all, g.Geometry)
		}
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " ")
}

// AwaitStoredAs waits until StoredAs returns want.
func AwaitStoredAs(t *testing.T, c *cluster.Cluster, want string) {
	t.Helper()
	testkit.Eventually(t, "all data is stored as "+want, func() bool { return StoredAs(t, c) == want }, func() string { return StoredAs(t, c) })
}

// AwaitText waits until the output of an admin command contains all parts.
func AwaitText(t *testing.T, c *cluster.Cluster, command string, parts ...string) {
	t.Helper()
	var out string
	testkit.Eventually(t, fmt.Sprintf("cfs admin %s prints %q", command, parts), func() bool {
		out = Admin(t, c, strings.Fields(command)...)
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(out, part) })
	}, func() string { return out })
}

// StoredBytes returns the bytes of all stripes.
func StoredBytes(t *testing.T, c *cluster.Cluster) (sum uint64) {
	t.Helper()
	var doc struct {
		Groups []struct {
			RawBytes uint64 `json:"raw_bytes"`
		}
	}
	must(t, json.Unmarshal([]byte(Admin(t, c, "groups", "--json")), &doc))
	for _, g := range doc.Groups {
		sum += g.RawBytes
	}
	return sum
}
