package harness

import (
	"errors"
	"os"
	"testing"

	"github.com/claudefs/claudefs/internal/mountctl"
)

// ClearLosses frees all stopped jobs and lost files of a mount.
func ClearLosses(t *testing.T, point string) {
	t.Helper()
	must(t, TryClearLosses(point))
}

// TryClearLosses is like ClearLosses, for a mount that may be dead.
func TryClearLosses(point string) error {
	root, err := os.Open(point)
	if err != nil {
		return err
	}
	_, err = mountctl.Losses(root, mountctl.ClearLosses)
	return errors.Join(err, root.Close())
}

// IncompleteFiles returns the paths below a mount's root of the files that it refuses to read,
// because they lost data before their first fsync.
func IncompleteFiles(t *testing.T, point string) map[string]bool {
	t.Helper()
	root, err := os.Open(point)
	must(t, err)
	defer root.Close()
	page, err := mountctl.Losses(root, mountctl.ListLostFiles)
	must(t, err)
	paths := map[string]bool{}
	for _, f := range page.Files {
		if f.Incomplete {
			paths[string(f.Path)] = true
		}
	}
	return paths
}
