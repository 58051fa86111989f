package worker

import (
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"regexp"

	"github.com/claudefs/claudefs/internal/queryproto"
)

// noDeletedRows is a source with the columns of the records.
const noDeletedRows = `(
	SELECT NULL::TIMESTAMP_NS AS time, 0::UBIGINT AS log_index, '' AS event, '' AS path, ''::BLOB AS path_bytes, '' AS new_path, '' AS type,
		0::UBIGINT AS ino, NULL::TIMESTAMP_NS AS btime, 0::UINTEGER AS uid, '' AS client
	WHERE false)`

// missingDeletedView matches DuckDB's error for a caller who has no access to the records.
var missingDeletedView = regexp.MustCompile(`(?i)^Catalog Error: Table with name deleted(_gaps)? does not exist`)

// deletedViews defines the views, given the source of the rows and the time from which they count.
// The snapshot is found with a list instead of a join, so that it costs nothing in a query that
// does not use it. A path with control characters or invalid bytes gets no command.
const deletedViews = `
	CREATE MACRO internal.shell_word(text) AS '''' || replace(text, '''', '''\''''') || '''';
	CREATE VIEW deleted AS
	SELECT internal.utc(time) AS time, event, nullif(type, '') AS type, path, nullif(new_path, '') AS new_path, uid, client, s.name AS snapshot,
		CASE WHEN octet_length(path_bytes) = 0 AND NOT regexp_matches(path, '\p{C}') THEN
			s.restore || ' ' || internal.shell_word('./' || path[length(s.prefix) + 1:]) ||
			CASE WHEN event = 'replaced' THEN ' --to ' || internal.shell_word('cfs:' || path || '.restored') ELSE '' END
		END AS restore,
		ino, log_index
	FROM (
		SELECT r.*, list_filter(snapshots, lambda c: c.id < log_index AND c.created >= epoch_ns(btime) AND starts_with(path, c.prefix) AND
			len(list_filter(c.left_out, lambda v: starts_with(path, v))) = 0)[1] AS s
		FROM %s r, internal.snapshots
		WHERE epoch_ns(time) >= %d);
	CREATE VIEW deleted_gaps AS
	SELECT make_timestamptz(begins) AS from_time, make_timestamptz(ends) AS to_time, reason FROM internal.gaps`

// defineDeleted creates the views deleted and deleted_gaps, if the caller may see them.
func (w *worker) defineDeleted() error {
	source, d := noDeletedRows, w.Deleted
	if d == nil {
		return nil
	} else if d.Files > 0 {
		source = "read_parquet(" + fileList(w.Files-d.Files, w.Files) + ")"
	}
	err := w.db.Exec("CREATE TABLE internal.gaps (begins BIGINT, ends BIGINT, reason VARCHAR)")
	if err == nil {
		err = w.db.Append("internal", "gaps", func(yield func([]driver.Value) bool) {
			for _, g := range d.Gaps {
				if !yield([]driver.Value{g.From.UnixMicro(), g.To.UnixMicro(), g.Reason}) {
					return
				}
			}
		})
	}
	if err == nil {
		err = w.defineSnapshots(d.Snapshots)
	}
	if err != nil {
		return err
	}
	return w.db.Exec(fmt.Sprintf(deletedViews, source, d.Since.UnixNano()))
}

// defineSnapshots creates the table internal.snapshots. Its one row has the list, the newest first.
func (w *worker) defineSnapshots(all []queryproto.Snapshot) error {
	list := []map[string]any{}
	for _, s := range all {
		list = append(list, map[string]any{
			"id": s.ID, "name": s.Name, "prefix": s.Prefix, "created": s.Created.UnixNano(), "left_out": append([]string{}, s.LeftOut...), "restore": s.Restore,
		})
	}
	text, err := json.Marshal(list)
	if err != nil {
		return err
	}
	return w.db.Query(`
		CREATE TABLE internal.snapshots AS
		SELECT ?::JSON::STRUCT(id UBIGINT, name VARCHAR, prefix VARCHAR, created BIGINT, left_out VARCHAR[], restore VARCHAR)[] AS snapshots`,
		func([]driver.Value) error { return nil }, string(text))
}
