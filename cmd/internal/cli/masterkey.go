package cli

import (
	"context"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/internal/masterkey"
)

// MasterKeyFlags are the flags that name the master key.
type MasterKeyFlags struct {
	options masterkey.Options
	flags   *pflag.FlagSet
}

// Add adds the flags to fl.
func (f *MasterKeyFlags) Add(fl *pflag.FlagSet) {
	f.flags = fl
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
	if err := CheckMasterKeySource(f.flags, f.options.Source); err != nil {
		return nil, err
	}
	ring, err := f.options.Load(ctx, dataDir)
	// A key server may be back soon, and systemd does not restart a server after a usage error.
	if err != nil && ctx.Err() == nil && f.options.Command == "" && f.options.Previous.Command == "" {
		return nil, Usage("", "%v", err)
	}
	return ring, err
}

// CheckMasterKeySource refuses a master key flag with an empty value, unless another one names a
// source. An unset shell variable would otherwise create a cluster without encryption.
func CheckMasterKeySource(fl *pflag.FlagSet, source masterkey.Source) error {
	for _, name := range []string{"master-key-file", "master-key-credential", "master-key-command"} {
		if source == (masterkey.Source{}) && fl.Changed(name) {
			return Usage("--"+name, "the value is empty: name the key, or leave the flag out")
		}
	}
	return nil
}
