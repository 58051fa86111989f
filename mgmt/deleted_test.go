package mgmt_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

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
		"removed /del/b/moved  " + restore + "--check-access --to cfs:/del/b/moved.restored cfs:/del second a/moved",
		"renamed /del/a /del/b " + restore + "cfs:/del second a",
		"replaced /del/a/old  " + restore + "--check-access --to cfs:/del/b/old.restored cfs:/del second a/old",
		"renamed /del/a/new /del/a/old ",
		"removed /del/a/it's  " + restore + `--check-access --to $'cfs:/del/b/it\x27s' cfs:/del second $'a/it\x27s'`,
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

	result, err := s.local.Deleted(ctx, "/del", 0, 0)
	must(t, err)
	if len(result.Gaps) != 1 || time.Since(result.Gaps[0].From) > 24*time.Hour {
		t.Errorf("got the gaps %+v, want one that begins with the cluster", result.Gaps)
	}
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

func TestUndoRestoresWholeTreesAndExposesNothing(t *testing.T) {
	t.Parallel()
	s, fs, ctx := startWith(t, newConfig(t)), dialFS(t, os.Getenv("CFS_SERVER")), t.Context()
	testkit.Eventually(t, "the index", func() bool { return strings.Contains(s.get(s.admin, "index").body, `"state":"ready"`) })
	write := func(names ...string) {
		for _, name := range names {
			must(t, errors.Join(fs.MkdirAll(ctx, path.Dir("/undo/"+name), 0o755), fs.WriteFile(ctx, "/undo/"+name, nil, 0o644)))
		}
	}
	remove := func(names ...string) {
		for _, name := range names {
			must(t, fs.Remove(ctx, "/undo/"+name))
		}
	}
	snapshot := func(action, name string) {
		must(t, fs.Sync(ctx))
		s.post(s.admin, "snapshots/"+action, `{"path":"/undo","name":"`+name+`"}`).want(t, http.StatusOK)
	}
	write("tree/a/1", "tree/b/2", "grown/1", "moved/key", "opened/key", "gone/sub/key")
	for _, dir := range []string{"moved", "opened", "gone"} {
		must(t, fs.Chmod(ctx, "/undo/"+dir, 0o700))
	}
	snapshot("create", "before")
	defer snapshot("delete", "before")
	write("grown/2", "late/1", "late/2")
	remove("tree/a/1", "tree/a", "late/1", "grown/1", "grown/2", "grown")
	snapshot("create", "within")
	defer snapshot("delete", "within")
	remove("tree/b/2", "tree/b", "tree", "late/2", "late", "moved/key", "opened/key", "gone/sub/key", "gone/sub", "gone")
	must(t, errors.Join(fs.Rename(ctx, "/undo/moved", "/undo/alice"), fs.Chmod(ctx, "/undo/opened", 0o755)))
	must(t, errors.Join(fs.Mkdir(ctx, "/undo/moved", 0o755), fs.Mkdir(ctx, "/undo/gone", 0o755), fs.Sync(ctx)))

	search := func(name string, limit int) []mgmt.DeletedRecord {
		result, err := s.local.Deleted(ctx, "/undo/"+name, 0, limit)
		must(t, err)
		return slices.DeleteFunc(result.Records, func(r mgmt.DeletedRecord) bool { return r.Event != "removed" })
	}
	testkit.Eventually(t, "the records", func() bool { return len(search("alice/key", 0)) == 1 })
	for name, want := range map[string]struct {
		names            uint64
		restore, warning string
	}{
		"tree":         {4, "cfs:/undo before tree", `"/undo/.snapshots/within" may have newer contents`},
		"grown":        {2, "cfs:/undo before grown", "lacks 1 of 2"},
		"late":         {2, "cfs:/undo within late", "lacks 1 of 2"},
		"alice/key":    {0, "--check-access --to cfs:/undo/alice/key cfs:/undo within moved/key", ""},
		"opened/key":   {0, "", "more users"},
		"gone":         {2, "--check-access --to cfs:/undo/gone.restored cfs:/undo within gone", ""},
		"gone/sub/key": {0, "", "more users"},
	} {
		records := search(name, 2)
		if len(records) != 1 {
			t.Errorf("%s: got %+v, want one row", name, records)
			continue
		}
		r := records[0]
		warns := strings.Contains(r.Warning, want.warning) && (r.Warning == "") == (want.warning == "")
		if r.Names != want.names || strings.TrimPrefix(r.Restore, "cfs admin snapshot restore ") != want.restore || !warns {
			t.Errorf("%s: got %+v, want %+v", name, r, want)
		}
	}
}
