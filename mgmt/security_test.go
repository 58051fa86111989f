package mgmt_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/mgmt"
	"github.com/claudefs/claudefs/mgmt/internal/api"
	"github.com/claudefs/claudefs/mgmt/internal/auth"
)

// These lists repeat the access rules, so that a mistake in the route table fails a test.
var (
	publicRoutes = []string{"/healthz", "openapi.json", "login", "logout"}
	// readRoutes are the POST routes that change nothing.
	readRoutes  = []string{"login", "logout", "query"}
	adminReads  = []string{"tokens", "audit", "deleted"}
	ownerRoutes = []string{"tokens", "tokens/create", "tokens/revoke"}
	localRoutes = []string{"whoami", "index", "query", "report"}
)

func routeName(r api.Route) string { return strings.TrimPrefix(r.Path, api.Prefix) }

func isChange(r api.Route) bool {
	return r.Method == http.MethodPost && !slices.Contains(readRoutes, routeName(r))
}

// plain returns a request for a route that passes the checks before its own input is examined.
func plain(r api.Route, token string) request {
	return request{method: r.Method, target: r.Path, token: token, body: map[string]string{http.MethodPost: "{}"}[r.Method]}
}

func TestEveryRouteRefusesBadRequests(t *testing.T) {
	s := start(t)
	reader, lesserAdmin, revoked := s.token(mgmt.RoleReadOnly, 0, 0), s.token(mgmt.RoleAdmin, 1000, 1000), s.token(mgmt.RoleAdmin, 0, 0)
	_, err := s.local.RevokeToken(t.Context(), revoked.ID)
	must(t, err)
	expired, err := s.local.CreateToken(t.Context(), mgmt.Token{Name: "old", Role: mgmt.RoleAdmin, GIDs: []uint32{0}}, time.Nanosecond)
	must(t, err)
	s.get(expired.Secret, "whoami").want(t, http.StatusUnauthorized, "expired")
	before, err := s.local.Audit(t.Context(), 0, 1)
	must(t, err)

	all := func(api.Route) bool { return true }
	private := func(r api.Route) bool { return !slices.Contains(publicRoutes, routeName(r)) }
	isPost := func(r api.Route) bool { return r.Method == http.MethodPost }
	token := func(text string) func(*request) { return func(r *request) { r.token = text } }
	body := func(text string) func(*request) { return func(r *request) { r.body = text } }
	header := func(name, value string) func(*request) {
		return func(r *request) { r.headers = map[string]string{name: value} }
	}
	// Bad tokens exhaust the budget for failed logins during the test.
	badToken := []api.Code{api.CodeUnauthenticated, api.CodeRateLimited}
	forbidden, invalid := []api.Code{api.CodeForbidden}, []api.Code{api.CodeInvalid}
	for _, c := range []struct {
		name    string
		applies func(api.Route) bool
		modify  func(*request)
		want    []api.Code
	}{
		{"no token", private, token(""), []api.Code{api.CodeUnauthenticated}},
		{"expired token", private, token(expired.Secret), badToken},
		{"revoked token", private, token(revoked.Secret), badToken},
		{"wrong secret", private, token(s.admin + "x"), badToken},
		{"read-only token", func(r api.Route) bool { return isChange(r) || slices.Contains(adminReads, routeName(r)) }, token(reader.Secret), forbidden},
		{"admin token of a user", func(r api.Route) bool { return slices.Contains(ownerRoutes, routeName(r)) }, token(lesserAdmin.Secret), forbidden},
		{"foreign origin", all, header("Origin", "https://foreign.invalid"), forbidden},
		{"origin with another port", all, header("Origin", "https://127.0.0.1:1"), forbidden},
		{"origin without TLS", all, header("Origin", strings.Replace(s.url, "https", "http", 1)), forbidden},
		{"null origin", all, header("Origin", "null"), forbidden},
		{"cross-site fetch", all, header("Sec-Fetch-Site", "same-site"), forbidden},
		{"foreign host", all, header("Host", "localhost.foreign.invalid"), forbidden},
		{"oversized body", all, body(`{"x":"` + strings.Repeat("x", api.MaxBodyBytes) + `"}`), []api.Code{api.CodeTooLarge}},
		{"malformed JSON", all, body(`{"path":`), invalid},
		{"trailing data", all, body(`{}{}`), invalid},
		{"not an object", all, body(`null`), invalid},
		{"deep nesting", all, body(strings.Repeat("[", 20000)), invalid},
		{"invalid UTF-8", all, body("{\"path\":\"/\xff\"}"), invalid},
		{"unknown field", all, body(`{"unknown":1}`), invalid},
		{"unknown parameter", all, func(r *request) { r.target += "?token=x" }, invalid},
		{"form", isPost, header("Content-Type", "text/plain"), invalid},
		{"wrong method", all, func(r *request) { r.method = http.MethodDelete }, []api.Code{api.CodeMethod}},
	} {
		for _, route := range api.Routes() {
			if !c.applies(route) {
				continue
			}
			req := plain(route, s.admin)
			c.modify(&req)
			got := s.do(req)
			if !slices.Contains(c.want, got.err.Code) || got.status/100 != 4 || got.err.Message == "" {
				t.Errorf("%s, %s: status %d, %.200s; want %v", route.Path, c.name, got.status, got.body, c.want)
			}
			if !strings.Contains(got.header.Get("Content-Security-Policy"), "default-src 'none'") ||
				got.header.Get("Cache-Control") != "no-store" || got.header.Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("%s, %s: unsafe headers: %v", route.Path, c.name, got.header)
			}
		}
	}

	// No change has started, and each route's refusals are in the audit log.
	entries, err := s.local.Audit(t.Context(), 0, 1000)
	must(t, err)
	refused := map[string]bool{}
	for _, e := range entries {
		if refused[e.Action] = true; e.ID > before[0].ID && e.Outcome != "refused" {
			t.Errorf("a bad request was not refused: %+v", e)
		}
	}
	for _, route := range api.Routes() {
		if isChange(route) != route.Change || route.Change && !refused[routeName(route)] {
			t.Errorf("%s: Change is %v, and the audit log has its refusal: %v", route.Path, route.Change, refused[routeName(route)])
		}
		if !isChange(route) && !slices.Contains(adminReads, routeName(route)) {
			if got := s.do(plain(route, reader.Secret)); got.status == http.StatusForbidden || got.status == http.StatusUnauthorized {
				t.Errorf("%s refuses a read-only token: %s", route.Path, got.body)
			}
		}
	}
}

