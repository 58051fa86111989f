package cli

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const (
	defaultConfigDir = "/etc/claudefs"
	configDirEnv     = "CFS_CONFIG_DIR"
	// maxConfigBytes bounds one configuration file.
	maxConfigBytes = 64 << 10
	// maxConfigBrackets and maxLineDots bound the nesting, whose cost in the TOML parser is more
	// than linear.
	maxConfigBrackets = 1024
	maxLineDots       = 512
)

// programScopes are the top-level scopes of all programs. A file with such a name, like
// mount.toml, holds that scope's keys at its top level.
var programScopes = []string{"server", "mount", "umount", "nfs", "s3", "conduit", "csi", "mgmt", "query", "admin", "backup", "demo", "storaged", "perf", "dev"}

type configKey struct{ scope, flag string }

// config holds the settings of the configuration files.
type config map[configKey]setting

// loadConfig reads the *.toml files in the order of their names. A later file overrides an earlier
// one. It checks the keys that could apply to cmd, so a typo for one command cannot stop another.
func loadConfig(cmd *cobra.Command) (config, error) {
	dir := cmp.Or(os.Getenv(configDirEnv), defaultConfigDir)
	entries, err := os.ReadDir(dir)
	if dir == defaultConfigDir && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("configuration directory: %w", err)
	}
	conf, scopes := config{}, enclosing(scopeOf(cmd))
	for _, entry := range entries {
		stem, ok := strings.CutSuffix(entry.Name(), ".toml")
		if !ok || strings.HasPrefix(stem, ".") {
			continue
		}
		scope := ""
		if slices.Contains(programScopes, stem) {
			scope = stem
		}
		if !slices.Contains(scopes, scope) {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		raw, err := readLimited(path, maxConfigBytes)
		if errors.Is(err, fs.ErrPermission) && scope == "" {
			continue // It holds another user's secrets.
		}
		if err != nil {
			return nil, err
		}
		file, err := parseConfig(path, scope, raw)
		if err != nil {
			return nil, err
		}
		if err := file.check(cmd, scope); err != nil {
			return nil, err
		}
		maps.Copy(conf, file)
	}
	return conf, nil
}

// parseConfig parses a file whose top-level keys belong to scope. Table names are absolute.
func parseConfig(path, scope string, raw []byte) (config, error) {
	if bytes.Count(raw, []byte("["))+bytes.Count(raw, []byte("{")) > maxConfigBrackets {
		return nil, fmt.Errorf("%s: more than %d tables and arrays", path, maxConfigBrackets)
	}
	for line := range bytes.Lines(raw) {
		if bytes.Count(line, []byte(".")) > maxLineDots {
			return nil, fmt.Errorf("%s: a line has more than %d dots: write a long list as an array on several lines", path, maxLineDots)
		}
	}
	var top map[string]any
	if err := toml.Unmarshal(raw, &top); err != nil {
		var syntax toml.ParseError
		if !errors.As(err, &syntax) {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return nil, fmt.Errorf(`%s:%d: invalid TOML: %s; lines have the form key = "value"`, path, syntax.Position.Line, syntax.Message)
	}
	conf := config{}
	return conf, conf.addTable(path, "", scope, top)
}

// addTable adds the keys of the table with the given name to scope, and then its subtables.
func (c config) addTable(path, name, scope string, table map[string]any) error {
	for _, written := range slices.Sorted(maps.Keys(table)) {
		key := strings.ReplaceAll(strings.ToLower(written), "_", "-")
		if sub, ok := table[written].(map[string]any); ok {
			if err := c.addTable(path, qualify(name, key), qualify(name, key), sub); err != nil {
				return err
			}
			continue
		}
		origin := fmt.Sprintf("%s: key %q", path, qualify(name, written))
		values, ok := flagTexts(table[written])
		if !ok {
			return fmt.Errorf("%s: want a string, a number, a boolean or an array of them", origin)
		}
		if _, twice := c[configKey{scope, key}]; twice {
			return fmt.Errorf("%s: set twice", origin)
		}
		c[configKey{scope, key}] = setting{values, origin}
	}
	return nil
}

// flagTexts returns a TOML value, or each item of an array, as it would be written on the command
// line.
func flagTexts(value any) (texts []string, ok bool) {
	items, isArray := value.([]any)
	if !isArray {
		items = []any{value}
	}
	for _, item := range items {
		switch v := item.(type) {
		case string, bool, int64:
			texts = append(texts, fmt.Sprint(v))
		case float64:
			texts = append(texts, strconv.FormatFloat(v, 'f', -1, 64))
		default:
			return nil, false
		}
	}
	return texts, true
}

// check rejects the keys of a file that no command would read. It skips the tables of commands
// other than cmd and its parents. Only the program cfs knows all global keys and all tables.
func (c config) check(cmd *cobra.Command, fileScope string) error {
	keys, tables := map[configKey]bool{}, map[string]bool{}
	listKeys(cmd.Root(), keys, tables)
	own, knowsAll := enclosing(scopeOf(cmd)), scopeOf(cmd.Root()) == ""
	byOrigin := func(a, b configKey) int { return cmp.Compare(c[a].origin, c[b].origin) }
	for _, key := range slices.SortedFunc(maps.Keys(c), byOrigin) {
		scopes, origin := enclosing(key.scope), c[key].origin
		// known is the narrowest scope of a command that encloses the key.
		known := scopes[slices.IndexFunc(scopes, func(s string) bool {
			return s == "" || tables[s] || slices.Contains(programScopes, s)
		})]
		switch {
		case !slices.Contains(scopes, fileScope):
			return fmt.Errorf("%s: this file is read only by %s: move the table to another file", origin, fileScope)
		case keys[key], !slices.Contains(own, known), known == "" && !knowsAll:
		case known != key.scope:
			return fmt.Errorf("%s: unknown table [%s]: want the name of a command", origin, key.scope)
		default:
			return unknownKey(origin, key, keys)
		}
	}
	return nil
}

// listKeys adds the valid keys and the scopes of cmd and its subcommands.
func listKeys(cmd *cobra.Command, keys map[configKey]bool, tables map[string]bool) {
	scope := scopeOf(cmd)
	tables[scope] = true
	add := func(f *pflag.Flag) {
		for _, s := range scopesFor(scope, f) {
			keys[configKey{s, f.Name}] = true
		}
	}
	cmd.LocalFlags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)
	for _, child := range cmd.Commands() {
		listKeys(child, keys, tables)
	}
}

// unknownKey names the tables in which the key is valid, if there are any below its own.
func unknownKey(origin string, key configKey, keys map[configKey]bool) error {
	var tables []string
	for valid := range keys {
		if valid.flag == key.flag && slices.Contains(enclosing(valid.scope), key.scope) {
			tables = append(tables, "["+valid.scope+"]")
		}
	}
	if len(tables) == 0 {
		return fmt.Errorf("%s: unknown key: want the name of a flag, as --help lists them", origin)
	}
	slices.Sort(tables)
	return fmt.Errorf("%s: valid only in %s", origin, strings.Join(tables, " or "))
}
