// Package deleted keeps the records of removals, replacements and renames.
//
// The index passes the journal's changes to a Log, which appends them to Parquet files in the order
// of the journal. A manifest lists the files, and the times for which records are missing. Unlike
// the index, the records cannot be built again. docs/dev/format/index.md describes the files.
package deleted
