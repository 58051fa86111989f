package query

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"os/user"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/queryproto"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/mgmt/internal/deleted"
	"github.com/claudefs/claudefs/mgmt/internal/index"
)

// The defaults of Config and Report.
const (
	DefaultTimeout     = time.Minute
	DefaultMemoryBytes = 2 << 30
	DefaultConcurrency = 2
	DefaultLimit       = 20
	DefaultAge         = 90 * 24 * time.Hour
)

// The limits of requests.
const (
	MaxSQLBytes = 64 << 10
	MaxRows     = 1_000_000 // of a result
	MaxLimit    = 100_000   // of a report
)

// Report selects a ready report.
type Report = queryproto.Report

// Result is the answer to a query or a report.
type Result = queryproto.Result

// Column describes a column of a Result.
type Column = queryproto.Column

var reportNames = []string{queryproto.TopUsers, queryproto.TopDirs, queryproto.Cold, queryproto.Largest, queryproto.Children}

// Config configures an Engine. Zero fields select the defaults.
type Config struct {
	// Program is the path of cfs-query. By default it is looked up beside the running executable,
	// and then in PATH.
	Program     string
	Timeout     time.Duration // of one query, including its wait for a slot
	MemoryBytes int64         // DuckDB's limit for one query
	Concurrency int           // the number of queries that run at once
	Logger      *slog.Logger
}

// Engine runs queries. It is safe for concurrent use.
type Engine struct {
	cfg   Config
	slots *slots
}

// New returns an Engine. It works without cfs-query, but its queries fail until that is installed.
func New(cfg Config) *Engine {
	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	cfg.MemoryBytes = cmp.Or(cfg.MemoryBytes, DefaultMemoryBytes)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Engine{cfg: cfg, slots: newSlots(cmp.Or(cfg.Concurrency, DefaultConcurrency))}
}

func invalid(format string, args ...any) error { return cfs.Errorf("", cfs.Invalid, format, args...) }

// SQL runs one SELECT statement on the view "files", which holds the entries that the caller may
// see. The result is truncated after maxRows rows, or after MaxRows if maxRows is 0.
func (e *Engine) SQL(ctx context.Context, snap *index.Snapshot, caller cfs.Cred, text string, maxRows int) (*Result, error) {
	return e.SQLWithDeleted(ctx, snap, &deleted.Tables{}, caller, text, maxRows)
}

// SQLWithDeleted is like SQL, and adds the views "deleted" and "deleted_gaps" whoever the caller
// is.
func (e *Engine) SQLWithDeleted(ctx context.Context, snap *index.Snapshot, tables *deleted.Tables, caller cfs.Cred, text string, maxRows int) (*Result, error) {
	switch {
	case len(text) > MaxSQLBytes:
		return nil, invalid("the query has %d bytes: the limit is %d", len(text), MaxSQLBytes)
	case !utf8.ValidString(text) || strings.ContainsRune(text, 0):
		return nil, invalid("the query must be UTF-8 text without NUL characters")
	case maxRows < 0 || maxRows > MaxRows:
		return nil, invalid("invalid row limit %d: want 1 to %d", maxRows, MaxRows)
	}
	req := queryproto.Request{SQL: text, MaxRows: cmp.Or(maxRows, MaxRows), Deleted: tables.Description}
	return e.admit(ctx, snap, caller, func(ctx context.Context, files []*os.File) (*Result, error) {
		if caller.UID == 0 {
			req.Op, req.Volumes = queryproto.OpQuery, snap.Volumes
			return e.run(ctx, req, slices.Concat(files, tables.Files))
		}
		exported, err := e.export(ctx, files, caller, snap.Volumes)
		defer closeAll(exported)
		if err != nil {
			return nil, err
		}
		req.Op, req.Caller = queryproto.OpQueryExport, caller
		return e.run(ctx, req, slices.Concat(exported, tables.Files))
	})
}

