package kv

import (
	"bufio"
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tableBufferBytes is the size of the writes to a table file. Pebble itself writes 4 KiB at a time,
// and those system calls cost more than the rest of a compaction.
const tableBufferBytes = 256 << 10

// bufferedTables is a file system that buffers the writes to new table files.
type bufferedTables struct{ vfs.FS }

func (fs bufferedTables) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return &tableFile{File: f, w: bufio.NewWriterSize(f, tableBufferBytes)}, nil
}

// tableFile is a table that is being written. Pebble only appends to it, syncs it and closes it.
type tableFile struct {
	vfs.File
	w *bufio.Writer
}

func (f *tableFile) Write(p []byte) (int, error) { return f.w.Write(p) }

func (f *tableFile) Sync() error {
	if err := f.w.Flush(); err != nil {
		return err
	}
	return f.File.Sync()
}

func (f *tableFile) SyncData() error {
	if err := f.w.Flush(); err != nil {
		return err
	}
	return f.File.SyncData()
}

func (f *tableFile) SyncTo(length int64) (fullSync bool, err error) {
	if err := f.w.Flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

func (f *tableFile) Close() error { return errors.Join(f.w.Flush(), f.File.Close()) }
