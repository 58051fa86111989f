package node

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/testkit"
)

// The data directory is often a mount point that every user can enter.
func TestServerFilesArePrivate(t *testing.T) {
	cfg := aloneConfig(t, t.TempDir())
	cfg.TLS = true
	check(t, os.MkdirAll(cfg.DataDir, 0o755))
	for _, path := range cfg.Devices {
		check(t, os.Chmod(path, 0o664))
	}
	n := start(t, cfg)
	testkit.Eventually(t, "the cluster has formed", func() bool { return n.raft.Map().CA != "" })
	paths, err := filepath.Glob(filepath.Join(cfg.DataDir, "*"))
	check(t, err)
	var sockets int
	for _, path := range append(paths, cfg.Devices...) {
		info, err := os.Stat(path)
		if os.IsNotExist(err) { // a temporary file
			continue
		}
		check(t, err)
		if info.Mode()&0o077 != 0 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		if info.Mode()&fs.ModeSocket != 0 {
			sockets++
		}
	}
	if sockets != 1 {
		t.Errorf("found %d sockets among %q", sockets, paths)
	}
}

func TestPlainMetricsNameNoGrant(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		addr := freeAddr(t)
		c := startTLSCluster(t, 1, func(cfg *Config) { cfg.MetricsHTTP = addr })
		c.grant(admin.Grant{Name: "genomics", ReadWrite: []string{"/"}})
		families, err := c.nodes[0].registry.Gather()
		check(t, err)
		if !strings.Contains(fmt.Sprint(families), "genomics") {
			t.Fatal("the server has no metric of the grant")
		}
		_, body := httpGet(t, "http://"+addr+"/metrics")
		if !strings.Contains(body, "claudefs_volume_used_bytes") || strings.Contains(body, "genomics") {
			t.Errorf("the plain HTTP port must show volumes, but no grant:\n%s", body)
		}
	})
}
