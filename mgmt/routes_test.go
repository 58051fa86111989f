package mgmt_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/querytest"
	"github.com/claudefs/claudefs/mgmt"
	"github.com/claudefs/claudefs/mgmt/internal/api"
	"github.com/claudefs/claudefs/mgmt/internal/load"
)

func TestOpenAPIIsValidAndServed(t *testing.T) {
	served := start(t).get("", "openapi.json").want(t, http.StatusOK).body
	if file, err := os.ReadFile("../docs/openapi.json"); err != nil || string(file) != served {
		t.Errorf("the served document differs from docs/openapi.json (%v)", err)
	}
	doc, err := openapi3.NewLoader().LoadFromData([]byte(served))
	must(t, err)
	must(t, doc.Validate(t.Context()))
	for _, route := range api.Routes() {
		if item := doc.Paths.Value(route.Path); item == nil || item.GetOperation(route.Method) == nil {
			t.Errorf("%s %s is not described", route.Method, route.Path)
		}
	}
	if doc.Paths.Len() != len(api.Routes()) {
		t.Errorf("%d paths for %d routes", doc.Paths.Len(), len(api.Routes()))
	}
}

// awaitDevices waits until a new cluster is healthy and has its last device.
func (s *server) awaitDevices() {
	s.t.Helper()
	testkit.Eventually(s.t, "a healthy cluster", func() bool {
		body := s.get(s.admin, "status").body
		return strings.Contains(body, `"state":"healthy"`) && strings.Contains(body, `"id":"1/2"`)
	})
}

