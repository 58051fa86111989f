package admin

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/mgmt"
)

// checkDemoMgmt checks the management server of a demo cluster. printed is the output of "cfs demo
// up".
func checkDemoMgmt(t *testing.T, c *cluster.Cluster, printed string) {
	t.Helper()
	show := func(uid uint32) (url, socket string) {
		cmd := exec.Command("/bin/sh", "-c", `. ./env && echo "$CFS_UI_URL $CFS_API"`)
		cmd.Dir, cmd.SysProcAttr = c.Dir(), &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
		out, err := cmd.Output()
		must(t, err)
		url, socket, _ = strings.Cut(strings.TrimSpace(string(out)), " ")
		return url, socket
	}
	g := c.Gateway("mgmt")
	url, socket := show(0)
	if !strings.Contains(url, "#token=") || !strings.Contains(printed, url) || socket != g.APISocket() {
		t.Fatalf("env has %q and %q, and the output is:\n%s", url, socket, printed)
	}
	must(t, os.Chmod(filepath.Dir(c.Dir()), 0o755))
	if got, _ := show(1234); got != "https://"+g.Addr+"/" {
		t.Errorf("another user's CFS_UI_URL is %s", got)
	}

	// The URL's token works after a crash, and the server has found its certificate for the cluster.
	g.Kill()
	must(t, g.Start(t.Context()))
	client, err := mgmt.NewClient(mgmt.ClientConfig{Addr: url, CAFile: filepath.Join(g.StateDir(), "https-cert.pem")})
	must(t, err)
	defer client.Close()
	var status struct {
		ClusterID string `json:"cluster_id"`
		Nodes     []struct{}
	}
	testkit.Eventually(t, "the status", func() bool { return client.Get(t.Context(), "status", nil, &status) == nil })
	if status.ClusterID != c.ClusterID() || len(status.Nodes) != c.Nodes() {
		t.Errorf("status: %+v", status)
	}
	if log, err := os.ReadFile(g.LogPath()); err != nil || strings.Contains(string(log), "cfsapi.") {
		t.Errorf("the log has a token (%v):\n%s", err, log)
	}
}
