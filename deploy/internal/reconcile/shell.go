package reconcile

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/identity"
)

// The files that let root type a service's command line on its host.
const (
	settingsFile    = "/etc/claudefs/cfs-dev.toml"
	serverSettings  = "[server]\ndata-dir = '" + topology.DataDir + "'\n"
	conduitSettings = "[conduit]\nsecret = '@" + topology.ConduitSecretFile + "'\n"

	// A login shell resets PATH, and a local host has its programs in a directory of their own.
	profileScript = `mkdir -p /etc/profile.d && cat >/etc/profile.d/cfs-dev.sh <<END
PATH=$(dirname "$(command -v cfs-dev)"):\$PATH
[ ! -r $1 ] || CLUSTER_SECRET=\$(cat $1)
END`
)

// setUpShell writes the host's settings, and the profile of its login shells.
func (h *host) setUpShell(ctx context.Context) error {
	_, err := provider.Output(ctx, h, "sh", "-c", profileScript, "sh", topology.SecretFile)
	settings := map[topology.Role]string{topology.Storage: serverSettings, topology.Conduit: conduitSettings}[h.node.Role]
	if err != nil || settings == "" {
		return err
	}
	return provider.WriteFile(ctx, h, settingsFile, []byte(settings))
}

// makeDefault makes a certificate of site A the one that commands on the host find without flags.
func (h *host) makeDefault(ctx context.Context, dir string) error {
	const script = `mkdir -p "${2%/*}" && ln -sfn "$1" "$2"`
	_, err := provider.Output(ctx, h, "sh", "-c", script, "sh", dir, path.Join(identity.DefaultRoot, h.w.Topology.ClusterID))
	return err
}

// WriteSettings makes the given flags the defaults of cfs-dev on the orchestrator. It ignores a
// flag without a value.
func WriteSettings(ctx context.Context, orchestrator provider.Host, flags []string) error {
	text := []byte("[dev]\non-orchestrator = true\n")
	for i := 1; i < len(flags); i++ {
		if !strings.HasPrefix(flags[i], "--") {
			text = fmt.Appendf(text, "%s = %q\n", strings.TrimPrefix(flags[i-1], "--"), flags[i])
		}
	}
	return provider.WriteFile(ctx, orchestrator, settingsFile, text)
}
