package mgmt_test

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/mgmt"
)

// startWithTeams serves a cluster with TLS, /open/v and /closed/v. Only root can list /closed.
func startWithTeams(t *testing.T) *server {
	cluster, cfg := testcluster.New(t, testcluster.Options{Devices: 3, TLS: true}), newConfig(t)
	cfg.Connect = func(context.Context) (*admin.Client, error) { return admin.New(cluster.AdminHost.AdminConfig()) }
	c := cluster.NewClient(t, client.Config{})
	for name, mode := range map[string]uint32{"open": 0o755, "closed": 0o700} {
		dir, err := c.Create(t.Context(), cfs.Cred{}, cfs.RootIno, name, cfs.ModeDir|mode, 0, "", true)
		must(t, err)
		_, err = c.Create(t.Context(), cfs.Cred{}, dir.Ino, "v", cfs.ModeDir|0o755, 0, "", true)
		must(t, err)
	}
	return startWith(t, cfg).connected()
}

func TestTeamRoutes(t *testing.T) {
	t.Parallel()
	s := startWithTeams(t)
	reader := s.token(mgmt.RoleReadOnly, 7, 8).Secret
	change := func(route, body string) {
		t.Helper()
		s.post(s.admin, route, body).want(t, http.StatusOK)
	}
	change("grants/create", `{"name":"a","rw":["/open/v"],"ops_per_second":100}`)
	change("grants/create", `{"name":"b","rw":["/closed/v"]}`)
	change("grants/set", `{"name":"a","ro":["/closed/v"]}`)
	change("grants/set", `{"name":"a","bytes_per_second":2000000}`)
	s.post(s.admin, "grants/set", `{"name":"b","rw":[]}`).want(t, http.StatusBadRequest, "at least one path")
	const limit = `"limit":{"bytes_per_second":2000000,"ops_per_second":100}`
	s.get(s.admin, "grants").want(t, http.StatusOK, limit+`,"name":"a","privileged":false,"ro":["/closed/v"],"rw":["/open/v"]`, `"name":"b"`)
	s.get(reader, "grants").want(t, http.StatusOK, `[{`+limit+`,"name":"a","privileged":false,"ro":[],"rw":["/open/v"]}]`)
	change("grants/set", `{"name":"b","privileged":true}`)
	change("grants/set", `{"name":"b","ops_per_second":100}`)
	s.get(s.admin, "grants").want(t, http.StatusOK, `"name":"b","privileged":true`)
	change("grants/remove", `{"name":"a"}`)
	s.get(reader, "grants").want(t, http.StatusOK, `"grants":[]`)

	key := `{"key":"` + strings.Repeat("a", cfs.KeyDigits) + `",`
	change("limits/set", key+`"ops_per_second":100}`)
	change("limits/set", key+`"bytes_per_second":2000000}`)
	s.get(reader, "limits").want(t, http.StatusOK, key+limit)
	change("limits/set", key+`"ops_per_second":0,"bytes_per_second":0}`)
	s.get(reader, "limits").want(t, http.StatusOK, `"limits":[]`)

	for _, fields := range []string{
		`"user","owner":"default","quota_bytes":500,"quota_inodes":5`, `"user","owner":"7","quota_bytes":0`, `"user","owner":"8","quota_bytes":1`,
		`"group","owner":"7","quota_bytes":1`, `"group","owner":"8","quota_bytes":2`, `"group","owner":"8","quota_inodes":3`,
	} {
		change("quotas/set", `{"path":"/open/v","kind":`+fields+`}`)
	}
	want := []admin.OwnerUsage{
		{Kind: "user", Owner: "7", QuotaInodes: 5, OwnQuota: true},
		{Kind: "user", Owner: "default", QuotaBytes: 500, QuotaInodes: 5, OwnQuota: true},
		{Kind: "group", Owner: "8", QuotaBytes: 2, QuotaInodes: 3, OwnQuota: true},
	}
	if got := decode[struct{ Owners []admin.OwnerUsage }](t, s.get(reader, "quotas?path=/open/v")).Owners; !slices.Equal(got, want) {
		t.Errorf("a user sees %+v, want %+v", got, want)
	}
	for _, dir := range []string{"/closed/v", "/closed/missing"} {
		s.get(reader, "quotas?path="+dir).want(t, http.StatusNotFound, "there is no volume")
	}
}
