package mgmt_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/querytest"
	"github.com/claudefs/claudefs/mgmt"
)

func TestQueriesRunAsTheTokensUser(t *testing.T) {
	t.Parallel()
	cfg := newConfig(t)
	cfg.Query.Program = querytest.Program(t)
	fs, ctx := dialFS(t, os.Getenv("CFS_SERVER")), t.Context()
	must(t, fs.MkdirAll(ctx, "/q/group\xff", 0o755))
	must(t, fs.WriteFile(ctx, "/q/group\xff/file", []byte("12345"), 0o600))
	must(t, errors.Join(fs.Chown(ctx, "/q/group\xff", 0, 77), fs.Chmod(ctx, "/q/group\xff", 0o750), fs.Sync(ctx)))
	s := startWith(t, cfg)
	testkit.Eventually(t, "the index", func() bool { return strings.Contains(s.get(s.admin, "index").body, `"state":"ready"`) })

	const file = `[["/q/group\\xff/file" 5]]`
	for _, c := range []struct {
		token mgmt.Token
		want  string
	}{
		{s.token(mgmt.RoleReadOnly, 1000, 1, 77), file},
		{s.token(mgmt.RoleAdmin, 1000, 1), "[]"},
	} {
		client, err := mgmt.NewClient(mgmt.ClientConfig{Addr: c.token.LoginURL, CAFile: s.certFile()})
		must(t, err)
		defer client.Close()
		result, err := client.Query(ctx, "SELECT path, size FROM files WHERE path LIKE '/q/%' AND type = 'file'", 0)
		must(t, err)
		if got := fmt.Sprintf("%s", result.Rows); got != c.want {
			t.Errorf("%s: got %s, want %s", c.token.Name, got, c.want)
		}
		result, err = client.Report(ctx, mgmt.Report{Name: "largest", Path: "/q/group\xff", Limit: 1})
		if c.want == file && (err != nil || len(result.Rows) != 1) || c.want != file && !errors.Is(err, cfs.Access) {
			t.Errorf("%s: the report is %+v, %v", c.token.Name, result, err)
		}
	}
}

func TestWorksWithoutQueryProgram(t *testing.T) {
	s := start(t)
	s.post(s.admin, "query", `{"sql":"SELECT 1"}`).want(t, http.StatusNotImplemented, "sql_unavailable", "cfs-query")
	s.get(s.admin, "report?name=cold").want(t, http.StatusNotImplemented, "sql_unavailable")
}
