package worker

import (
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/queryproto"
)

// filesView defines the view that users query, given the source of its rows.
const filesView = `
	CREATE OR REPLACE VIEW files AS
	SELECT
		CASE WHEN dir = 0 THEN '/' WHEN dir = 1 THEN parent || name ELSE parent || '/' || name END AS path,
		name, type, internal.signed(size) AS size, internal.signed(allocated) AS allocated, uid, gid, mode,
		internal.utc(atime) AS atime, internal.utc(mtime) AS mtime, internal.utc(ctime) AS ctime, internal.utc(btime) AS btime,
		CASE WHEN is_volume AND dir <> 0 THEN rtrim(parent, '/') || '/' || name ELSE volume END AS volume,
		parent, depth,
		CASE WHEN type = 'file' THEN lower(regexp_extract(name, '.\.([^.]+)$', 1)) ELSE '' END AS extension,
		ino, nlink, link, name_bytes, epoch_ns(e.mtime) AS mtime_ns, epoch_ns(e.ctime) AS ctime_ns
	FROM (FROM %s) e`

// pathsNeeded is the error that the first attempt at a query raises if it uses a path.
const pathsNeeded = "cfs-query: paths are not loaded"

// withoutPaths is a source for filesView whose path columns raise pathsNeeded. DuckDB does not
// evaluate the columns that a query leaves unused.
const withoutPaths = `(
	SELECT *, error('` + pathsNeeded + `')::VARCHAR AS parent, error('` + pathsNeeded + `')::INTEGER AS depth,
		error('` + pathsNeeded + `')::VARCHAR AS volume
	FROM internal.entries)`

const withPaths = "internal.entries JOIN internal.dirs USING (dir)"

// errStop ends a scan early.
var errStop = errors.New("stop")

// query runs free-form SQL. It builds the directories' paths only if the query turns out to use
// them. DuckDB computes the whole result before it returns a row, so the first attempt fails before
// any row is written.
func (w *worker) query() error {
	if err := w.db.Exec(fmt.Sprintf(filesView, withoutPaths)); err != nil {
		return err
	}
	if err := w.defineDeleted(); err != nil {
		return err
	}
	columns, err := w.describe()
	if err != nil && missingDeletedView.MatchString(err.Error()) {
		return cfs.Errorf("", cfs.Access, "permission denied: only administrators can see the records of removals")
	} else if err != nil {
		return cfs.E("", cfs.Invalid, err)
	}
	if err := w.out.Columns(columns); err != nil {
		return err
	}
	if err := w.fetch(columns); err == nil || !strings.Contains(err.Error(), pathsNeeded) {
		return err
	}
	if err := w.loadPaths(); err != nil {
		return err
	}
	if err := w.db.Exec(fmt.Sprintf(filesView, withPaths)); err != nil {
		return err
	}
	return w.fetch(columns)
}

// loadPaths creates internal.dirs.
func (w *worker) loadPaths() error {
	if w.Op == queryproto.OpQueryExport {
		return w.db.Exec("CREATE VIEW internal.dirs AS FROM read_parquet(" + fileList(1, 2) + ")")
	}
	tree, err := w.loadTree()
	if err != nil {
		return err
	}
	return w.defineDirs(tree)
}

// describe checks the statement and returns its columns, with unique names.
func (w *worker) describe() (columns []queryproto.Column, err error) {
	if ok, err := w.db.IsSelect(w.SQL); err != nil {
		return nil, err
	} else if !ok {
		return nil, errors.New("a query must be exactly one SELECT statement")
	}
	err = w.db.Query("DESCRIBE FROM query(?)", func(row []driver.Value) error {
		columns = append(columns, queryproto.Column{Name: row[0].(string), Type: row[1].(string)})
		return nil
	}, w.SQL)
	return columns, err
}

// fetch runs the statement and writes its rows. DuckDB converts every value to text, so that types
// that the driver does not know work too.
func (w *worker) fetch(columns []queryproto.Column) error {
	casts, encoders := make([]string, len(columns)), make([]func(string) json.RawMessage, len(columns))
	for i, c := range columns {
		var cast string
		cast, encoders[i] = conversion(c)
		casts[i] = fmt.Sprintf(cast, i+1)
	}
	values := make([]json.RawMessage, len(columns))
	err := w.db.Query(fmt.Sprintf("SELECT %s FROM query(?) LIMIT %d", strings.Join(casts, ", "), w.MaxRows+1), func(row []driver.Value) error {
		for i, v := range row {
			if text, ok := v.(string); ok {
				values[i] = encoders[i](text)
			} else {
				values[i] = null()
			}
		}
		if err := w.out.Row(values...); err != nil || !w.out.Truncated() {
			return err
		}
		return errStop
	}, w.SQL)
	switch {
	case err == nil || errors.Is(err, errStop):
		return nil
	case errors.Is(err, cfs.TooLarge):
		return err
	}
	return cfs.E("", cfs.Invalid, err)
}