// TestEveryRoute calls each route with a valid request. The server's helper checks each response
// against the OpenAPI file.
func TestEveryRoute(t *testing.T) {
	t.Parallel()
	addr, stopCluster := startCluster(t)
	cfg := newConfig(t)
	cfg.Connect, cfg.Query.Program = connectTo(addr), querytest.Program(t)
	s := startWith(t, cfg).connected()
	s.awaitDevices()
	testkit.Eventually(t, "the index", func() bool { return strings.Contains(s.get(s.admin, "index").body, `"state":"ready"`) })
	dir := t.TempDir()
	for _, name := range []string{"a", "b"} {
		must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		must(t, os.Truncate(filepath.Join(dir, name), 128<<20))
	}
	replace := strings.NewReplacer("DIR", dir, "SECRET", s.admin, "ID", s.token(mgmt.RoleReadOnly, 5, 5).ID).Replace
	called := map[string]bool{}
	for _, c := range []struct {
		target, body string // A GET has no body.
		status       int
		want         string
	}{
		{"/healthz", "", 200, "ok"},
		{"/metrics", "", 200, "claudefs_mgmt_index_ready 1"},
		{"openapi.json", "", 200, `"openapi"`},
		{"login", `{"token":"SECRET"}`, 200, `"role":"admin"`},
		{"logout", `{}`, 200, `{}`},
		{"whoami", "", 200, `"name":"admin0"`},
		{"tokens/create", `{"name":"n","role":"read-only","uid":9,"gids":[8,7],"ttl":"1d"}`, 200, `"gids":[8,7]`},
		{"tokens/create", `{"name":"n","role":"read-only","gids":[8]}`, 400, `\"uid\" is required`},
		{"tokens/create", `{"name":"n","role":"read-only","uid":9,"gids":[]}`, 400, "group"},
		{"tokens/create", `{"name":"n","role":"query","uid":9,"gids":[9]}`, 400, "admin, read-only"},
		{"tokens/create", `{"name":"\u001b","role":"admin","uid":9,"gids":[9]}`, 400, "printable"},
		{"tokens", "", 200, `"id":"ID"`},
		{"tokens/revoke", `{"id":"ID"}`, 200, `"uid":5`},
		{"tokens/revoke", `{"id":"ID"}`, 404, "no token"},
		{"audit?limit=1", "", 200, `"outcome":"failed"`},
		{"audit?limit=1001", "", 400, "1 to 1000"},

		{"health", "", 200, `cfs admin voter add`},
		{"status", "", 200, `"cluster_id":"test"`},
		{"space", "", 200, `"title":"live files"`},
		{"status?omit_groups=true", "", 200, `"groups":[]`},
		{"load", "", 200, `"samples":[`},
		{"clients", "", 200, `"clients":[`},
		{"events?kind=election&since=1d", "", 200, "became the leader"},
		{"events?kind=other", "", 400, "invalid kind"},
		{"deleted?path=/none", "", 200, `"records":[]`},
		{"deleted?path=none", "", 400, "absolute path"},
		{"top", "", 200, `"leader":1`},
		{"traces?since=10m&limit=5", "", 200, `"operations":[`},
		{"traces?since=-1s", "", 400, "positive duration"},
		{"index", "", 200, `"state":"ready"`},
		{"query", `{"sql":"SELECT 9007199254740993, NULL FROM range(2)","max_rows":1}`, 200, `"rows":[["9007199254740993",null]],"truncated":true`},
		{"query", `{"sql":"SELEC"}`, 400, "SELEC"},
		{"report?name=top-dirs&depth=1&limit=1", "", 200, `"name":"path"`},
		{"report?name=cold&age=1d&path=/missing", "", 404, "/missing"},

		{"volumes/create", `{"path":"/v","quota_bytes":1048576,"quota_inodes":9}`, 200, `"quota_bytes":1048576`},
		{"volumes/set", `{"path":"/v","quota_bytes":0}`, 200, `"quota_bytes":0,"quota_inodes":9`},
		{"volumes/set", `{"path":"/v","quota_bytes":-1}`, 400, "unsigned 64-bit integer"},
		{"volumes/set", `{"path":"/missing"}`, 404, "does not exist"},
		{"volumes", "", 200, `"path":"/v"`},
		{"grants", "", 200, `"grants":[]`},
		{"grants/create", `{"name":"g","rw":["/v"]}`, 409, "--tls off"},
		{"grants/set", `{"name":"g"}`, 404, "no grant"},
		{"grants/remove", `{"name":"g"}`, 409, "--tls off"},
		{"limits", "", 200, `"limits":[]`},
		{"limits/set", `{"key":"k"}`, 409, "--tls off"},
		{"quotas/set", `{"path":"/v","kind":"user","owner":"bob","quota_inodes":3}`, 400, "numeric"},
		{"quotas/set", `{"path":"/v","kind":"user","owner":"5","quota_inodes":3}`, 200, `{}`},
		{"quotas?path=/v", "", 200, `"quota_inodes":3`},
		{"quotas/remove", `{"path":"/v","kind":"user","owner":"5"}`, 200, `{}`},
		{"quotas/remove", `{"path":"/v","kind":"user","owner":"5"}`, 404, "no quota"},
		{"snapshots/create", `{"path":"/v","name":"<b>"}`, 200, `"root_ino":"`},
		{"snapshots", "", 200, `"name":"<b>"`},
		{"snapshots/delete", `{"path":"/v","name":"<b>"}`, 200, `"path":"/v"`},
		{"volumes/remove", `{"path":"/v"}`, 200, `"state":"remov`},
		{"schedules/set", `{"path":"/","name":"daily","every_ns":86400000000000,"keep":2}`, 200, `"keep":2`},
		{"schedules", "", 200, `"name":"daily"`},
		{"schedules/remove", `{"path":"/","name":"daily"}`, 200, `{}`},
		{"schedules", "", 200, `"schedules":[]`},

		{"replication", "", 200, `"state":"unpaired"`},
		{"replication/conflicts", "", 200, `"conflicts":[]`},
		{"replication/pause", `{}`, 400, "pair"},
		{"replication/resume", `{}`, 400, "pair"},

		{"scrub", `{"device":"1/0"}`, 200, `"id":"1/0"`},
		{"jobs", "", 200, `"jobs":[`},
		{"jobs/pause", `{"device":"1/9"}`, 404, "no device 1/9"},
		{"jobs/resume", `{"device":"1/9"}`, 404, "no device 1/9"},
		{"jobs/cancel", `{"device":"one"}`, 400, "NODE/SLOT"},
		{"jobs/rebalance", `{"device":"1/9"}`, 404, "no device 1/9"},
		{"jobs/rate", `{"device":"1/9","rate_bytes":1}`, 404, "no device 1/9"},
		{"health/mute", `{"code":"data-lost"}`, 400, "cannot be muted"},
		{"health/mute", `{"code":"few-voters","for_ns":-1}`, 400, "at least 1s"},
		{"health/mute", `{"code":"few-voters","for_ns":3600000000000,"note":"a test"}`, 200, "is muted until"},
		{"health/checks", "", 200, `"note":"a test"`},
		{"health/unmute", `{"code":"few-voters"}`, 200, "is not muted"},
		{"health/unmute", `{"code":"voters"}`, 404, "unknown health check"},
		{"nodes/drain", `{"node":1}`, 400, "redundancy"},
		{"nodes/remove", `{"node":1}`, 400, "node 1"},
		{"devices/replace", `{"device":"1/0","path":"DIR/a"}`, 200, `"added":"1/3"`},
		{"devices/remove", `{"device":"1/1"}`, 200, "being removed"},
		{"devices/add", `{"node":1,"path":"DIR/b"}`, 200, `"device":"1/4"`},
	} {
		t.Run(c.target, func(t *testing.T) {
			s := *s
			s.t = t
			req := request{method: http.MethodPost, target: c.target, token: s.admin, body: replace(c.body)}
			if c.body == "" {
				req.method = http.MethodGet
			}
			s.do(req).want(t, c.status, replace(c.want))
		})
		name, _, _ := strings.Cut(c.target, "?")
		called[name] = true
	}
	for _, route := range api.Routes() {
		if !called[routeName(route)] {
			t.Errorf("no case calls %s", route.Path)
		}
	}
	stopCluster()
	s.wantOutage()
	s.get(s.admin, "report?name=top-users").want(t, http.StatusOK)
}

