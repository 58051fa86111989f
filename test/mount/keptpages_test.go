package mount

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestTakeoverKeepsPages(t *testing.T) {
	c := harness.Start(t, nil)
	a, b := harness.Mount(t, c, "a"), harness.Mount(t, c, "b", harness.PreferURing())
	old, changed := bytes.Repeat([]byte("old."), 1<<18), bytes.Repeat([]byte("new."), 1<<18)
	wantContent := func(name string, want []byte) {
		t.Helper()
		got, err := os.ReadFile(filepath.Join(a.Point, name))
		if err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%s starts with %.4q, want %.4q: %v", name, got, want, err)
		}
	}
	for _, name := range []string{"open", "closed", "changed"} {
		must(t, os.WriteFile(filepath.Join(b.Point, name), old, 0o644))
		wantContent(name, old)
	}
	holder := newLocker(t, filepath.Join(a.Point, "open"))
	defer holder.end() // After the cleanup has killed the daemon, a close would block.
	holder.want("set shared 0 1", "ok")
	wantContent("open", old)
	must(t, os.WriteFile(filepath.Join(b.Point, "changed"), changed, 0o644))

	takeOver(t, a)
	testkit.Eventually(t, "the new daemon serves its metrics", func() bool {
		_, err := os.Stat(a.Point)
		return err == nil && harness.Counters(t, a)["claudefs_fuse_requests_total"] > 0
	})
	wantContent("open", old)
	wantContent("closed", old)
	if fetched := harness.Counters(t, a)["claudefs_client_bytes_fetched_total"]; fetched > 0 {
		t.Errorf("%v bytes of unchanged files were fetched again", fetched)
	}
	wantContent("changed", changed)
	must(t, os.WriteFile(filepath.Join(b.Point, "open"), changed, 0o644))
	wantContent("open", changed)
}
