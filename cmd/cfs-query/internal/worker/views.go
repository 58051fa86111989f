package worker

import (
	"database/sql/driver"
	"encoding/json"
	"fmt"

	"github.com/claudefs/claudefs/cmd/cfs-query/internal/dirtree"
	"github.com/claudefs/claudefs/cmd/cfs-query/internal/sandbox"
	"github.com/claudefs/claudefs/internal/queryproto"
)

// macros convert the index's values to the types that users compute with: sizes that can be
// subtracted, and times that can be compared with now(). DuckDB takes the most extreme times for
// infinite or invalid, so they are clamped. A cast to TIMESTAMPTZ would be ten times slower.
const macros = `
	CREATE MACRO internal.signed(n) AS least(n, 9223372036854775807::UBIGINT)::BIGINT;
	CREATE MACRO internal.utc(t) AS
		make_timestamptz(epoch_us(greatest(least(t, '2262-04-11'::TIMESTAMP_NS), '1677-09-23'::TIMESTAMP_NS)))`

// defineEntries creates the view internal.entries.
func (w *worker) defineEntries() error {
	indexFiles := w.Files
	if w.Deleted != nil {
		indexFiles -= w.Deleted.Files
	}
	switch w.Op {
	case queryproto.OpQueryExport:
		return w.db.Exec("CREATE VIEW internal.entries AS FROM read_parquet(" + fileList(0, 1) + ")")
	case queryproto.OpExport:
		indexFiles -= queryproto.ExportFiles
	}
	rows := "FROM read_parquet(" + fileList(0, 1) + ")"
	if indexFiles > 1 {
		deltas := "read_parquet(" + fileList(1, indexFiles) + ")"
		if err := w.db.Exec("CREATE TABLE internal.changed AS SELECT ino, min(seq) AS oldest, max(seq) AS newest FROM " + deltas + " GROUP BY ino"); err != nil {
			return err
		}
		rows += ` ANTI JOIN internal.changed USING (ino)
			UNION ALL FROM ` + deltas + ` d
			ANTI JOIN (FROM internal.changed WHERE oldest < newest) c ON d.ino = c.ino AND d.seq < c.newest`
	}
	volumes, err := json.Marshal(append([]uint64{}, w.Volumes...))
	if err != nil {
		return err
	}
	return w.db.Exec(fmt.Sprintf(`
		CREATE VIEW internal.entries AS
		SELECT * EXCLUDE (seq, deleted),
			CASE WHEN type = 'dir' THEN list_contains(%s::UBIGINT[], ino) ELSE false END AS is_volume
		FROM (%s) WHERE NOT deleted`, volumes, rows))
}

// loadTree reads the directories that the caller can reach.
func (w *worker) loadTree() (*dirtree.Tree, error) {
	// User 0 passes every check, and fetching a column costs more than the rest of the work.
	columns := "ino, dir, name"
	if w.Caller.UID != 0 {
		columns += ", uid::UINTEGER, gid::UINTEGER, mode::UINTEGER, nullif(acl, ''::BLOB)"
	}
	var dirs []dirtree.Dir
	err := w.db.Query("SELECT "+columns+" FROM internal.entries WHERE type = 'dir' AND link = 0", func(row []driver.Value) error {
		d := dirtree.Dir{Ino: row[0].(uint64), Parent: row[1].(uint64), Name: row[2].(string)}
		if len(row) > 3 {
			d.UID, d.GID, d.Mode = row[3].(uint32), row[4].(uint32), row[5].(uint32)
			d.ACL, _ = row[6].([]byte)
		}
		dirs = append(dirs, d)
		return nil
	})
	return dirtree.New(dirs, w.Caller, w.Volumes), err
}

// defineVisible creates the view internal.visible, of the entries below top that the caller may
// see. Each inode has exactly one row with link = 0 there, even if its first name is elsewhere.
func (w *worker) defineVisible(tree *dirtree.Tree, top *dirtree.Node) error {
	err := w.db.Exec(`
		CREATE TABLE internal.scope (dir UBIGINT);
		CREATE VIEW internal.visible AS
		FROM internal.entries SEMI JOIN internal.scope USING (dir) WHERE nlink <= 1 OR type = 'dir'
		UNION ALL
		SELECT * REPLACE ((row_number() OVER (PARTITION BY ino ORDER BY link) - 1)::INTEGER AS link)
		FROM internal.entries SEMI JOIN internal.scope USING (dir) WHERE nlink > 1 AND type <> 'dir'`)
	if err != nil {
		return err
	}
	return w.db.Append("internal", "scope", func(yield func([]driver.Value) bool) {
		for n := range tree.Walk(top) {
			if n.Listable && !yield([]driver.Value{n.Ino}) {
				return
			}
		}
	})
}

// defineDirs creates the table internal.dirs, of the directories that the caller may list.
// Directory 0 is the parent of the root.
func (w *worker) defineDirs(tree *dirtree.Tree) error {
	err := w.db.Exec(`
		CREATE TABLE internal.dirs (dir UBIGINT, parent VARCHAR, depth INTEGER, volume VARCHAR);
		INSERT INTO internal.dirs VALUES (0, NULL, 0, '/')`)
	if err != nil {
		return err
	}
	return w.db.Append("internal", "dirs", func(yield func([]driver.Value) bool) {
		for n := range tree.Walk(tree.Root()) {
			if n.Listable && !yield([]driver.Value{n.Ino, n.Path(), n.Depth + 1, n.Volume.Path()}) {
				return
			}
		}
	})
}

// export writes the root and the entries that the caller may see, and the paths that they need.
func (w *worker) export() error {
	tree, err := w.loadTree()
	if err == nil {
		err = w.defineVisible(tree, tree.Root())
	}
	if err == nil {
		err = w.defineDirs(tree)
	}
	if err != nil {
		return err
	}
	first := w.Files - queryproto.ExportFiles
	return w.db.Exec(fmt.Sprintf(`
		COPY (SELECT * EXCLUDE (acl) FROM (FROM internal.visible UNION ALL FROM internal.entries WHERE ino = 1))
		TO '%[1]s' (%[3]s);
		COPY (FROM internal.dirs SEMI JOIN read_parquet('%[1]s') USING (dir)) TO '%[2]s' (%[3]s)`,
		sandbox.Path(first), sandbox.Path(first+1),
		"FORMAT parquet, USE_TMP_FILE false, PRESERVE_ORDER false, DICTIONARY_SIZE_LIMIT 1024, WRITE_BLOOM_FILTER false"))
}