func TestDashboardChecksHost(t *testing.T) {
	cfg := newConfig(t)
	cfg.Hosts = []string{"127.0.0.1", "Mgmt.Example"}
	s := startWith(t, cfg)
	for host, status := range map[string]int{"mgmt.example:8443": 200, "localhost:1": 200, "[::1]": 200, "foreign.invalid": 403, "127.0.0.2": 403} {
		s.do(request{method: http.MethodGet, target: "/", headers: map[string]string{"Host": host}}).want(t, status)
	}
	page := s.do(request{method: http.MethodGet, target: "/", headers: map[string]string{"Sec-Fetch-Site": "cross-site"}}).want(t, 200, "<html")
	if csp := page.header.Get("Content-Security-Policy"); !strings.Contains(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
		t.Errorf("content security policy: %s", csp)
	}
	s.get(s.admin, "nothing").want(t, http.StatusNotFound, "not_found")
}

func TestSessions(t *testing.T) {
	s := start(t)
	token := s.token(mgmt.RoleAdmin, 0, 0)
	if want := s.url + "/#token=" + token.Secret; token.LoginURL != want {
		t.Errorf("login URL %s, want %s", token.LoginURL, want)
	}
	logIn := func() map[string]string {
		cookie, err := http.ParseSetCookie(s.post("", "login", `{"token":"`+token.Secret+`"}`).want(t, 200, token.ID).header.Get("Set-Cookie"))
		must(t, err)
		if !cookie.Secure || !cookie.HttpOnly || cookie.SameSite != http.SameSiteStrictMode || strings.Contains(token.Secret, cookie.Value) {
			t.Errorf("unsafe cookie %v", cookie)
		}
		s.get(cookie.Value, "whoami").want(t, http.StatusUnauthorized)
		return map[string]string{"Cookie": cookie.Name + "=" + cookie.Value, "Origin": s.url, "Sec-Fetch-Site": "same-origin"}
	}
	whoami := func(session map[string]string) response {
		return s.do(request{method: http.MethodGet, target: "whoami", headers: session})
	}
	first, second := logIn(), logIn()
	whoami(first).want(t, http.StatusOK, token.ID)
	s.do(request{method: http.MethodPost, target: "logout", body: "{}", headers: first}).want(t, http.StatusOK)
	whoami(first).want(t, http.StatusUnauthorized)
	whoami(second).want(t, http.StatusOK)
	// Revoking by the whole token works too.
	_, err := s.local.RevokeToken(t.Context(), token.Secret)
	must(t, err)
	whoami(second).want(t, http.StatusUnauthorized)

	s.stop()
	secret := token.Secret[strings.LastIndexByte(token.Secret, '.')+1:]
	must(t, filepath.WalkDir(s.cfg.StateDir, func(path string, d fs.DirEntry, err error) error {
		must(t, err)
		info, err := d.Info()
		must(t, err)
		if raw, _ := os.ReadFile(path); strings.Contains(string(raw), secret) || strings.Contains(string(raw), s.admin) || info.Mode()&0o077 != 0 {
			t.Errorf("%s has a secret, or the mode %v", path, info.Mode())
		}
		return nil
	}))
}

