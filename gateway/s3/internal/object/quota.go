package object

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/vfs"
)

// credit is the number of bytes that a write frees by replacing a file. Both files count while the
// write is in progress, so a quota may refuse only the bytes by which the new one is larger.
type credit uint64

// storedBytes returns how much of a file counts against a quota.
func storedBytes(a *cfs.Attr) uint64 { return min(a.Size, a.Blocks*512) }

// creditFor returns the credit for replacing old, which is zero if the name is free.
func creditFor(old *cfs.Attr) credit {
	if !old.IsRegular() || old.Nlink != 1 {
		return 0
	}
	return credit(storedBytes(old))
}

// apply exempts the last bytes of a file that will have sizeBytes. The others are written first,
// and so are checked against the usage without the exempt ones.
func (c credit) apply(f *vfs.File, sizeBytes uint64) {
	if c > 0 {
		f.ExemptFromQuota(sizeBytes - min(sizeBytes, uint64(c)))
	}
}

// confirm checks the credit before a committed file in dir replaces old. If the credited file has
// been deleted meanwhile, other writes may have taken its space.
func (c credit) confirm(ctx context.Context, fs *vfs.FS, dir cfs.Ino, old *cfs.Attr) error {
	if creditFor(old) >= c {
		return nil
	}
	space, err := fs.StatfsAt(ctx, dir)
	if err == nil && space.FreeBytes == 0 {
		return cfs.E("replace object", cfs.QuotaExceeded, nil)
	}
	return err
}
