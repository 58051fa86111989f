package supervisor

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/cmd/internal/mountspec"
	"github.com/claudefs/claudefs/internal/cachectl"
)

// settings are the flags of "cfs mount" for one generation, without the token.
type settings struct {
	Servers     []string `json:"servers"`
	Path        string   `json:"path"`
	IdentityDir string   `json:"identity_dir"` // differs for each token; empty without TLS
	CacheDir    string   `json:"cache_dir"`
	Metrics     string   `json:"metrics"`
	Options     []string `json:"options"`
	Flags       []string `json:"flags"` // all others
}

// parseSettings returns the settings in the flags of "cfs mount", and the value of --token.
func parseSettings(args []string) (s settings, token string, _ error) {
	var servers, options string
	fields := map[string]*string{
		"--server": &servers, "--options": &options, "-o": &options, "--token": &token, "--path": &s.Path,
		"--identity-dir": &s.IdentityDir, "--cache-dir": &s.CacheDir, "--metrics": &s.Metrics,
	}
	for i := 0; i < len(args); i++ {
		name, value, valued := strings.Cut(args[i], "=")
		field := fields[name]
		if field == nil {
			s.Flags = append(s.Flags, args[i])
			continue
		}
		if !valued {
			if i++; i == len(args) {
				return s, "", fmt.Errorf("%s needs a value", name)
			}
			value = args[i]
		}
		if *field = value; field == &servers {
			s.Servers = append(s.Servers, mountspec.SplitOptions(value)...)
		}
	}
	if strings.Count(options, `"`)%2 != 0 {
		return s, "", fmt.Errorf("invalid options %q: missing closing quote", options)
	}
	for _, word := range mountspec.SplitOptions(options) {
		switch name, value, _ := strings.Cut(word, "="); name {
		case "token", "identity_dir", "cache_dir", "metrics":
			*fields["--"+strings.ReplaceAll(name, "_", "-")] = value
		default:
			s.Options = append(s.Options, word)
		}
	}
	s.Path = path.Clean("/" + s.Path)
	return s, token, nil
}

// args is the inverse of parseSettings. A takeover inherits a missing flag, so it names them all.
func (s settings) args() []string {
	args := append(slices.Clone(s.Flags), "--path="+s.Path, "--options="+strings.Join(s.Options, ","),
		"--identity-dir="+s.IdentityDir, "--cache-dir="+s.CacheDir, "--metrics="+s.Metrics)
	if len(s.Servers) > 0 {
		args = append(args, "--server="+strings.Join(s.Servers, ","))
	}
	return args
}

// sameCluster reports whether two settings are known to name one cluster.
func (s settings) sameCluster(o settings) bool {
	return s.IdentityDir != "" && s.IdentityDir == o.IdentityDir ||
		slices.ContainsFunc(s.Servers, func(server string) bool { return slices.Contains(o.Servers, server) })
}

// sameGeneration reports whether two settings differ at most in the servers of their cluster.
func (s settings) sameGeneration(o settings) bool {
	if !s.sameCluster(o) && !slices.Equal(s.Servers, o.Servers) {
		return false
	}
	s.Servers = o.Servers
	return slices.Equal(s.args(), o.args())
}

// cacheDirOf returns the cache directory of a generation, because two mounts cannot share one.
func (s settings) cacheDirOf(number int) string {
	if s.CacheDir == "" || number == 0 {
		return s.CacheDir
	}
	return filepath.Join(s.CacheDir, cachectl.NestedDir, strconv.Itoa(number))
}

// fixedOptions are the options that affect mountkeep.Settings.
var fixedOptions = []string{
	"ro", "rw", "noatime", "atime", "relatime", "strictatime", "sync", "async", "dirsync", "nosymfollow", "symfollow",
	"noexec", "exec", "suid", "nosuid", "dev", "nodev", "allow_suid", "allow_dev", "allow_other", "idmap", "uid", "gid", "context", "fscontext",
	"defcontext", "rootcontext", "read_ahead", "max_background", "coherence", "write_passthrough",
}

// withFixed returns s with the fixed settings of an existing mount. A daemon with others would
// refuse to take the mount over, and would abort it instead of recovering it.
func (s settings) withFixed(fixed map[string]string) settings {
	s.Path, s.CacheDir = fixed["--path"], fixed["--cache-dir"]
	if dir := fixed["--identity-dir"]; (dir == "") != (s.IdentityDir == "") {
		s.Flags = append(slices.Clone(s.Flags), map[bool]string{true: "--tls=off", false: "--tls=on"}[dir == ""])
	}
	s.IdentityDir = fixed["--identity-dir"]
	var words []string
	for _, key := range slices.Sorted(maps.Keys(fixed)) {
		name := strings.ReplaceAll(strings.TrimPrefix(strings.TrimPrefix(key, "option "), "--"), "-", "_")
		switch value := fixed[key]; {
		case !slices.Contains(fixedOptions, name), value == "", value == "false", value == "close-to-open":
		case value == "true":
			words = append(words, name)
		case name == "context":
			words = append(words, mountspec.SplitOptions(value)...)
		default:
			words = append(words, name+"="+value)
		}
	}
	kept := slices.DeleteFunc(slices.Clone(s.Options), func(word string) bool {
		name, _, _ := strings.Cut(word, "=")
		return slices.Contains(fixedOptions, name) && !slices.Contains(words, word)
	})
	s.Options = append(kept, slices.DeleteFunc(words, func(word string) bool { return slices.Contains(kept, word) })...)
	return s
}
