package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// settingsTree returns commands that print the flags that are set.
func settingsTree(program string) *cobra.Command {
	command := func(name string, strs ...string) *cobra.Command {
		cmd := &cobra.Command{Use: name, RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.Flags().VisitAll(func(f *pflag.Flag) {
				if f.Changed || f.Name == "seed" && f.Value.String() != "[]" {
					fmt.Fprintf(cmd.OutOrStdout(), "%s=%s ", f.Name, f.Value)
				}
			})
			return nil
		}}
		for _, name := range strs {
			cmd.Flags().String(name, "", "")
		}
		cmd.Flags().Bool("force", false, "")
		return cmd
	}
	server, mount := command("server", "data-dir", "token", "metrics", "tls"), command("mount", "token", "metrics", "tls")
	server.AddCommand(command("join", "data-dir", "token", "tls"))
	server.Flags().StringSlice("seed", nil, "")
	server.Flags().StringSlice("seed-nodes", nil, "")
	mount.Flags().StringSlice("server", nil, "")
	mount.Flags().StringArray("exclude", nil, "")
	mount.Flags().Duration("cache-ttl", 0, "")
	_ = server.MarkFlagRequired("data-dir")
	root := &cobra.Command{Use: program}
	root.AddCommand(server, mount)
	return root
}

