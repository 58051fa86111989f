package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

// admin runs "cfs admin" commands and compares their output with cfs.json.txt.
type admin struct {
	t        *testing.T
	server   string
	identity string            // directory of its certificate
	fields   map[string]string // the golden list; nil while recording
}

// enrolAdmin enrols a new administrator.
func enrolAdmin(t *testing.T, c *cluster.Cluster) *admin {
	t.Helper()
	a := &admin{t: t, server: c.Addrs()[0], identity: t.TempDir()}
	if *recordDir == "" {
		a.fields = map[string]string{}
		for _, line := range ReadList(t, filepath.Join(Testdata, "cfs.json.txt")) {
			name, typ, _ := strings.Cut(line, ": ")
			a.fields[name] = typ
		}
	}
	token, err := c.Token(t.Context(), cfs.RoleAdmin, time.Hour)
	must(t, err)
	a.run("enrol", "--token", token)
	return a
}

// run runs a command with --json and returns the last document that it printed.
func (a *admin) run(command string, args ...string) map[string]any {
	a.t.Helper()
	argv := append(strings.Fields("admin "+command), args...)
	out := run(a.t, "cfs", append(argv, "--json", "--server", a.server, "--identity-dir", a.identity)...)
	var doc map[string]any
	for d := json.NewDecoder(bytes.NewReader(out)); doc == nil || d.More(); {
		doc = nil
		d.UseNumber()
		must(a.t, d.Decode(&doc))
		if a.fields != nil {
			a.check("cfs admin "+command+" $", doc)
		}
	}
	return doc
}

// check compares a JSON value with the item at path and the items below it.
func (a *admin) check(path string, value any) {
	want := strings.TrimSuffix(a.fields[path], " optional")
	if want == "any" {
		return
	}
	got := want // null fits every type
	switch value := value.(type) {
	case string:
		got = "string"
	case bool:
		got = "boolean"
	case json.Number:
		got = "number"
	case []any:
		got = "array"
		for _, element := range value {
			a.check(path+"[]", element)
		}
	case map[string]any:
		got = "object"
		for key, field := range value {
			if a.fields[path+".*"] != "" {
				key = "*"
			}
			a.check(path+"."+key, field)
		}
		for name, typ := range a.fields {
			key, ok := strings.CutPrefix(name, path+".")
			required := ok && !strings.ContainsAny(key, ".[") && !strings.HasSuffix(typ, " optional")
			if _, present := value[key]; required && !present {
				a.t.Errorf("cfs.json.txt: incompatible change: %s was removed", name)
			}
		}
	}
	if want == "" {
		a.t.Errorf("cfs.json.txt lacks %s: run go test ./cmd/cfs -run TestGolden -update", path)
	} else if got != want {
		a.t.Errorf("cfs.json.txt: incompatible change: %s was %q and is now %q", path, want, got)
	}
}

// checkAdminOutput runs the commands whose documents have no Go type that a test could inspect, and
// the others that are quick. It omits "session expire", which waits for a session timeout and
// prints through the same function as "journal add".
func checkAdminOutput(t *testing.T, a *admin) {
	a.run("journal add", "test")
	index := a.run("journal tail")["index"]
	a.run("journal done", recordedConsumer, fmt.Sprint(index))
	token := a.run("token create", "--role", "client")
	for _, command := range []string{"status", "nodes", "devices", "groups", "job list", "trace",
		"journal consumers", "token list", "identity list", "sessions", "shared-writes"} {
		a.run(command)
	}
	a.run("top", "--interval", "10ms")
	a.run("journal remove", "test")
	a.run("token remove", fmt.Sprint(token["id"]))
	a.run("revoke", strings.Repeat("1", cfs.KeyDigits))
}
