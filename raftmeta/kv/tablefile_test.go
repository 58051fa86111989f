package kv

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestTableWritesAreBufferedUntilSync(t *testing.T) {
	for name, flush := range map[string]func(vfs.File) error{
		"Sync": vfs.File.Sync, "SyncData": vfs.File.SyncData, "Close": vfs.File.Close,
		"SyncTo": func(f vfs.File) error { _, err := f.SyncTo(1); return err },
	} {
		fs := bufferedTables{vfs.NewMem()}
		size := func() int64 {
			info, err := fs.Stat("1.sst")
			must(t, err)
			return info.Size()
		}
		f, err := fs.Create("1.sst", vfs.WriteCategoryUnspecified)
		must(t, err)
		_, err = f.Write(make([]byte, 4096))
		must(t, err)
		before := size()
		must(t, flush(f))
		if before != 0 || size() != 4096 {
			t.Errorf("%d bytes before %s and %d after it, want 0 and 4096", before, name, size())
		}
	}
}
