package mgmt_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/querytest"
	"github.com/claudefs/claudefs/mgmt"
)

func TestDeletedNamesTheUserAndTheSnapshot(t *testing.T) {
	t.Parallel()
	cfg := newConfig(t)
	cfg.Query.Program = querytest.Program(t)
	s, fs, ctx := startWith(t, cfg), dialFS(t, os.Getenv("CFS_SERVER")), t.Context()
	testkit.Eventually(t, "the index", func() bool { return strings.Contains(s.get(s.admin, "index").body, `"state":"ready"`) })
	write := func(name string) error { return fs.WriteFile(ctx, name, []byte(name), 0o644) }
	snapshot := func(action, name string) {
		must(t, fs.Sync(ctx))
		s.post(s.admin, "snapshots/"+action, `{"path":"/del","name":"`+name+`"}`).want(t, http.StatusOK)
	}
	must(t, errors.Join(fs.MkdirAll(ctx, "/del/a", 0o755), write("/del/a/it's"), write("/del/a/old"), write("/del/a/moved")))
	snapshot("create", "first")
	snapshot("create", "second")
	snapshot("create", "third")
	must(t, errors.Join(fs.Remove(ctx, "/del/a/it's"), write("/del/a/new"), fs.Rename(ctx, "/del/a/new", "/del/a/old")))
	must(t, errors.Join(fs.Rename(ctx, "/del/a", "/del/b"), fs.Remove(ctx, "/del/b/moved"), write("/del/b/moved")))
	snapshot("delete", "third")
	defer snapshot("delete", "first")
	defer snapshot("delete", "second")

	const restore = "cfs admin snapshot restore "
	want := []string{
		"removed /del/b/moved  " + restore + "--to cfs:/del/b/moved.restored cfs:/del second a/moved",
		"renamed /del/a /del/b " + restore + "cfs:/del second a",
		"replaced /del/a/old  " + restore + "cfs:/del second a/old",
		"renamed /del/a/new /del/a/old ",
		"removed /del/a/it's  " + restore + `cfs:/del second $'a/it\x27s'`,
	}
	list := func(path string) (lines []string) {
		result, err := s.local.Deleted(ctx, path, 0, 0)
		must(t, err)
		for _, r := range result.Records {
			if lines = append(lines, strings.Join([]string{r.Event, r.Path, r.NewPath, r.Restore}, " ")); r.UID == nil || r.Client == "" {
				t.Errorf("no user or client in %+v", r)
			}
		}
		return lines
	}
	testkit.Eventually(t, "the records", func() bool { return len(list("/del")) == len(want) })
	if got := list("/del"); !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
	for _, name := range []string{"/del/a/it's", "/del/b/it's"} {
		if got := list(name); !slices.Equal(got, []string{want[1], want[4]}) {
			t.Errorf("%s: got %q", name, got)
		}
	}
	wantDeletedViews(t, s)
}

func wantDeletedViews(t *testing.T, s *server) {
	const records = `{"sql":"SELECT snapshot, restore FROM deleted WHERE path LIKE '/del/a/%' AND event <> 'replaced' ORDER BY log_index, path"}`
	const gaps = `{"sql":"SELECT reason FROM deleted_gaps"}`
	want := fmt.Sprintf(`[[%q,%q],[null,null]]`, "/del/.snapshots/second", `cfs admin snapshot restore cfs:/del second './a/it'\''s'`)
	for _, token := range []string{s.admin, s.token(mgmt.RoleAdmin, 1000, 1).Secret} {
		s.post(token, "query", records).want(t, http.StatusOK, want)
		s.post(token, "query", gaps).want(t, http.StatusOK, "had not begun")
	}
	for _, token := range []string{s.token(mgmt.RoleReadOnly, 0, 0).Secret, s.token(mgmt.RoleReadOnly, 1000, 1).Secret} {
		for _, query := range []string{records, gaps} {
			s.post(token, "query", query).want(t, http.StatusForbidden, "only administrators")
		}
		s.post(token, "query", `{"sql":"SELECT 'deleted'"}`).want(t, http.StatusOK)
	}
}
