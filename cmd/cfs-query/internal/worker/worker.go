package worker

import (
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs-query/internal/sandbox"
	"github.com/claudefs/claudefs/internal/queryproto"
)

const (
	// maxThreads leaves the cores of a large machine to the file system.
	maxThreads = 8
	// extraMemoryBytes is address space for thread stacks, the Go heap and the libraries' data.
	extraMemoryBytes = 1 << 30
)

// Database is a connection to DuckDB.
type Database interface {
	// Exec runs statements.
	Exec(sql string) error
	// Query runs a statement, and calls each for every row. The row is valid during the call.
	Query(sql string, each func(row []driver.Value) error, args ...driver.Value) error
	// Append adds rows to a table.
	Append(schema, table string, rows iter.Seq[[]driver.Value]) error
	// IsSelect reports whether sql is exactly one SELECT statement, without running it.
	IsSelect(sql string) (bool, error)
}

// Opener opens an in-memory database with the given settings.
type Opener func(settings url.Values) (Database, error)

// worker is the state of one request.
type worker struct {
	queryproto.Request
	db  Database
	out *queryproto.Encoder
}

// Serve confines the process, and answers the request that args and in describe. It returns an
// error only if it cannot write to out.
func Serve(args []string, in io.Reader, out io.Writer, open Opener) error {
	w := &worker{}
	err := w.start(args, in)
	w.out = queryproto.NewEncoder(out, w.MaxRows)
	if err == nil {
		err = w.run(open)
	}
	if err != nil && outOfMemory(err) {
		err = cfs.E("", cfs.NoSpace, err)
	}
	return w.out.Close(err)
}

// outOfMemory reports whether DuckDB hit a limit on memory or on the size of an export.
func outOfMemory(err error) bool {
	text := err.Error()
	return strings.HasPrefix(text, "Out of Memory Error") || strings.Contains(text, "std::bad_alloc") ||
		strings.HasPrefix(text, "IO Error") && strings.Contains(text, "File too large")
}

// start enters the sandbox and reads the request.
func (w *worker) start(args []string, in io.Reader) (err error) {
	if w.Setup, err = queryproto.ParseArgs(args); err != nil {
		return err
	}
	// DuckDB's own limit covers neither results nor single values, so the kernel enforces another.
	policy := sandbox.Policy{Files: w.Files, MemoryBytes: uint64(w.MemoryBytes + w.MemoryBytes/2 + extraMemoryBytes)}
	if w.Op == queryproto.OpExport {
		policy.WriteBytes = uint64(w.MemoryBytes)
	}
	if err := sandbox.Enter(policy); err != nil {
		return cfs.Errorf("", cfs.Unsupported, "SQL is disabled, because cfs-query cannot set up its sandbox: %w", err)
	}
	// Each thread's stack counts as memory.
	runtime.GOMAXPROCS(min(runtime.NumCPU(), maxThreads))
	signal.Ignore(syscall.SIGXFSZ) // An export that is too large fails with EFBIG.
	return json.NewDecoder(in).Decode(&w.Request)
}

func (w *worker) run(open Opener) (err error) {
	// Unless these variables describe the machine, DuckDB reads the cgroup files whatever its
	// settings are, and aborts if the sandbox denies that.
	threads := fmt.Sprint(runtime.GOMAXPROCS(0))
	err = errors.Join(os.Setenv("SLURM_CPUS_ON_NODE", threads), os.Setenv("SLURM_MEM_PER_NODE", fmt.Sprint(w.MemoryBytes>>20)))
	if err != nil {
		return err
	}
	w.db, err = open(url.Values{
		"autoinstall_known_extensions": {"false"},
		"autoload_known_extensions":    {"false"},
		"allow_community_extensions":   {"false"},
		"memory_limit":                 {fmt.Sprint(w.MemoryBytes, "B")},
		"threads":                      {threads},
	})
	if err != nil {
		return err
	}
	// Joins keep the order in which they are written. DuckDB underestimates a filtered Parquet scan
	// so much that it would otherwise build hash tables of the whole index.
	err = w.db.Exec(`
		SET disabled_optimizers = 'join_order,build_side_probe_side';
		SET TimeZone = 'UTC';
		SET temp_directory = '';
		SET allow_persistent_secrets = false;
		SET enable_external_file_cache = false;
		SET parquet_metadata_cache = true;
		SET allowed_paths = ` + fileList(0, w.Files) + `;
		SET enable_external_access = false;
		SET lock_configuration = true;
		CREATE SCHEMA internal;` + macros)
	if err == nil {
		err = w.defineEntries()
	}
	if err != nil {
		return err
	}
	switch w.Op {
	case queryproto.OpReport:
		return w.report()
	case queryproto.OpExport:
		return w.export()
	case queryproto.OpQuery, queryproto.OpQueryExport:
		return w.query()
	}
	return errors.New("unknown operation " + w.Op)
}

// fileList returns the inherited files from first to end, exclusive, as an SQL list.
func fileList(first, end int) string {
	var names []string
	for i := first; i < end; i++ {
		names = append(names, "'"+sandbox.Path(i)+"'")
	}
	return "[" + strings.Join(names, ", ") + "]"
}
