package query

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/index"
)

// homesIndex has directories that bob may search but not list. Each name that he may not learn
// contains "secret".
func homesIndex(t *testing.T) *index.Snapshot {
	snap := writeIndex(t, []index.Row{
		dir(1, 0, "", root, 0o755),
		dir(2, 1, "home", root, 0o711),
		dir(3, 2, "bob", bob, 0o700),
		dir(4, 3, "sub", alice, 0o755),
		dir(5, 2, "secret-alice", alice, 0o711),
		dir(6, 5, "secret-draft", alice, 0o755),
		dir(7, 6, "secret-deeper", alice, 0o755),
		dir(8, 6, "lent", bob, 0o755),
		dir(9, 2, "secret-closed", alice, 0o700),
		dir(10, 9, "secret-unreachable", bob, 0o755),
		with(dir(11, 1, "acl", root, 0o770), func(r *index.Row) { r.ACL = userACL(bob.UID, 1) }),
		dir(12, 11, "secret-by-acl", root, 0o755),
		file(20, 4, "own", bob, 1),
		file(21, 6, "secret-offer", alice, 20),
		file(22, 7, "secret-notes", alice, 300),
		link(file(23, 7, "secret-first-name", bob, 4000), 0, 2),
		link(file(23, 8, "second-name", bob, 4000), 1, 2),
		file(24, 10, "secret-unreachable", bob, 50000),
		file(25, 12, "secret-by-acl", root, 600000),
	})
	snap.Volumes = []uint64{6}
	return snap
}

func TestSQLHidesNamesBelowUnlistableDirectories(t *testing.T) {
	e, snap := newEngine(t, Config{}), homesIndex(t)
	r, err := e.SQL(t.Context(), snap, bob, "SELECT path, volume, depth, link FROM files WHERE ino > 1 ORDER BY ino", 0)
	wantRows(t, r, err, `"/home" "/" 1 0`, `"/home/bob/sub" "/" 3 0`, `"/acl" "/" 1 0`, `"/home/bob/sub/own" "/" 4 0`,
		`"/home/.../.../lent/second-name" "/home/.../..." 5 0`)

	r, err = e.SQL(t.Context(), snap, bob, `
		SELECT e::VARCHAR FROM internal.entries e
		UNION ALL SELECT d::VARCHAR FROM read_parquet('/proc/self/fd/4') d
		UNION ALL SELECT m::VARCHAR FROM parquet_metadata(['/proc/self/fd/3', '/proc/self/fd/4']) m`, 0)
	if err != nil {
		t.Fatal(err)
	}
	if text := strings.Join(lines(r), "\n"); !strings.Contains(text, "lent") || strings.Contains(text, "secret") {
		t.Errorf("want bob's names and no others in\n%s", text)
	}
}

func TestReportsHideNamesBelowUnlistableDirectories(t *testing.T) {
	e, snap := newEngine(t, Config{}), homesIndex(t)
	const (
		epoch = ` "1970-01-01T00:00:00Z"`
		draft = "/home/secret-alice/secret-draft"
		lent  = `"/home/.../.../lent/second-name" 4000 4000 70002` + epoch
		own   = `"/home/bob/sub/own" 1 1 70002` + epoch
	)
	for _, tc := range []struct {
		report Report
		want   []string
	}{
		{Report{Name: "largest"}, []string{lent, own}},
		{Report{Name: "cold", Path: "/home"}, []string{lent + epoch + " false", own + epoch + " false"}},
		{Report{Name: "top-users", Path: "/home"}, []string{`70002 null 2 0 4001 4001`, `70001 null 0 1 0 0`}},
		{Report{Name: "top-dirs"}, []string{
			`"/home" 2 1 4001 4001`, `"/home/.../.../lent" 1 0 4000 4000`, `"/home/bob" 1 1 1 1`, `"/home/bob/sub" 1 0 1 1`, `"/acl" 0 0 0 0`,
		}},
		{Report{Name: "children"}, []string{`"home" "/home" "dir" 2 1 4001 4001`, `"acl" "/acl" "dir" 0 0 0 0`}},

		// Naming a directory reveals what listing it would, and no more.
		{Report{Name: "largest", Path: "/home/secret-alice"}, []string{`"/home/secret-alice/.../lent/second-name" 4000 4000 70002` + epoch}},
		{Report{Name: "top-dirs", Path: draft}, []string{`"` + draft + `/secret-deeper" 2 0 4300 4300`, `"` + draft + `/lent" 0 0 0 0`}},
		{Report{Name: "children", Path: draft + "/lent"}, []string{`"second-name" "` + draft + `/lent/second-name" "file" 1 0 4000 4000`}},
	} {
		t.Run(fmt.Sprint(tc.report), func(t *testing.T) {
			r, err := e.Report(t.Context(), snap, bob, tc.report)
			wantRows(t, r, err, tc.want...)
		})
	}
	_, err := e.Report(t.Context(), snap, bob, Report{Name: "largest", Path: "/home/secret-closed/secret-unreachable"})
	wantError(t, err, cfs.Access, "permission denied")
}
