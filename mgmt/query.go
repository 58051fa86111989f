package mgmt

import (
	"context"
	"encoding/json"
	"net/url"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/api"
	"github.com/claudefs/claudefs/mgmt/internal/query"
)

// The defaults of [QueryConfig].
const (
	DefaultQueryTimeout     = query.DefaultTimeout
	DefaultQueryMemoryBytes = query.DefaultMemoryBytes
	DefaultQueryConcurrency = query.DefaultConcurrency
)

// QueryConfig configures a server's queries and reports. Zero fields select the defaults.
type QueryConfig struct {
	// Program is the path of cfs-query. By default it is looked up beside the running executable, and
	// then in PATH. The rest of the server works without it.
	Program     string
	Timeout     time.Duration // of one query, including its wait for others
	MemoryBytes int64         // of one query
	Concurrency int           // the number of queries that run at once
}

// Column describes a column of a [Result].
type Column struct {
	Name string `json:"name"`
	Type string `json:"type"` // DuckDB's name of the type, such as VARCHAR
}

// Result is the result of a query or a report. Numbers that a float64 cannot hold are JSON strings,
// and so are times, in the format of RFC 3339.
type Result struct {
	Columns   []Column            `json:"columns"`
	Rows      [][]json.RawMessage `json:"rows"`
	Truncated bool                `json:"truncated"` // a limit cut off further rows
}

// Query runs one SELECT statement over the view "files", which holds the files that the caller
// could list. The result is truncated after maxRows rows, or at the server's limit if that is 0.
func (c *Client) Query(ctx context.Context, sql string, maxRows int) (*Result, error) {
	if !utf8.ValidString(sql) { // JSON would replace the invalid bytes.
		return nil, cfs.Errorf("", cfs.Invalid, "the query must be UTF-8 text")
	}
	result := new(Result)
	if err := c.Post(ctx, "query", api.QueryRequest{SQL: sql, MaxRows: maxRows}, result); err != nil {
		return nil, err
	}
	return result, nil
}

// Report selects a ready report. Only Name is required; docs/operate/monitor.md has the defaults.
type Report struct {
	Name  string        // "top-users", "top-dirs", "cold", "largest" or "children"
	Path  string        // the directory whose tree is reported
	Limit int           // the number of rows
	Depth int           // for "top-dirs", the number of levels below Path
	Age   time.Duration // for "cold", the least time since the last read or write
}

// Report runs a ready report over the files that the caller could list.
func (c *Client) Report(ctx context.Context, r Report) (*Result, error) {
	params := url.Values{"name": {r.Name}, "path": {r.Path}, "limit": {strconv.Itoa(r.Limit)}, "depth": {strconv.Itoa(r.Depth)}}
	if r.Age != 0 {
		params.Set("age", r.Age.String())
	}
	result := new(Result)
	if err := c.Get(ctx, "report", params, result); err != nil {
		return nil, err
	}
	return result, nil
}
