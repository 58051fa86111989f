package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A flag that is not on the command line takes its value from the environment, or else from a
// configuration file. Both address a flag through a scope: the dotted path of a command, such as
// "server.join", that of one of its parents, or the global scope "". The narrowest scope wins.

// NoConfigEnv names the variable that disables both sources if it is not empty. Main sets it for
// child processes, whose command lines are complete.
const NoConfigEnv = "CFS_NO_CONFIG"

const (
	envPrefix = "CFS_"
	// scopeKey is the command annotation that overrides a command's scope.
	scopeKey = "scope"
	// configuredKey is the flag annotation that marks a value from one of the two sources.
	configuredKey = "configured"
	// configurableKey is the flag annotation that marks a flag that was looked up in them.
	configurableKey = "configurable"
)

// ownScopeOnly lists the flags that are read only in the scope of their own command, as NAME or
// SCOPE.NAME. They confirm a loss of data, or mean something else to a related command.
var ownScopeOnly = []string{
	"yes", "force", "release-reclaim", "after", "perf.fill.format", "dev.down.all",
	"admin.fsck.wait", "admin.fsck.checkpoint", "admin.scrub.device", "server.token",
	"accept-clock", "admin.replication.status.wait", "backup.restore.overwrite", "backup.restore.to",
	"backup.restore.lost", "backup.restore.changed", "admin.token.create.service",
	"admin.volume.purge.delete", "admin.volume.purge.accept", "admin.volume.purge.older-than", "stats.job", "stats.interval", "stats.count",
	"admin.replication.pair.token", "admin.replication.pair.read-only", "admin.replication.pair.replace",
}

// notGlobal lists the flags that are not read in the global scope, where their name has another
// meaning. For example, a mount's timeout makes I/O fail, and a client's "tls = off" must not
// create a cluster without TLS. An entry also covers the subcommands.
var notGlobal = []string{
	"mount.timeout", "umount.timeout", "mount.metrics", "mount.path", "server.tls", "demo.tls",
	"nfs.listen", "nfs.advertise", "nfs.metrics", "nfs.export", "nfs.service", "server.export",
	"s3.listen", "s3.advertise", "s3.metrics", "s3.export", "s3.read-only",
	"smb.name", "smb.read-only", "admin.rw", "admin.ro", "admin.quota.user", "admin.quota.group", "quota.user", "quota.group",
	"conduit.listen", "conduit.bind", "conduit.secret", "conduit.state-dir",
	"mgmt.listen", "mgmt.host", "mgmt.socket", "mgmt.state-dir", "mgmt.role", "mgmt.uid", "mgmt.gids", "mgmt.ttl",
}

// SetScope gives cmd a scope that does not follow from its position in the command tree.
func SetScope(cmd *cobra.Command, scope string) { cmd.Annotations = map[string]string{scopeKey: scope} }

// scopeOf returns the scope of a command. The root of "cfs-perf" has the scope "perf".
func scopeOf(cmd *cobra.Command) string {
	if scope, ok := cmd.Annotations[scopeKey]; ok {
		return scope
	}
	if !cmd.HasParent() {
		_, scope, _ := strings.Cut(cmd.Name(), "-")
		return scope
	}
	return qualify(scopeOf(cmd.Parent()), cmd.Name())
}

func qualify(scope, name string) string { return strings.TrimPrefix(scope+"."+name, ".") }

// enclosing returns scope and its parents, from the narrowest to the global scope.
func enclosing(scope string) []string {
	scopes := []string{scope}
	for scope != "" {
		scope = scope[:max(strings.LastIndexByte(scope, '.'), 0)]
		scopes = append(scopes, scope)
	}
	return scopes
}

// scopesFor returns the scopes in which a command's flag is looked up, narrowest first.
func scopesFor(scope string, f *pflag.Flag) []string {
	scopes, path := enclosing(scope), qualify(scope, f.Name)
	listed := func(s string) bool { return slices.Contains(notGlobal, qualify(s, f.Name)) }
	switch {
	case f.Name == "help" || f.Name == "version":
		return nil
	case f.Hidden || slices.Contains(ownScopeOnly, f.Name) || slices.Contains(ownScopeOnly, path):
		return scopes[:1]
	case slices.ContainsFunc(scopes, listed) || slices.Contains(scopes, "perf") || slices.Contains(scopes, "dev"):
		// A benchmark or a development cluster must never take the device or the directory that a
		// server or a user works on.
		return scopes[:len(scopes)-1]
	}
	return scopes
}

func envName(scope, flag string) string {
	return envPrefix + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(qualify(scope, flag)))
}

// useSettings makes cmd and its subcommands call ApplySettings before their flags are validated.
func useSettings(cmd *cobra.Command) {
	if cmd.Runnable() {
		next := cmd.PreRunE
		cmd.PreRunE = func(c *cobra.Command, args []string) error {
			if err := ApplySettings(c, c.Flags()); err != nil || next == nil {
				return err
			}
			return next(c, args)
		}
	}
	for _, child := range cmd.Commands() {
		useSettings(child)
	}
}

