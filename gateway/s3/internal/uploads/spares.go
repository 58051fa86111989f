package uploads

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/claudefs/claudefs/cfs"
)

// A spare is an empty file in an upload's directory that reserves an inode of the quota. The object
// and its directories must exist before the parts are deleted, so a full volume would otherwise
// refuse a completion that lowers its usage.

// maxSpares bounds the spares of an upload: one for the object, and the rest for its directories.
const maxSpares = 16

func spareName(i int) string { return fmt.Sprint("spare-", i) }

func (u *Upload) createSpares(ctx context.Context) error {
	for i := range u.Spares {
		f, _, err := u.fs.Create(ctx, root(), u.dir, spareName(i), 0o600, os.O_RDONLY)
		if err == nil {
			err = f.Close(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ReleaseSpares returns the upload's reserved inodes to the quota, for the caller to use at once.
func (u *Upload) ReleaseSpares(ctx context.Context) error {
	for i := range u.Spares {
		if _, err := u.fs.Unlink(ctx, root(), u.dir, spareName(i)); ignoreRace(err) != nil {
			return err
		}
	}
	return nil
}

// RestoreSpares undoes ReleaseSpares as far as the quota allows, unless the upload has ended.
func (u *Upload) RestoreSpares(ctx context.Context) error {
	err := u.CheckExists(ctx)
	if err == nil {
		err = u.createSpares(ctx)
	}
	if errors.Is(err, cfs.QuotaExceeded) {
		return nil
	}
	return ignoreRace(err)
}