// TestJobRoutes drains the only server. Its data has nowhere to go, so the jobs do not end.
func TestJobRoutes(t *testing.T) {
	t.Parallel()
	addr, _ := startCluster(t)
	cfg := newConfig(t)
	cfg.Connect = connectTo(addr)
	s, fs := startWith(t, cfg).connected(), dialFS(t, addr)
	s.awaitDevices()
	must(t, fs.WriteFile(t.Context(), "/file", make([]byte, 4<<20), 0o644))
	must(t, fs.Sync(t.Context()))
	s.post(s.admin, "nodes/drain", `{"node":1,"force":true}`).want(t, http.StatusOK, `"node":1`)
	await := func(state string, rate uint64) {
		t.Helper()
		testkit.Eventually(t, "the state "+state, func() bool {
			return slices.ContainsFunc(decode[struct{ Jobs []admin.Job }](t, s.get(s.admin, "jobs")).Jobs, func(j admin.Job) bool {
				return j.Device == "1/0" && j.Kind == "drain" && j.State == state && j.RateLimit == rate
			})
		})
	}
	const device = `{"device":"1/0"}`
	await("running", 0)
	s.post(s.admin, "jobs/pause", device).want(t, http.StatusOK, "is paused")
	await("paused", 0)
	s.post(s.admin, "jobs/rate", `{"device":"1/0","rate_bytes":1048576}`).want(t, http.StatusOK, "is limited")
	s.post(s.admin, "jobs/resume", device).want(t, http.StatusOK, "has resumed")
	await("running", 1<<20)
	s.post(s.admin, "jobs/cancel", device).want(t, http.StatusOK, "is cancelled")
}

func TestLoadHistory(t *testing.T) {
	cfg := newConfig(t)
	cfg.SampleInterval = 250 * time.Millisecond
	s, fs := startWith(t, cfg).connected(), dialFS(t, os.Getenv("CFS_SERVER"))
	samples := func() []load.Sample {
		return decode[struct{ Samples []load.Sample }](t, s.get(s.admin, "load")).Samples
	}
	testkit.Eventually(t, "a sample", func() bool { return len(samples()) > 0 })
	const size = 4 << 20
	must(t, fs.WriteFile(t.Context(), "/load", make([]byte, size), 0o644))
	must(t, fs.Sync(t.Context()))
	_, err := dialFS(t, os.Getenv("CFS_SERVER")).ReadFile(t.Context(), "/load")
	must(t, err)
	testkit.Eventually(t, "the throughput in the samples", func() bool {
		var read, written, ops float64
		for _, s := range samples() {
			read, written = read+s.ReadBytesPerSecond*s.Seconds, written+s.WriteBytesPerSecond*s.Seconds
			if ops += s.OpsPerSecond; s.OpsPerSecond > 0 && (s.P50NS <= 0 || s.P99NS < s.P50NS) {
				t.Fatalf("invalid latencies: %+v", s)
			}
		}
		return read+1 >= size && written > size && ops > 0 // Writes include parity.
	})
}

// denyACL returns an access ACL that grants r-x to everyone but one user.
func denyACL(uid uint32) []byte {
	acl := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][3]uint32{{0x01, 7, 1<<32 - 1}, {0x02, 0, uid}, {0x04, 5, 1<<32 - 1}, {0x10, 5, 1<<32 - 1}, {0x20, 5, 1<<32 - 1}} {
		acl = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(acl, e[0]|e[1]<<16), e[2])
	}
	return acl
}

