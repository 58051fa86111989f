package query

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/querytest"
	"github.com/claudefs/claudefs/mgmt/internal/index"
)

var (
	root  = cfs.Cred{}
	alice = cfs.Cred{UID: 70001, GID: 70001}
	bob   = cfs.Cred{UID: 70002, GID: 70002, Groups: []uint32{500}}

	program string // of cfs-query
)

func newEngine(t *testing.T, cfg Config) *Engine {
	t.Helper()
	if program == "" {
		program = querytest.Program(t)
	}
	cfg.Program = program
	if cfg.Timeout == 0 {
		cfg.Timeout = time.Hour
	}
	return New(cfg)
}

func row(kind string, ino, parent uint64, name string, owner cfs.Cred, mode uint32, size uint64) index.Row {
	return index.Row{
		Ino: ino, Dir: parent, Name: index.Text(name), NameBytes: []byte(name), Type: kind, Nlink: 1,
		UID: owner.UID, GID: owner.GID, Mode: mode, Size: size, Allocated: size,
	}
}

func dir(ino, parent uint64, name string, owner cfs.Cred, mode uint32) index.Row {
	return row("dir", ino, parent, name, owner, mode, 4096)
}

func file(ino, parent uint64, name string, owner cfs.Cred, size uint64) index.Row {
	return row("file", ino, parent, name, owner, 0o600, size)
}

func with(r index.Row, change func(*index.Row)) index.Row {
	change(&r)
	return r
}

func link(r index.Row, n int32, of uint32) index.Row {
	r.Link, r.Nlink = n, of
	return r
}

// userACL returns an ACL that gives one user the permissions perm, and nothing to group and others.
func userACL(uid uint32, perm uint16) []byte {
	acl := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][3]uint32{{1, 7}, {2, uint32(perm), uid}, {4, 0}, {0x10, 7}, {0x20, 0}} {
		acl = binary.LittleEndian.AppendUint32(acl, e[0]|e[1]<<16)
		acl = binary.LittleEndian.AppendUint32(acl, e[2])
	}
	return acl
}