// export copies the rows that the caller may see into sealed memory files. The caller closes the
// files, also after an error.
func (e *Engine) export(ctx context.Context, files []*os.File, caller cfs.Cred, volumes []uint64) (exported []*os.File, err error) {
	for range queryproto.ExportFiles {
		fd, err := unix.MemfdCreate("cfs-query", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
		if err != nil {
			return exported, os.NewSyscallError("memfd_create", err)
		}
		exported = append(exported, os.NewFile(uintptr(fd), "export"))
	}
	req := queryproto.Request{Setup: queryproto.Setup{Op: queryproto.OpExport}, Caller: caller, Volumes: volumes}
	if _, err := e.run(ctx, req, slices.Concat(files, exported)); err != nil {
		return exported, err
	}
	for _, f := range exported {
		if _, err := unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_GROW|unix.F_SEAL_SHRINK); err != nil {
			return exported, os.NewSyscallError("seal a memfd", err)
		}
	}
	return exported, nil
}

// Report runs a ready report on the entries that the caller may see. Zero fields of r select the
// root directory, DefaultLimit and DefaultAge.
func (e *Engine) Report(ctx context.Context, snap *index.Snapshot, caller cfs.Cred, r Report) (*Result, error) {
	r.Path, r.Limit, r.Age = cmp.Or(r.Path, "/"), cmp.Or(r.Limit, DefaultLimit), cmp.Or(r.Age, DefaultAge)
	switch {
	case !slices.Contains(reportNames, r.Name):
		return nil, invalid("unknown report %q: want one of %s", r.Name, strings.Join(reportNames, ", "))
	case !path.IsAbs(r.Path):
		return nil, invalid("invalid path %q: want an absolute path in the cluster", r.Path)
	case r.Limit < 0 || r.Limit > MaxLimit:
		return nil, invalid("invalid limit %d: want 1 to %d", r.Limit, MaxLimit)
	case r.Depth < 0:
		return nil, invalid("invalid depth %d: must not be negative", r.Depth)
	case r.Age < 0:
		return nil, invalid("invalid age %v: must not be negative", units.FormatDuration(r.Age))
	}
	r.Path = index.Text(path.Clean(r.Path))
	req := queryproto.Request{Setup: queryproto.Setup{Op: queryproto.OpReport}, Caller: caller, Volumes: snap.Volumes, Report: r, MaxRows: MaxRows}
	result, err := e.admit(ctx, snap, caller, func(ctx context.Context, files []*os.File) (*Result, error) {
		return e.run(ctx, req, files)
	})
	if err == nil && r.Name == queryproto.TopUsers {
		addUserNames(result)
	}
	return result, err
}

// addUserNames inserts the column "user" after the first, which is "uid". A user that this machine
// does not know gets null.
func addUserNames(r *Result) {
	r.Columns = slices.Insert(r.Columns, min(1, len(r.Columns)), Column{Name: "user", Type: "VARCHAR"})
	for i, row := range r.Rows {
		name := json.RawMessage("null")
		if u, err := user.LookupId(string(row[0])); err == nil {
			name, _ = json.Marshal(u.Username) // Strings always encode.
		}
		r.Rows[i] = slices.Insert(row, 1, name)
	}
}

// admit waits for a slot, and calls work with the index's files, within the time limit.
func (e *Engine) admit(ctx context.Context, snap *index.Snapshot, caller cfs.Cred, work func(context.Context, []*os.File) (*Result, error)) (*Result, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, e.cfg.Timeout,
		cfs.Errorf("", cfs.Timeout, "the query exceeded the time limit of %v (cfs mgmt --query-timeout)", units.FormatDuration(e.cfg.Timeout)))
	defer cancel()
	release, err := e.slots.acquire(ctx, caller.UID)
	if err != nil {
		return nil, err
	}
	defer release()
	var files []*os.File
	defer func() { closeAll(files) }()
	for _, name := range append([]string{snap.Base}, snap.Deltas...) {
		f, err := os.Open(name)
		if err != nil {
			return nil, e.internalError(caller, err)
		}
		files = append(files, f)
	}
	return work(ctx, files)
}

// internalError logs err, and returns it only to user 0. Its text may contain local paths, or
// values from rows that the caller may not see.
func (e *Engine) internalError(caller cfs.Cred, err error) error {
	e.cfg.Logger.Error("query failed", "uid", caller.UID, "err", err)
	if caller.UID != 0 {
		err = errors.New("the log of cfs mgmt has the cause")
	}
	return cfs.Errorf("", cfs.IO, "the query failed: %v", err)
}

// closeAll closes files that hold nothing to flush.
func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}
