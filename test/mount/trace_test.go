package mount

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// tracedSpan is a span of what `cfs admin trace --json` prints.
type tracedSpan struct {
	Name  string       `json:"name"`
	Node  int          `json:"node"`
	Took  int64        `json:"took_ns"`
	Spans []tracedSpan `json:"spans"`
}

// find is a span of a name that took so long at least, with those that it is in before it.
func (s *tracedSpan) find(name string, took time.Duration) []*tracedSpan {
	if s.Name == name && s.Took >= int64(took) {
		return []*tracedSpan{s}
	}
	for i := range s.Spans {
		if path := s.Spans[i].find(name, took); path != nil {
			return append([]*tracedSpan{s}, path...)
		}
	}
	return nil
}

// tracedOp is an operation of what it prints.
type tracedOp struct {
	ID, Kind, Mount string
	Spans           tracedSpan
}

// slowest are the three slowest operations of a kind that the servers know of, and how that was printed.
func slowest(t *testing.T, c *cluster.Cluster, kind string) (ops []tracedOp, printed string) {
	t.Helper()
	var doc struct{ Operations []tracedOp }
	printed = harness.Admin(t, c, "trace", "--filter", kind, "--slowest", "3", "--json")
	if err := json.Unmarshal([]byte(printed), &doc); err != nil {
		t.Fatal(err)
	}
	return doc.Operations, printed
}

// A file is made while the disks of the logs are slow: that is found, with the stages of the mount and of the leader.
func TestWhereTheTimeOfASlowCreateWent(t *testing.T) {
	const delay = 50 * time.Millisecond
	c := harness.Start(t, func(s *cluster.Spec) { s.Faults, s.MountArgs = true, []string{"--sync-names"} })
	m := harness.Mount(t, c, "mnt")
	for n := 1; n <= c.Nodes(); n++ {
		if err := c.Fault(n, cluster.FaultSlowSyncs, delay); err != nil {
			t.Fatal(err)
		}
	}
	made := 0
	var out string
	var path []*tracedSpan
	testkit.Eventually(t, "a create waits for a slow sync, and is found", func() bool {
		if err := os.WriteFile(filepath.Join(m.Point, fmt.Sprint("file-", made)), nil, 0o644); err != nil {
			t.Fatal(err)
		}
		made++
		var ops []tracedOp
		ops, out = slowest(t, c, "create")
		for _, o := range ops {
			if path = o.Spans.find("sync", delay); path != nil && strings.HasSuffix(o.Mount, m.Point) {
				out = harness.Admin(t, c, "trace", "--id", o.ID)
				return o.Kind == "create"
			}
		}
		return false
	}, func() string { return out })
	// The mount's create, its command, the leader's part in it, the replication, and in that the sync.
	if len(path) != 5 || path[0].Node != 0 || path[1].Name != "command" || path[2].Node == 0 || path[3].Name != "replicate" {
		t.Errorf("%+v", path)
	}
	if !strings.Contains(out, "the mount: create") || !strings.Contains(out, fmt.Sprintf("node %d: create", path[2].Node)) {
		t.Errorf("printed:\n%s", out)
	}
	t.Logf("after %d files:\n%s", made, out)
}

// A mount stands still while an application asks it for something: that is found as time in the kernel's queue.
func TestTimeInTheKernelsQueue(t *testing.T) {
	const still = 100 * time.Millisecond
	c := harness.Start(t, nil)
	m := harness.Mount(t, c, "mnt")
	var out string
	testkit.Eventually(t, "a request that has waited in the kernel is found", func() bool {
		if log := cluster.Tail(m.LogPath(), 5); strings.Contains(log, "requires Linux 6.18") {
			t.Skip("this takes Linux 6.18: ", log) // any other reason is a failure
		}
		m.Pause()
		time.AfterFunc(still, m.Resume)
		if _, err := os.Stat(filepath.Join(m.Point, fmt.Sprint("none-", time.Now().UnixNano()))); !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
		var ops []tracedOp
		ops, out = slowest(t, c, "lookup")
		return slices.ContainsFunc(ops, func(o tracedOp) bool { return o.Spans.find("kernel_queue", still/2) != nil })
	}, func() string { return out })
}
