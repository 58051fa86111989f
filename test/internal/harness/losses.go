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
