package diskmon

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/internal/hostfs"
)

// reserveName is the name of the reserve file.
const reserveName = "RESERVE"

// reserveFile keeps space for the deletes that a full disk needs, whichever program has filled it.
type reserveFile struct {
	held  bool
	bytes uint64 // zero if the allocation failed
}

// set allocates or releases a reserve of n bytes.
func (r *reserveFile) set(dir string, n uint64, held bool) error {
	if held == r.held {
		return nil
	}
	if *r = (reserveFile{held: held}); !held {
		return ReleaseReserve(dir)
	}
	f, err := hostfs.OpenFile(filepath.Join(dir, reserveName), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(hostfs.Allocate(f, int64(n)), f.Close()); err != nil {
		return errors.Join(err, ReleaseReserve(dir))
	}
	r.bytes = n
	return nil
}

// ReleaseReserve deletes the reserve file in dir, if there is one.
func ReleaseReserve(dir string) error { return hostfs.RemoveAll(filepath.Join(dir, reserveName)) }
