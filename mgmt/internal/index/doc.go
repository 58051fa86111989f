// Package index keeps a copy of the namespace's metadata in Parquet files.
//
//	x, err := index.Open(index.Config{Dir: dir, Admin: client})
//	...
//	go x.Run(ctx)
//	s, err := x.Acquire()
//	...
//	defer s.Release() // Read s.Base and s.Deltas.
//
// The index is one table with a [Row] for each name of an inode. A scan writes the base file. The
// journal then names the inodes that have changed; the indexer reads them from the cluster again
// and writes them to a delta file. The rows of an inode in a newer file replace all those in older
// files. Compaction merges deltas with each other, and into the base.
//
// The manifest lists the current files and the journal position. It is replaced atomically, before
// the position is acknowledged, so a crash only repeats work. An index that is damaged or that has
// missed changes is built again. docs/dev/format/index.md describes the files.
package index
