package node

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/version"
)

func TestNodesRecordTheFeatureLevel(t *testing.T) { inBubble(t, testNodesRecordTheFeatureLevel) }

func testNodesRecordTheFeatureLevel(t *testing.T) {
	dir := t.TempDir()
	addrs, nodes := startNodes(t, dir, 1, func(c *Config) { c.Metrics = "127.0.0.1:0" })
	waitStatus(t, addrs[0], devicesUp(len(nodes[0].cfg.Devices)))
	nodes = append(nodes, start(t, joinConfig(t, dir, 2, addrs))) // This node has no replica.
	for _, n := range nodes {
		testkit.Eventually(t, "the map has the level", func() bool { return n.raft.Map().Level == cfs.MaxLevel })
		if s := readState(t, n.cfg); s.Version != leveledStateVersion || s.Level != cfs.MaxLevel {
			t.Errorf("node %d: node.json has version %d and level %d", n.cfg.NodeID, s.Version, s.Level)
		}
	}
	_, metrics := httpGet(t, "http://"+nodes[0].MetricsAddr()+"/metrics")
	for _, want := range []string{
		fmt.Sprintf("claudefs_feature_level %d\n", cfs.MaxLevel),
		fmt.Sprintf(`claudefs_build_info{max_level="%d",min_level="1",version="`+version.Current+`"} 1`, cfs.MaxLevel),
	} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %q", want)
		}
	}
}

// At the base level node.json must stay readable by release 641886e.
func TestBaseLevelIsNotRecorded(t *testing.T) {
	d := &dataDir{path: t.TempDir(), state: state{Version: stateVersion}}
	if err := d.enterLevel(cfs.LevelBase); err != nil || d.state.Version != stateVersion || d.state.Level != 0 {
		t.Errorf("got state %+v, error %v", d.state, err)
	}
}

func TestDataDirAboveSupportedLevelIsRejected(t *testing.T) {
	cfg := aloneConfig(t, t.TempDir())
	raw, err := json.Marshal(state{Version: leveledStateVersion, ClusterID: cfg.ClusterID, NodeID: cfg.NodeID, Site: cfg.Site, Level: cfs.MaxLevel + 1})
	if err == nil {
		err = os.MkdirAll(cfg.DataDir, 0o700)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(cfg.DataDir, stateFile), raw, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	refuseStart(t, cfg, cfs.Unsupported, "install a newer version")
}
