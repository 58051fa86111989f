package compat

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

// exerciseTenants grants the packed files, and changes them from a confined mount.
func exerciseTenants(t *testing.T, c *cluster.Cluster, a *admin) {
	if !bytes.Contains(run(t, "cfs", "admin", "--help"), []byte("grant")) {
		return
	}
	const dir = "/tables/packed"
	a.run("grant create", "removed", "--ro", "cfs:/")
	a.run("grant remove", "removed")
	a.run("grant create", "team", "--rw", "cfs:"+dir, "--limit-ops", "5k")
	a.run("quota set", "cfs:"+dir, "--user", "default", "--quota-bytes", "1GiB")
	a.run("limit set", strings.Repeat("1", cfs.KeyDigits), "--limit-bytes", "1GiB")
	token := a.run("token create", "--grant", "team", "--uses", "3", "--label", "fleet")["token"]
	m, err := c.Mount(t.Context(), "confined", "--identity-dir", t.TempDir(), "--token", fmt.Sprint(token))
	must(t, err)
	must(t, os.WriteFile(m.Point+dir+"/confined", pattern(1, 30_000), 0o644))
	must(t, os.Chown(m.Point+dir+"/confined", 1000, 100))
	if err := os.Mkdir(m.Point+"/outside", 0o755); !errors.Is(err, syscall.EROFS) {
		t.Fatalf("mkdir outside the grant: %v", err)
	}
	must(t, m.Unmount(t.Context()))
}
