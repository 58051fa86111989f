package perf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestPeerJobs(t *testing.T) {
	cfg := peersConfig(t, Peer{"single", t.TempDir()}, Peer{"a", t.TempDir()}, Peer{"b", t.TempDir()})
	cfg.SecondMounts, cfg.Jobs, cfg.JobScale, cfg.Rounds = cfg.Peers[1:], []string{"mdtest-hard", "log"}, 0.002, 2
	third := filepath.Join(t.TempDir(), "third")
	if err := os.Symlink(cfg.Peers[2].Dir, third); err != nil {
		t.Fatal(err)
	}
	cfg.SecondMounts = append(cfg.SecondMounts, Peer{"b", third})
	rep, err := BenchPeers(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	notes := strings.Join(rep.Notes, "\n")
	if len(rep.Rows) != 8 || !strings.Contains(notes, "skipping the jobs in single") || !strings.Contains(notes, "in b have 3 mounts") {
		t.Errorf("%d rows, want 8; notes:\n%s", len(rep.Rows), notes)
	}
	for _, row := range rep.Rows {
		if len(row.values(IOPS)) != 2 || row.Labels["engine"] == "b" && row.RatioTo != row.Labels.with("engine", "a").String() {
			t.Errorf("%s: rounds %v, ratio to %q", row.Labels, row.Rounds, row.RatioTo)
		}
	}
	for want, change := range map[string]func(*PeersConfig){
		"unknown name":      func(c *PeersConfig) { c.SecondMounts = []Peer{{"c", "c"}} },
		"duplicate mount":   func(c *PeersConfig) { c.SecondMounts = []Peer{c.Peers[0], c.Peers[0]} },
		"requires --second": func(c *PeersConfig) { c.SecondMounts = nil },
		"unknown job":       func(c *PeersConfig) { c.Jobs = []string{toolsJob} },
		"--job-scale":       func(c *PeersConfig) { c.JobScale = 0 },
		"--min-time":        func(c *PeersConfig) { c.MinTime = -1 },
		"--settle":          func(c *PeersConfig) { c.Settle = -1 },
	} {
		bad := cfg
		change(&bad)
		if err := bad.check(); cfs.KindOf(err) != cfs.Usage || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want Usage with %q", err, want)
		}
	}
}