func TestSettings(t *testing.T) {
	type files = map[string]string
	for _, c := range []struct {
		name, env, line string
		files           files
		want            string
	}{
		{"a variable satisfies a required flag", "CFS_DATA_DIR=/d", "cfs server", nil, "data-dir=/d"},
		{"the command line wins", "CFS_SERVER=a", "cfs mount --server b", nil, "server=[b:9400]"},
		{"the narrowest variable wins", "CFS_DATA_DIR=/a CFS_SERVER_DATA_DIR=/b", "cfs server join", nil, "data-dir=/b"},
		{"a variable wins over a file", "CFS_CACHE_TTL=1min", "cfs mount", files{"mount.toml": `cache-ttl = "2s"`}, "cache-ttl=1m0s"},
		{"an empty variable is unset", "CFS_CACHE_TTL=", "cfs mount", files{"mount.toml": `cache_ttl = "2s"`}, "cache-ttl=2s"},
		{"a later file wins", "", "cfs mount", files{"1.toml": `token = "a"`, "2.toml": `token = "b"`, "3.toml.bak": "?"}, "token=b"},
		{"a table wins", "", "cfs mount", files{"1.toml": "[mount]\ntoken = 'a'", "2.toml": `token = "b"`}, "token=a"},
		{"BOM and CRLF", "", "cfs mount", files{"a.toml": byteOrderMark + "# x\r\nserver = [\"a\", \"b:1\",]\r\n"}, "server=[a:9400,b:1]"},
		{"a repeatable flag", "", "cfs mount", files{"mount.toml": `exclude = ["/a", "b,c"]`}, `exclude=[/a,"b,c"]`},
		{"an empty list", "", "cfs mount", files{"1.toml": `exclude = "a"`, "2.toml": "exclude = []"}, ""},
		{"another command's file", "", "cfs mount", files{"server.toml": "token = 'a'\n?"}, ""},
		{"another command's table", "", "cfs mount", files{"a.toml": "[server]\ntypo = 1\n[perf.x]\ny = 1"}, ""},
		{"a client's token", "CFS_TOKEN=t CFS_DATA_DIR=/d", "cfs server", nil, "data-dir=/d"},
		{"a joiner's token", "CFS_TOKEN=t", "cfs server join", nil, "token=t"},
		{"a server's metrics port", "CFS_METRICS=a", "cfs mount", nil, ""},
		{"TLS off", "CFS_TOKEN=t", "cfs mount --tls off", nil, "tls=off"},
		{"a token on the command line", "CFS_TLS=off", "cfs mount --token t", nil, "token=t"},
		{"a client without TLS", "CFS_TLS=off", "cfs server --data-dir /d", nil, "data-dir=/d"},
		{"a joiner beside a client without TLS", "CFS_TLS=off", "cfs server join", nil, ""},
		{"servers without TLS", "CFS_SERVER_TLS=off", "cfs server join", nil, "tls=off"},
		{"seed nodes on the command line", "CFS_SEED=a CFS_DATA_DIR=/d", "cfs server --seed-nodes b", nil, "data-dir=/d seed-nodes=[b:9400]"},
		{"an inherited confirmation", "CFS_FORCE=1 CFS_SERVER_FORCE=1", "cfs server join", files{"server.toml": "force = true"}, ""},
		{"an exact confirmation", "CFS_SERVER_JOIN_FORCE=1", "cfs server join", nil, "force=true"},
		{"benchmarks", "CFS_TOKEN=t CFS_PERF_CACHE_TTL=1s", "cfs-perf mount", files{"a.toml": "other = 1\ntls = 'on'"}, "cache-ttl=1s"},
		{"disabled", "CFS_NO_CONFIG=1 CFS_TOKEN=t", "cfs mount", files{"a.toml": "?"}, ""},

		{"bad variable", "CFS_MOUNT_FORCE=maybe", "cfs mount", nil, `cfs mount: CFS_MOUNT_FORCE: invalid value "maybe": want true or false`},
		{"bad value", "", "cfs mount", files{"a.toml": "cache-ttl = 5"},
			`cfs mount: a.toml: key "cache-ttl": invalid duration "5": want a number with a unit, such as 30s, 5min or 1d`},
		{"a list for one value", "", "cfs server", files{"a.toml": `data-dir = ["/a", "/b"]`},
			`cfs server: a.toml: key "data-dir": want one value, not a list of 2`},
		{"unknown key", "", "cfs mount", files{"mount.toml": "tokn = 1"},
			`cfs mount: mount.toml: key "tokn": unknown key: want the name of a flag, as --help lists them`},
		{"unknown table", "", "cfs mount", files{"a.toml": "[mnt]\ntoken = 1"},
			`cfs mount: a.toml: key "mnt.token": unknown table [mnt]: want the name of a command`},
		{"global confirmation", "", "cfs mount", files{"a.toml": "force = true"},
			`cfs mount: a.toml: key "force": valid only in [mount] or [server.join] or [server]`},
		{"misplaced table", "", "cfs mount", files{"mount.toml": "[server]\ntoken = 1"},
			`cfs mount: mount.toml: key "server.token": this file is read only by mount: move the table to another file`},
		{"duplicate", "", "cfs mount", files{"a.toml": "cache-ttl = 0\ncache_ttl = 0"}, `cfs mount: a.toml: key "cache_ttl": set twice`},
		{"deep nesting", "", "cfs mount", files{"a.toml": strings.Repeat("a.", 30000) + "a = 1"},
			"cfs mount: a.toml: a line has more than 512 dots: write a long list as an array on several lines"},
		{"syntax", "", "cfs mount", files{"a.toml": "\ntoken = abc"},
			`cfs mount: a.toml:2: invalid TOML: expected value but found "abc" instead; lines have the form key = "value"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for _, pair := range os.Environ() {
				if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, envPrefix) {
					t.Setenv(name, "")
				}
			}
			t.Setenv(configDirEnv, dir)
			for _, pair := range strings.Fields(c.env) {
				name, value, _ := strings.Cut(pair, "=")
				t.Setenv(name, value)
			}
			for name, text := range c.files {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			var out bytes.Buffer
			words := strings.Fields(c.line)
			root := settingsTree(words[0])
			root.SetArgs(words[1:])
			root.SetOut(&out)
			Run(t.Context(), root, &out)
			if got := strings.TrimSpace(strings.ReplaceAll(out.String(), dir+"/", "")); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func FuzzParseConfig(f *testing.F) {
	for _, text := range []string{"a = 1\r\n[server.join]\ntoken = ['x', 2.5]", byteOrderMark + "a.b = {c = true}", "[[x]]", `["."]` + "\n''=1"} {
		f.Add([]byte(text))
	}
	mount, _, _ := settingsTree("cfs").Find([]string{"mount"})
	f.Fuzz(func(t *testing.T, raw []byte) {
		conf, err := parseConfig("f.toml", "", raw)
		if err == nil {
			err = conf.check(mount, "")
		}
		if err != nil && !strings.HasPrefix(err.Error(), "f.toml:") {
			t.Errorf("the error does not name the file: %v", err)
		}
	})
}
