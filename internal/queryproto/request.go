package queryproto

import (
	"fmt"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Version changes with every incompatible change of the protocol or of the index's columns.
const Version = 2

// The operations, and the files that each one inherits.
const (
	// OpReport runs a report on what the caller may see. The files are the index: base, then deltas.
	OpReport = "report"
	// OpQuery runs free-form SQL on the whole index. The files are as for OpReport.
	OpQuery = "query"
	// OpExport copies what the caller may see. The files are the index, then two empty memfds.
	OpExport = "export"
	// OpQueryExport runs free-form SQL on the two files that OpExport wrote.
	OpQueryExport = "query-export"
)

// ExportFiles is the number of files in an export: the entries, and their directories' paths.
const ExportFiles = 2

// The names of the reports.
const (
	TopUsers = "top-users"
	TopDirs  = "top-dirs"
	Cold     = "cold"
	Largest  = "largest"
	Children = "children"
)

// Report selects a ready report.
type Report struct {
	Name  string
	Path  string        // the directory whose tree is reported
	Limit int           // the number of rows
	Depth int           // for TopDirs, the number of levels below Path; 0 for all
	Age   time.Duration // for Cold, the least time since the last read or write
}

// Setup is the part of a request that the child needs before it confines itself.
type Setup struct {
	Op          string `json:"-"`
	Files       int    `json:"-"` // the number of inherited files
	MemoryBytes int64  `json:"-"` // DuckDB's memory limit, and the size limit of an exported file
}

// Request is the work of one child.
type Request struct {
	Setup
	Caller  cfs.Cred
	Volumes []uint64 // the inode numbers of the volumes' directories
	Report  Report
	SQL     string
	MaxRows int
	// Deleted is nil unless the caller may see the records of removals.
	Deleted *Deleted
}

// Deleted describes the records of removals and renames. Their files follow those of the operation.
type Deleted struct {
	Files     int
	Since     time.Time // earlier records have expired
	Snapshots []Snapshot
	Gaps      []Gap
}

// Snapshot is one from which files can be restored.
type Snapshot struct {
	ID      uint64
	Name    string
	Prefix  string // the path of its directory, with a final slash
	Created time.Time
	LeftOut []string // the prefixes of scratch volumes
	Restore string   // the command, up to the path in the snapshot
}

// Gap is a time for which records are missing.
type Gap struct {
	From, To time.Time
	Reason   string
}

// Args returns the child's arguments, without the program's name.
func (s Setup) Args() []string {
	return []string{"--protocol", fmt.Sprint(Version), s.Op, fmt.Sprint(s.Files), fmt.Sprint(s.MemoryBytes)}
}

// ParseArgs is the inverse of [Setup.Args].
func ParseArgs(args []string) (Setup, error) {
	var s Setup
	if len(args) != 5 || args[1] != fmt.Sprint(Version) {
		return s, cfs.Errorf("", cfs.Unsupported, "cfs-query does not match cfs mgmt: install the same version of both")
	}
	s.Op = args[2]
	if _, err := fmt.Sscan(args[3]+" "+args[4], &s.Files, &s.MemoryBytes); err != nil {
		return s, cfs.Errorf("", cfs.BadRequest, "invalid arguments %q: %w", args, err)
	}
	return s, nil
}