func TestFailedLoginsAreRateLimited(t *testing.T) {
	s := start(t)
	failures := 0
	testkit.Eventually(t, "the rate limit", func() bool {
		got := s.post("", "login", `{"token":"cfsapi.guess"}`)
		if got.status == http.StatusUnauthorized {
			failures++
			return false
		}
		if got.want(t, http.StatusTooManyRequests).header.Get("Retry-After") == "" {
			t.Error("no Retry-After header")
		}
		return true
	})
	if failures < auth.FailureBurst {
		t.Errorf("limited after %d failures, want at least %d", failures, auth.FailureBurst)
	}
	s.post("", "login", `{"token":"`+s.admin+`"}`).want(t, http.StatusOK)
	s.get(s.admin, "/metrics").want(t, http.StatusOK, fmt.Sprintf("claudefs_mgmt_failed_logins_total %d\n", failures+1))
	entries, err := s.local.Audit(t.Context(), 0, 0)
	must(t, err)
	refused := slices.DeleteFunc(entries, func(e mgmt.AuditEntry) bool { return e.Action != "login" || e.Outcome != "refused" })
	if len(refused) != failures {
		t.Errorf("the audit log has %d failed logins, want %d", len(refused), failures)
	}
}

func TestAuditLog(t *testing.T) {
	s := start(t)
	reader := s.token(mgmt.RoleReadOnly, 7, 7)
	const body = `{"path":"/audited"}`
	s.post(s.admin, "volumes/create", body).want(t, http.StatusOK)
	s.post(s.admin, "volumes/create", body).want(t, http.StatusConflict)
	s.post(reader.Secret, "volumes/remove", body).want(t, http.StatusForbidden)
	entries, err := s.local.Audit(t.Context(), 0, 3)
	must(t, err)
	var got []string
	for _, e := range entries {
		got = append(got, fmt.Sprintf("%s %s %s %s %v", e.Caller, e.Action, e.Request, e.Outcome, e.Error != ""))
	}
	want := []string{
		"read-only7 volumes/remove " + body + " refused true",
		"admin0 volumes/create " + body + " failed true",
		"admin0 volumes/create " + body + " ok false",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	// A change that cannot be recorded is not made.
	path := filepath.Join(s.cfg.StateDir, "audit-changes.jsonl")
	must(t, errors.Join(os.Remove(path), os.Mkdir(path, 0o700)))
	s.post(s.admin, "volumes/remove", body).want(t, http.StatusInternalServerError, "the change was not made")
	must(t, os.Remove(path))
	s.post(s.admin, "volumes/set", body).want(t, http.StatusOK, `"state":"ready"`)
	s.post(s.admin, "volumes/remove", body).want(t, http.StatusOK)
}