// ApplySettings sets the unset flags in fl from the environment and the configuration files, in
// the scope of cmd. Run calls it for every command of a program that has subcommands.
func ApplySettings(cmd *cobra.Command, fl *pflag.FlagSet) error {
	if os.Getenv(NoConfigEnv) != "" {
		return nil
	}
	conf, err := loadConfig(cmd)
	if err != nil {
		return Usage("", "%v", err)
	}
	fl.VisitAll(func(f *pflag.Flag) {
		if f.Changed || err != nil {
			return
		}
		_ = fl.SetAnnotation(f.Name, configurableKey, nil) // It fails only for an unknown flag.
		if s, ok := lookUp(conf, scopesFor(scopeOf(cmd), f), f.Name); ok {
			_ = fl.SetAnnotation(f.Name, configuredKey, nil)
			if err = s.apply(f, func(text string) error { return fl.Set(f.Name, text) }); err != nil {
				err = Usage("", "%s: %v", s.origin, ValueError(err))
			}
		}
	})
	DropOverridden(fl)
	return err
}

// setting is a flag's value or the items of its list, and its origin for error messages.
type setting struct {
	values []string
	origin string
}

// commaSeparated lists the flags of type string that take a list.
var commaSeparated = []string{"server", "options", "otlp-headers"}

// apply passes the setting to set in the form that the flag takes on the command line.
func (s setting) apply(f *pflag.Flag, set func(string) error) error {
	switch {
	case f.Value.Type() == "stringArray": // An item may contain commas.
		for _, value := range s.values {
			if err := set(value); err != nil {
				return err
			}
		}
		return nil
	case len(s.values) > 1 && !accumulates(f) && !slices.Contains(commaSeparated, f.Name):
		return fmt.Errorf("want one value, not a list of %d", len(s.values))
	}
	return set(strings.Join(s.values, ","))
}

func lookUp(conf config, scopes []string, flag string) (setting, bool) {
	for _, scope := range scopes {
		name := envName(scope, flag)
		if value := strings.TrimSpace(os.Getenv(name)); value != "" {
			return setting{[]string{value}, name}, true
		}
	}
	for _, scope := range scopes {
		if s, ok := conf[configKey{scope, flag}]; ok {
			return s, true
		}
	}
	return setting{}, false
}

// exclusions lists flag values, and the configured flags that they override.
var exclusions = []struct {
	flag, value string // An empty value stands for any.
	excludes    []string
	// always applies the entry even if the flag is itself configured.
	always bool
}{
	{"token", "", []string{"tls"}, false},
	{"bootstrap-token", "", []string{"tls"}, false},
	{"identity-dir", "", []string{"tls"}, false},
	{"tls", "off", []string{"token", "bootstrap-token", "identity-dir"}, true},
	{"syslog", "true", []string{"log-file"}, true},
	{"log-file", "", []string{"syslog"}, true},
	{"seed", "", []string{"seed-nodes"}, false},
	{"seed-nodes", "", []string{"seed"}, false},
	{"coherence", "strict", []string{"cache-dir", "write-passthrough"}, false},
	{"master-key-file", "", []string{"master-key-credential", "master-key-command"}, false},
	{"master-key-credential", "", []string{"master-key-file", "master-key-command"}, false},
	{"master-key-command", "", []string{"master-key-file", "master-key-credential"}, false},
}

// DropOverridden resets the configured flags that contradict another flag, so that "--tls off"
// works in a shell that has CFS_TOKEN set, and "--token" in one that has CFS_TLS=off.
func DropOverridden(fl *pflag.FlagSet) {
	for _, e := range exclusions {
		f := fl.Lookup(e.flag)
		if f == nil || !f.Changed || isConfigured(f) && !e.always {
			continue
		}
		if value := f.Value.String(); value == "" || e.value != "" && value != e.value {
			continue
		}
		for _, name := range e.excludes {
			if f := fl.Lookup(name); f != nil && isConfigured(f) {
				reset(f)
			}
		}
	}
}

// DropConfigured resets the flags that the environment or a configuration file has set, except one.
func DropConfigured(fl *pflag.FlagSet, except string) {
	fl.VisitAll(func(f *pflag.Flag) {
		if isConfigured(f) && f.Name != except {
			reset(f)
		}
	})
}

// reset gives a configured flag its default.
func reset(f *pflag.Flag) {
	value := f.Value
	if wrapper, ok := value.(normalized); ok {
		value = wrapper.Value
	}
	// A default is valid, so neither call fails.
	if list, ok := value.(pflag.SliceValue); ok {
		_ = list.Replace(nil) // Set would append.
	} else {
		_ = value.Set(f.DefValue)
	}
	f.Changed = false
	delete(f.Annotations, configuredKey)
}

// Override sets a flag as the command line would, replacing a configured value.
func Override(fl *pflag.FlagSet, f *pflag.Flag, value string) error {
	delete(f.Annotations, configuredKey)
	return fl.Set(f.Name, value)
}

func isConfigured(f *pflag.Flag) bool {
	_, ok := f.Annotations[configuredKey]
	return ok
}

// IsOpen reports whether a flag was looked up in all sources, and none has set it.
func IsOpen(f *pflag.Flag) bool {
	_, ok := f.Annotations[configurableKey]
	return ok && !f.Changed
}
