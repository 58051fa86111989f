package cli

import (
	"context"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/internal/masterkey"
)

// MasterKeyFlags are the flags that name the master key.
type MasterKeyFlags struct{ options masterkey.Options }

// Add adds the flags to fl.
func (f *MasterKeyFlags) Add(fl *pflag.FlagSet) {
	o := &f.options
	fl.StringVar(&o.File, "master-key-file", "", "`FILE` with the master key for encryption at rest: 32 random bytes, raw, in hex or in base64")
	fl.StringVar(&o.Credential, "master-key-credential", "", "`NAME` of a systemd credential with the master key")
	fl.StringVar(&o.Command, "master-key-command", "", "shell `COMMAND` that prints the master key")
	fl.StringVar(&o.Previous.File, "previous-master-key-file", "", "`FILE` with the master key that is being replaced")
	fl.StringVar(&o.Previous.Credential, "previous-master-key-credential", "", "`NAME` of a systemd credential with the master key that is being replaced")
	fl.StringVar(&o.Previous.Command, "previous-master-key-command", "", "shell `COMMAND` that prints the master key that is being replaced")
}

// Load reads the keys, and returns nil if none was given. It refuses a key file inside dataDir.
func (f *MasterKeyFlags) Load(ctx context.Context, dataDir string) (*masterkey.Ring, error) {
	ring, err := f.options.Load(ctx, dataDir)
	// A key server may be back soon, and systemd does not restart a server after a usage error.
	if err != nil && ctx.Err() == nil && f.options.Command == "" && f.options.Previous.Command == "" {
		return nil, Usage("", "%v", err)
	}
	return ring, err
}