// writeIndex writes a base and deltas, in a directory whose name needs quoting in SQL and globs.
func writeIndex(t *testing.T, files ...[]index.Row) *index.Snapshot {
	t.Helper()
	var names []string
	for seq, rows := range files {
		names = append(names, filepath.Join(t.TempDir(), fmt.Sprintf("it's [a]=*%d", seq)))
		err := index.WriteFile(names[seq], func(yield func(index.Row, error) bool) {
			for _, r := range rows {
				if r.Seq = uint64(seq); !yield(r, nil) {
					return
				}
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return &index.Snapshot{Base: names[0], Deltas: names[1:]}
}

// sampleIndex has every case of permissions, and deltas that rename, change and delete. Each name
// that alice may not see contains "secret".
func sampleIndex(t *testing.T) *index.Snapshot {
	recent := time.Now().UnixNano()
	snap := writeIndex(t, []index.Row{
		dir(1, 0, "", root, 0o755),
		dir(2, 1, "old-secret", alice, 0o700),
		dir(3, 1, "bob", bob, 0o700),
		dir(4, 1, "search-only", root, 0o711),
		dir(5, 4, "secret-inner", root, 0o755),
		dir(6, 1, "read-only", root, 0o744),
		with(dir(7, 1, "acl", root, 0o770), func(r *index.Row) { r.ACL = userACL(alice.UID, 5) }),
		dir(8, 1, "group", cfs.Cred{GID: 500}, 0o750),
		dir(9, 3, "secret-open", bob, 0o777),
		dir(10, 4, "secret-empty", root, 0o755),
		with(dir(11, 1, "bad-acl", root, 0o777), func(r *index.Row) { r.ACL = []byte("x") }),
		file(20, 2, "a.TXT", alice, 1),
		file(21, 3, "secret-b", bob, 200),
		file(22, 4, "secret-s", root, 3),
		file(23, 5, "secret-i", root, 4),
		file(24, 6, "secret-r", root, 5),
		with(file(25, 7, "c", root, 60), func(r *index.Row) { r.Atime = recent }),
		file(26, 8, "secret-g", root, 7),
		file(27, 9, "secret-o", alice, 8),
		link(file(28, 3, "secret-link", bob, 1000), 0, 3),
		link(file(28, 2, "link1", bob, 1000), 1, 3),
		link(file(28, 2, "link2", bob, 1000), 2, 3),
		file(29, 2, "secret-deleted", alice, 5000),
		link(file(30, 2, "kept", alice, 30), 0, 2),
		link(file(30, 2, "secret-unlinked", alice, 30), 1, 2),
		file(31, 11, "secret-x", root, 0),
	}, []index.Row{
		dir(2, 1, "alice", alice, 0o700),
		file(20, 2, "a.TXT", alice, 7777),
		{Ino: 29, Deleted: true},
		file(32, 2, "secret-short-lived", alice, 9999),
	}, []index.Row{
		file(20, 2, "a.TXT", alice, 100),
		file(30, 2, "kept", alice, 30),
		{Ino: 32, Deleted: true},
	})
	snap.Volumes = []uint64{1, 2, 9}
	return snap
}

// lines returns each row as its JSON values, separated by spaces.
func lines(r *Result) []string {
	var all []string
	for _, row := range r.Rows {
		var values []string
		for _, v := range row {
			values = append(values, string(v))
		}
		all = append(all, strings.Join(values, " "))
	}
	return all
}

func wantRows(t *testing.T, r *Result, err error, want ...string) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	if got := lines(r); !slices.Equal(got, want) || r.Truncated {
		t.Errorf("got rows (truncated: %v)\n%s\nwant\n%s", r.Truncated, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func wantError(t *testing.T, err error, kind cfs.Kind, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v (%s), want kind %s with %q", err, cfs.KindOf(err).Name(), kind.Name(), text)
	}
}

func TestFilesView(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	for _, caller := range []cfs.Cred{root, alice} {
		r, err := e.SQL(t.Context(), snap, caller, "FROM files WHERE ino IN (1, 2, 4, 20) ORDER BY ino; -- comment", 0)
		const times = `"1970-01-01T00:00:00Z" "1970-01-01T00:00:00Z" "1970-01-01T00:00:00Z" "1970-01-01T00:00:00Z"`
		wantRows(t, r, err,
			`"/" "" "dir" 4096 4096 0 0 493 `+times+` "/" null 0 "" 1 1 0 "" 0 0`,
			`"/alice" "alice" "dir" 4096 4096 70001 70001 448 `+times+` "/alice" "/" 1 "" 2 1 0 "alice" 0 0`,
			`"/search-only" "search-only" "dir" 4096 4096 0 0 457 `+times+` "/" "/" 1 "" 4 1 0 "search-only" 0 0`,
			`"/alice/a.TXT" "a.TXT" "file" 100 100 70001 70001 384 `+times+` "/alice" "/alice" 2 "txt" 20 1 0 "a.TXT" 0 0`)
		var names []string
		for _, c := range r.Columns {
			names = append(names, c.Name)
		}
		const want = "path name type size allocated uid gid mode atime mtime ctime btime volume parent depth extension ino nlink link name_bytes mtime_ns ctime_ns"
		if got := strings.Join(names, " "); got != want {
			t.Errorf("columns are %s, want %s", got, want)
		}
	}
}

func TestVisibility(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	const everyone = "/ /acl /alice /bad-acl /bob /group /read-only /search-only"
	for _, tc := range []struct {
		caller cfs.Cred
		more   string
		bytes  int
	}{
		{alice, "/acl/c /alice/a.TXT /alice/kept /alice/link1 /alice/link2", 1190},
		{bob, "/bob/secret-b /bob/secret-link /bob/secret-open /bob/secret-open/secret-o /group/secret-g", 1215},
		{cfs.Cred{UID: 9, GID: 9}, "", 0},
	} {
		paths := strings.Fields(everyone + " " + tc.more)
		slices.Sort(paths)
		r, err := e.SQL(t.Context(), snap, tc.caller,
			"SELECT string_agg(path, ' ' ORDER BY path), coalesce(sum(size) FILTER (link = 0 AND type = 'file'), 0) FROM files", 0)
		wantRows(t, r, err, fmt.Sprintf("%q %d", strings.Join(paths, " "), tc.bytes))
	}
}

// Whatever SQL can reach in a user's process holds only that user's rows.
func TestUserProcessHoldsNoOtherRows(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	t.Setenv("CFS_TOKEN", "secret")
	r, err := e.SQL(t.Context(), snap, alice, `
		SELECT e::VARCHAR FROM internal.entries e
		UNION ALL SELECT d::VARCHAR FROM read_parquet('/proc/self/fd/4') d
		UNION ALL SELECT m::VARCHAR FROM parquet_metadata(['/proc/self/fd/3', '/proc/self/fd/4']) m
		UNION ALL SELECT sql FROM duckdb_views() WHERE NOT internal
		UNION ALL SELECT table_name FROM duckdb_tables()
		UNION ALL SELECT value FROM duckdb_settings() WHERE name NOT LIKE '%secret%'`, 0)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(lines(r), "\n")
	if !strings.Contains(text, "link2") || strings.Contains(text, "secret") || strings.Contains(text, t.Name()) {
		t.Errorf("want alice's names, and neither other names nor local paths, in\n%s", text)
	}
	_, err = e.SQL(t.Context(), snap, alice, "SELECT name::INTEGER FROM files WHERE name LIKE '%secret%' OR name = 'kept'", 0)
	wantError(t, err, cfs.Invalid, "kept")
}

func TestReports(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	const epoch = ` "1970-01-01T00:00:00Z"`
	for _, tc := range []struct {
		caller cfs.Cred
		report Report
		want   []string
	}{
		{root, Report{Name: "top-users"}, []string{`70002 null 2 2 1200 1200`, `70001 null 3 1 138 138`, `0 "root" 6 7 79 79`}},
		{root, Report{Name: "top-users", Path: "/alice/", Limit: 1}, []string{`70002 null 1 0 1000 1000`}},
		{alice, Report{Name: "top-users"}, []string{`70002 null 1 1 1000 1000`, `70001 null 2 1 130 130`, `0 "root" 1 5 60 60`}},
		{root, Report{Name: "top-dirs", Limit: 4}, []string{`"/bob" 3 1 1208 1208`, `"/alice" 2 0 130 130`, `"/acl" 1 0 60 60`, `"/bob/secret-open" 1 0 8 8`}},
		{root, Report{Name: "top-dirs", Limit: 4, Depth: 1}, []string{`"/bob" 3 1 1208 1208`, `"/alice" 2 0 130 130`, `"/acl" 1 0 60 60`, `"/search-only" 2 2 7 7`}},
		{alice, Report{Name: "top-dirs"}, []string{
			`"/alice" 3 0 1130 1130`, `"/acl" 1 0 60 60`,
			`"/bad-acl" 0 0 0 0`, `"/bob" 0 0 0 0`, `"/group" 0 0 0 0`, `"/read-only" 0 0 0 0`, `"/search-only" 0 0 0 0`,
		}},
		{root, Report{Name: "largest", Limit: 2}, []string{`"/bob/secret-link" 1000 1000 70002` + epoch, `"/bob/secret-b" 200 200 70002` + epoch}},
		{alice, Report{Name: "largest", Limit: 2}, []string{`"/alice/link1" 1000 1000 70002` + epoch, `"/alice/a.TXT" 100 100 70001` + epoch}},
		{alice, Report{Name: "cold", Path: "/search-only"}, nil},
		{alice, Report{Name: "cold", Path: "/search-only/secret-inner"}, []string{`"/search-only/secret-inner/secret-i" 4 4 0` + epoch + epoch + " false"}},
		{alice, Report{Name: "cold", Path: "/acl"}, nil},
		{root, Report{Name: "children", Path: "/bob"}, []string{
			`"secret-link" "/bob/secret-link" "file" 1 0 1000 1000`, `"secret-b" "/bob/secret-b" "file" 1 0 200 200`,
			`"secret-open" "/bob/secret-open" "dir" 1 0 8 8`,
		}},
		{alice, Report{Name: "children", Limit: 1}, []string{`"alice" "/alice" "dir" 3 0 1130 1130`, `null null "other" 1 6 60 60`}},
	} {
		t.Run(fmt.Sprint(tc.caller.UID, tc.report), func(t *testing.T) {
			r, err := e.Report(t.Context(), snap, tc.caller, tc.report)
			wantRows(t, r, err, tc.want...)
		})
	}
}

func TestInvalidReports(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	for _, tc := range []struct {
		report Report
		kind   cfs.Kind
		text   string
	}{
		{Report{Name: "x"}, cfs.Invalid, "want one of top-users"},
		{Report{Name: "cold", Path: "alice"}, cfs.Invalid, "absolute"},
		{Report{Name: "cold", Limit: MaxLimit + 1}, cfs.Invalid, "limit"},
		{Report{Name: "cold", Age: -1}, cfs.Invalid, "age"},
		{Report{Name: "top-dirs", Depth: -1}, cfs.Invalid, "depth"},
		{Report{Name: "largest", Path: "/it's'); --"}, cfs.NotFound, "not a directory in the index"},
		{Report{Name: "largest", Path: "/bob/secret-open"}, cfs.Access, "permission denied"},
		{Report{Name: "largest", Path: "/bob/missing"}, cfs.Access, "permission denied"},
		{Report{Name: "children", Path: "/search-only"}, cfs.Access, "permission denied"},
	} {
		_, err := e.Report(t.Context(), snap, alice, tc.report)
		wantError(t, err, tc.kind, tc.text)
	}
}

// Only a query that uses paths builds them, so only that one leaves out what is not in the tree.
func TestUnconnectedRows(t *testing.T) {
	e := newEngine(t, Config{})
	snap := writeIndex(t, []index.Row{
		dir(1, 0, "", root, 0o755), file(2, 1, "f", root, 1), file(3, 99, "orphan", root, 1),
		dir(4, 5, "cycle", root, 0o755), dir(5, 4, "cycle", root, 0o755),
	})
	r, err := e.SQL(t.Context(), snap, root, "SELECT count(*), max(name) FROM files WHERE mtime < now()", 0)
	wantRows(t, r, err, `5 "orphan"`)
	r, err = e.SQL(t.Context(), snap, root, "SELECT path FROM files ORDER BY ino", 0)
	wantRows(t, r, err, `"/"`, `"/f"`)
	r, err = e.SQL(t.Context(), snap, alice, "SELECT count(*) FROM files", 0)
	wantRows(t, r, err, `2`)
}

func TestExtremeRows(t *testing.T) {
	e := newEngine(t, Config{})
	names := []string{"<b>'\"", "a\nb\x1b[2J", "=1+1", "\xff\xc0"}
	rows := []index.Row{dir(1, 0, "", root, 0o755), dir(2, 1, "\xfe", root, 0o755)}
	var want []string
	for i, name := range names {
		r := file(uint64(3+i), 2, name, root, math.MaxInt64)
		r.Atime = []int64{math.MinInt64, -math.MaxInt64, math.MaxInt64, math.MinInt64 + 2}[i]
		r.Mtime = r.Atime
		path, _ := json.Marshal(`/\xfe/` + index.Text(name))
		rows, want = append(rows, r), append(want, fmt.Sprintf(`%s "%X" %d`, path, name, []int{1677, 1677, 2262, 1677}[i]))
	}
	snap := writeIndex(t, rows)
	for _, caller := range []cfs.Cred{root, alice} {
		r, err := e.SQL(t.Context(), snap, caller, "SELECT path, hex(name_bytes), year(atime) FROM files WHERE type = 'file' ORDER BY ino", 0)
		wantRows(t, r, err, want...)
		r, err = e.SQL(t.Context(), snap, caller, "SELECT count(f::VARCHAR), max(mtime_ns) FILTER (ino = 6) FROM files f", 0)
		wantRows(t, r, err, `6 "-9223372036854775806"`)
	}
	for name, rows := range map[string]int{"top-users": 1, "cold": 3, "largest": 4, "children": 4} {
		if r, err := e.Report(t.Context(), snap, alice, Report{Name: name, Path: "/\xfe"}); err != nil || len(r.Rows) != rows {
			t.Errorf("%s: got %v, %v; want %d rows", name, r, err, rows)
		}
	}
	r, err := e.Report(t.Context(), snap, root, Report{Name: "top-dirs"})
	wantRows(t, r, err, `"/\\xfe" 4 0 "18446744073709551615" "18446744073709551615"`)
}

func TestValueTypes(t *testing.T) {
	e, snap := newEngine(t, Config{}), sampleIndex(t)
	var exprs, want []string
	for _, tc := range [][2]string{
		{"NULL", `null`},
		{"true", `true`},
		{"42::HUGEINT", `42`},
		{"-9007199254740991", `-9007199254740991`},
		{"9007199254740993", `"9007199254740993"`},
		{"170141183460469231731687303715884105727", `"170141183460469231731687303715884105727"`},
		{"-0.50::DECIMAL(4, 2)", `-0.50`},
		{"0.5::DECIMAL(1, 1)", `0.5`},
		{"1.234567890123456789012::DECIMAL(38, 21)", `"1.234567890123456789012"`},
		{"0.1::DOUBLE + 0.2", `0.30000000000000004`},
		{"1e100", `1e+100`},
		{"'nan'::DOUBLE", `"NaN"`},
		{"'-inf'::FLOAT", `"-Infinity"`},
		{`'a\xff'::BLOB`, `"a\\xFF"`},
		{"'12'", `"12"`},
		{"chr(0)", `"\u0000"`},
		{"[1.5, NULL, 'inf'::DOUBLE]", `[1.5,null,"Infinity"]`},
		{`{z: 9007199254740993, a: ['NaN "1"']}`, `{"z":"9007199254740993","a":["NaN \"1\""]}`},
		{"MAP {1: 'x'}", `{"1":"x"}`},
		{"NULL::INTEGER[]", `null`},
		{"'[1,\n2]'::JSON", `[1,2]`},
		{"DATE '2026-01-02'", `"2026-01-02"`},
		{"TIMESTAMPTZ '2026-01-02 03:04:05.5+01'", `"2026-01-02T02:04:05.5Z"`},
		{"'infinity'::TIMESTAMP", `"infinity"`},
		{"INTERVAL 3 DAY", `"3 days"`},
	} {
		exprs, want = append(exprs, tc[0]+" AS same"), append(want, tc[1])
	}
	r, err := e.SQL(t.Context(), snap, root, "SELECT "+strings.Join(exprs, ", "), 0)
	wantRows(t, r, err, strings.Join(want, " "))
	if r.Columns[0].Name == r.Columns[1].Name {
		t.Errorf("columns have the same name: %v", r.Columns)
	}
	for sql, rows := range map[string]int{"FROM test_all_types()": 3, "DESCRIBE files": 22, "SUMMARIZE files": 22, "SHOW TABLES": 1} {
		if r, err := e.SQL(t.Context(), snap, root, sql, 0); err != nil || len(r.Rows) != rows {
			t.Errorf("%s: got %v, %v; want %d rows", sql, r, err, rows)
		}
	}
}
