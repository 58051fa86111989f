package api

import (
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/index"
	"github.com/claudefs/claudefs/mgmt/internal/query"
)

// QueryRequest asks for the result of an SQL statement.
type QueryRequest struct {
	SQL     string `json:"sql" doc:"One SELECT statement over the view files, or for administrators deleted and deleted_gaps, of at most 64 KiB."`
	MaxRows int    `json:"max_rows,omitempty" doc:"The result is truncated after this many rows. The default and the maximum is 1000000."`
}

func runQuery(c *call, in *QueryRequest) (*query.Result, error) {
	return c.onIndex(func(snap *index.Snapshot) (*query.Result, error) {
		// These tables need the cluster, and other queries must work during an outage.
		if c.caller.access < Admin || !strings.Contains(strings.ToLower(in.SQL), "deleted") {
			return c.cfg.Query.SQL(c.ctx, snap, c.caller.cred(), in.SQL, in.MaxRows)
		}
		tables, err := onCluster(openDeletedTables)(c, &empty{})
		if err != nil {
			return nil, err
		}
		defer tables.Close()
		return c.cfg.Query.SQLWithDeleted(c.ctx, snap, tables, c.caller.cred(), in.SQL, in.MaxRows)
	})
}

type reportRequest struct {
	Name  string `json:"name" enum:"top-users,top-dirs,cold,largest,children"`
	Path  string `json:"path,omitempty" doc:"The directory whose tree is reported. The default is /."`
	Limit int    `json:"limit,omitempty" doc:"The number of rows. The default is 20."`
	Depth int    `json:"depth,omitempty" doc:"For top-dirs, the number of levels below path. The default is all."`
	Age   string `json:"age,omitempty" doc:"For cold, the least time since the last read or write. The default is 90d."`
}

func runReport(c *call, in *reportRequest) (*query.Result, error) {
	age, err := parseDuration("age", in.Age)
	if err != nil {
		return nil, err
	}
	report := query.Report{Name: in.Name, Path: in.Path, Limit: in.Limit, Depth: in.Depth, Age: age}
	return c.onIndex(func(snap *index.Snapshot) (*query.Result, error) {
		return c.cfg.Query.Report(c.ctx, snap, c.caller.cred(), report)
	})
}

// onIndex calls run with the current snapshot of the index.
func (c *call) onIndex(run func(*index.Snapshot) (*query.Result, error)) (*query.Result, error) {
	if err := c.cfg.Query.Available(); err != nil {
		return nil, withCode(CodeNoSQL, err)
	}
	x, err := c.cfg.Index()
	if err != nil {
		return nil, withCode(CodeNoIndex, cfs.Errorf("", cfs.Busy, "the index is not open: %v", err))
	}
	snap, err := x.Acquire()
	if err != nil {
		return nil, withCode(CodeNoIndex, err)
	}
	defer snap.Release()
	result, err := run(snap)
	if cfs.KindOf(err) == cfs.Unsupported {
		return nil, withCode(CodeNoSQL, err)
	}
	return result, err
}
