package demo

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

const (
	// mgmtName is the name of the demo's management server.
	mgmtName = "mgmt"
	loginTTL = "30d"
)

// startMgmt starts "cfs mgmt", and stores a login URL.
func startMgmt(ctx context.Context, c *cluster.Cluster) error {
	g, err := c.StartMgmt(ctx, mgmtName, "")
	if err != nil {
		return err
	}
	url, err := g.LoginURL(ctx, "--ttl", loginTTL)
	if err != nil {
		return err
	}
	if err := os.WriteFile(loginPath(g), []byte(url+"\n"), 0o600); err != nil {
		return cfs.E("store the login URL", cfs.KindOf(err), err)
	}
	return nil
}

// loginPath returns the file with the login URL. Only its owner may read it, because an admin token
// can make a server format any device.
func loginPath(g *cluster.Gateway) string { return filepath.Join(g.StateDir(), "login-url") }

// mgmtEnv returns the lines of envFile for the dashboard and "cfs query". For users other than
// the owner, CFS_UI_URL has no token.
func mgmtEnv(c *cluster.Cluster) string {
	g := c.Gateway(mgmtName)
	if g == nil {
		return "unset CFS_UI_URL CFS_API\n"
	}
	return export("CFS_API", g.APISocket()) + "unset CFS_API_TOKEN CFS_API_CA\n" + export("CFS_UI_URL", "https://"+g.Addr+"/") +
		fmt.Sprintf("if [ -r %s ]; then read -r CFS_UI_URL <%[1]s; fi\n", shellQuote(loginPath(g)))
}

// mgmtInstructions returns the lines of the instructions for the management server, if it runs.
func mgmtInstructions(c *cluster.Cluster, binary string) string {
	g := c.Gateway(mgmtName)
	if g == nil {
		return ""
	}
	line, err := os.ReadFile(loginPath(g))
	if err != nil {
		return "" // startMgmt has reported its failure.
	}
	return fmt.Sprintf("dashboard: %s           (its certificate is self-signed, so the browser warns)\nSQL:       %s query top-users\n", line, shellQuote(binary))
}
