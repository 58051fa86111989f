package cli

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Reloader reads one flag of a running command again from the configuration files.
type Reloader struct {
	// Requests receives a value for each SIGHUP.
	Requests <-chan os.Signal

	cmd  *cobra.Command
	flag *pflag.Flag
}

// NewReloader makes SIGHUP request a reload, if a file has set the flag or the process runs in a
// systemd unit. Otherwise the signal still ends the command.
func NewReloader(cmd *cobra.Command, flag string) Reloader {
	r := Reloader{cmd: cmd, flag: cmd.Flags().Lookup(flag)}
	if socket, _ := Unit(); socket != "" || r.flag.Changed && r.checkSource() == nil {
		requests := make(chan os.Signal, 1)
		signal.Ignore(syscall.SIGHUP) // This removes the handler of Main.
		signal.Notify(requests, syscall.SIGHUP)
		r.Requests = requests
	}
	return r
}

// checkSource returns an error if the files have no effect on the flag.
func (r Reloader) checkSource() error {
	env, inEnv := r.lookUp(nil)
	switch _, open := r.flag.Annotations[configurableKey]; {
	case !open && r.flag.Changed:
		return fmt.Errorf("--%s on the command line overrides the configuration files", r.flag.Name)
	case !open:
		return fmt.Errorf("%s disables the configuration files", NoConfigEnv)
	case inEnv:
		return fmt.Errorf("%s overrides the configuration files", env.origin)
	}
	return nil
}

func (r Reloader) lookUp(conf config) (setting, bool) {
	return lookUp(conf, scopesFor(scopeOf(r.cmd), r.flag), r.flag.Name)
}

// Read sets value from the files. It leaves value alone if they do not have the flag.
func (r Reloader) Read(value pflag.Value) error {
	if err := r.checkSource(); err != nil {
		return err
	}
	conf, err := loadConfig(r.cmd)
	if err != nil {
		return err
	}
	if s, ok := r.lookUp(conf); ok {
		if err := s.apply(r.flag, value.Set); err != nil {
			return fmt.Errorf("%s: %w", s.origin, err)
		}
	}
	return nil
}
