package kv

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// loadTableBytes is the size at which a Loader starts the next table.
const loadTableBytes = 128 << 20

// Loader fills a new store with sorted pairs. It writes them as tables of the last level, so they
// need no compaction. The tables go through the store's file system, and so are encrypted like its
// others. A Loader is for one goroutine.
type Loader struct {
	s          *pebbleStore
	tableBytes uint64
	tables     int
	path       string // of table
	table      *sstable.Writer
}

// NewLoader returns a loader for an empty store that OpenPebble has returned. The store must have
// no batch or view before Flush, and the caller must close the loader first.
func NewLoader(s Store) *Loader { return &Loader{s: s.(*pebbleStore), tableBytes: loadTableBytes} }

// Add adds the pairs in b, whose keys must ascend, and returns the rest as EachPair does.
func (l *Loader) Add(b []byte) (rest []byte, err error) {
	var left []byte // The function may outlive this call if the disk is full.
	err = l.s.room.try(func() (err error) {
		left, err = EachPair(b, l.set)
		return err
	})
	if err != nil {
		return nil, wrap("load state", l.s.dir, err)
	}
	return left, nil
}

func (l *Loader) set(key, val []byte) error {
	if l.table == nil {
		if err := l.startTable(); err != nil {
			return err
		}
	}
	if err := l.table.Set(key, val); err != nil || l.table.Raw().EstimatedSize() < l.tableBytes {
		return err
	}
	return l.ingest()
}

func (l *Loader) startTable() error {
	o := l.s.options.Clone()
	o.EnsureDefaults()
	l.tables++
	l.path = filepath.Join(l.s.dir, fmt.Sprintf("load-%d.sst", l.tables))
	f, err := o.FS.Create(l.path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	// One large sync at the end would delay the syncs of the Raft log on the same disk.
	f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: o.BytesPerSync})
	l.table = sstable.NewWriter(objstorageprovider.NewFileWritable(f), o.MakeWriterOptions(len(o.Levels)-1, l.s.db.TableFormat()))
	return nil
}

// ingest syncs the current table, and moves it into the store.
func (l *Loader) ingest() error {
	table := l.table
	if l.table = nil; table == nil {
		return nil
	}
	if err := table.Close(); err != nil {
		return err
	}
	return l.s.db.Ingest(context.Background(), []string{l.path})
}

// Flush makes all pairs visible and durable.
func (l *Loader) Flush() error { return wrap("load state", l.s.dir, l.s.room.try(l.ingest)) }

// Close drops the pairs that are not in the store yet.
func (l *Loader) Close() error {
	return wrap("load state", l.s.dir, l.s.room.try(func() error {
		table := l.table
		if l.table = nil; table == nil {
			return nil
		}
		return cmp.Or(table.Close(), l.s.options.FS.Remove(l.path))
	}))
}