func TestUsersSeeOnlyPathsTheyCouldList(t *testing.T) {
	t.Parallel()
	addr, _ := startCluster(t)
	cfg := newConfig(t)
	cfg.Connect = connectTo(addr)
	s, fs, ctx := startWith(t, cfg).connected(), dialFS(t, addr), t.Context()
	const user, group = 1000, 2000
	for name, mode := range map[string]os.FileMode{"open": 0o755, "closed": 0o700, "search": 0o711, "read": 0o744, "group": 0o750, "acl": 0o755} {
		must(t, fs.MkdirAll(ctx, "/see/"+name+"/v", 0o755))
		must(t, fs.Chown(ctx, "/see/"+name, 0, map[string]int{"group": group}[name]))
		must(t, fs.Chmod(ctx, "/see/"+name, mode))
	}
	must(t, fs.MkdirAll(ctx, "/see/search/deep/v", 0o755))
	must(t, fs.MkdirAll(ctx, "/see/closed/deep/v", 0o755))
	info, err := fs.Stat(ctx, "/see/acl")
	must(t, err)
	c, err := client.New(ctx, client.Config{Servers: []string{addr}})
	must(t, err)
	must(t, c.SetXattr(ctx, cfs.Cred{}, info.Sys().(*cfs.Attr).Ino, cfs.XattrACLAccess, denyACL(user), 0))
	must(t, c.Close(context.Background()))
	all := []string{"acl/v", "closed", "closed/deep/v", "closed/v", "group/v", "open/v", "read/v", "search/deep/v", "search/v"}
	for _, name := range all {
		s.post(s.admin, "volumes/create", fmt.Sprintf(`{"path":"/see/%s"}`, name)).want(t, http.StatusOK)
		testkit.Eventually(t, "the volume", func() bool { return !strings.Contains(s.get(s.admin, "volumes").body, "converting") })
	}
	for _, name := range all {
		s.post(s.admin, "snapshots/create", fmt.Sprintf(`{"path":"/see/%s","name":"s"}`, name)).want(t, http.StatusOK)
		s.post(s.admin, "schedules/set", fmt.Sprintf(`{"path":"/see/%s","name":"y","every_ns":%d,"keep":1}`, name, 1000*time.Hour)).want(t, http.StatusOK)
	}
	for _, c := range []struct {
		token   mgmt.Token
		volumes []string // The snapshots of "closed" are inside it.
	}{
		{s.token(mgmt.RoleReadOnly, user, 1, group), []string{"closed", "group/v", "open/v"}},
		{s.token(mgmt.RoleReadOnly, user+1, 1), []string{"acl/v", "closed", "open/v"}},
		{s.token(mgmt.RoleReadOnly, 0, 0), all},
		{s.token(mgmt.RoleAdmin, user, 1), all},
	} {
		for _, route := range []string{"volumes", "snapshots", "schedules"} {
			var got []string
			for _, item := range decode[map[string][]struct{ Path string }](t, s.get(c.token.Secret, route))[route] {
				if name, ok := strings.CutPrefix(item.Path, "/see/"); ok {
					got = append(got, name)
				}
			}
			want := slices.Clone(c.volumes)
			if route != "volumes" && len(want) < len(all) {
				want = slices.DeleteFunc(want, func(name string) bool { return name == "closed" })
			}
			if got = slices.Compact(got); !slices.Equal(got, want) {
				t.Errorf("%s of %s: got %q, want %q", route, c.token.Name, got, want)
			}
		}
	}
	reader := s.token(mgmt.RoleReadOnly, user, 1).Secret
	s.post(s.admin, "volumes/set", `{"path":"/see/closed/v","quota_inodes":1}`).want(t, http.StatusOK)
	for route, want := range map[string]string{"status": "volume (hidden)", "health": "volume (hidden)", "events": "election"} {
		s.get(s.admin, route).want(t, http.StatusOK, "/see/closed/v")
		if body := s.get(reader, route).want(t, http.StatusOK, want).body; strings.Contains(body, "/see/closed/") {
			t.Errorf("%s names a hidden directory: %s", route, body)
		}
	}
	s.get(reader, "events?kind=command").want(t, http.StatusForbidden)
	cluster, err := s.cfg.Connect(ctx)
	must(t, err)
	defer cluster.Close()
	for range 200 {
		_, err := cluster.Lookup(ctx, "/see/closed/deep/v")
		must(t, err)
	}
	s.get(s.admin, "top").want(t, http.StatusOK, `"path":"/see/closed/`)
	if body := s.get(s.token(mgmt.RoleReadOnly, user, 1).Secret, "top").want(t, http.StatusOK, `"path":"/see"`).body; strings.Contains(body, "/see/closed/") {
		t.Errorf("a hidden directory is listed as busy: %s", body)
	}
}
